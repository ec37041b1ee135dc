FROM debian:stable-slim

ARG LUA_VERSION=5.4
ENV LUA_VERSION=$LUA_VERSION
LABEL major=${LUA_VERSION%%.*}

RUN set -eux; \
    apt-get update; \
    apt-get install -y --no-install-recommends "lua$LUA_VERSION"; \
    rm -rf /var/lib/apt/lists/*

CMD ["lua"]
