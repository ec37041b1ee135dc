# syntax=docker/dockerfile:1
FROM debian:stable-slim

# The lists and the packages stay in the builder's cache, and out of the image.
RUN --mount=type=cache,target=/var/cache/apt,sharing=locked \
    --mount=type=cache,target=/var/lib/apt,sharing=locked \
    apt-get update && apt-get install -y --no-install-recommends curl

RUN useradd --create-home curl_user
USER curl_user
WORKDIR /home/curl_user
ENTRYPOINT ["curl"]
CMD ["--version"]
