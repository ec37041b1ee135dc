FROM debian:stable-slim AS packages

RUN set -eux; \
    apt-get update; \
    apt-get install -y --no-install-recommends jq; \
    rm -rf /var/lib/apt/lists/*; \
    mkdir /out; \
    cp -L --parents /usr/bin/jq $(ldd /usr/bin/jq | grep -o '/[^ ]*') /out

FROM scratch
COPY --from=packages /out /
ENTRYPOINT ["/usr/bin/jq"]
