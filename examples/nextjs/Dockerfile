FROM node:26-slim AS build
ENV NEXT_TELEMETRY_DISABLED=1
WORKDIR /app

# The dependencies come first, so that a code change does not install them again.
COPY package.json package-lock.json ./
RUN npm ci

COPY . .
RUN npm run build

# The final image contains only the server, and the modules that it loads.
FROM node:26-slim
WORKDIR /app
COPY --from=build /app/.next/standalone ./
COPY --from=build /app/.next/static .next/static
COPY migrate.js ./
COPY migrations migrations
# A new volume takes its owner from the directory `uploads`.
RUN mkdir -p uploads .next/cache && chown node:node uploads .next/cache

USER node
# Next.js listens on the address in HOSTNAME, which is otherwise the container's name.
ENV NODE_ENV=production HOSTNAME=0.0.0.0
CMD ["node", "server.js"]
