ARG RELEASE=stable
FROM debian:${RELEASE}-slim

RUN set -eux; \
    apt-get update; \
    apt-get install -y --no-install-recommends socat; \
    rm -rf /var/lib/apt/lists/*

ENTRYPOINT ["socat"]
CMD ["-V"]
