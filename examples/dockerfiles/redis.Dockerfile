FROM debian:stable-slim

# The user comes first, so that its numbers stay the same whatever the packages add.
RUN groupadd --system --gid 999 redis && useradd --system --gid redis --uid 999 redis
RUN set -eux; \
    apt-get update; \
    apt-get install -y --no-install-recommends redis-server; \
    rm -rf /var/lib/apt/lists/*; \
    redis-server --version

RUN mkdir /data && chown redis:redis /data
VOLUME /data
WORKDIR /data

COPY --chmod=755 <<'END' /usr/local/bin/docker-entrypoint.sh
#!/bin/sh
set -e
# Arguments that start with a dash are for the server.
[ "${1#-}" = "$1" ] || set -- redis-server "$@"
if [ "$1" = redis-server ] && [ "$(id -u)" = 0 ]; then
    chown -R redis .
    exec setpriv --reuid redis --regid redis --clear-groups "$@"
fi
exec "$@"
END
ENTRYPOINT ["docker-entrypoint.sh"]

HEALTHCHECK --interval=5s --start-period=30s --start-interval=200ms CMD ["redis-cli", "ping"]
EXPOSE 6379
CMD ["redis-server", "--protected-mode", "no"]
