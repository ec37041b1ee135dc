FROM debian:stable-slim

ENV PHP_INI_SCAN_DIR=/usr/local/etc/php/conf.d
RUN set -eux; \
    apt-get update; \
    apt-get install -y --no-install-recommends php-cli; \
    rm -rf /var/lib/apt/lists/*; \
    mkdir -p "$PHP_INI_SCAN_DIR"; \
    echo 'memory_limit = 256M' >"$PHP_INI_SCAN_DIR/docker.ini"

COPY --chmod=755 <<'END' /usr/local/bin/docker-entrypoint.sh
#!/bin/sh
set -e
# Arguments that start with a dash are for the server.
[ "${1#-}" = "$1" ] || set -- php "$@"
exec "$@"
END
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["php", "-a"]
