FROM debian:stable-slim

RUN groupadd --system --gid 999 haproxy && useradd --system --gid haproxy --uid 999 haproxy
RUN set -eux; \
    apt-get update; \
    apt-get install -y --no-install-recommends haproxy; \
    rm -rf /var/lib/apt/lists/*; \
    haproxy -v

COPY <<END /usr/local/etc/haproxy/haproxy.cfg
frontend web
    mode http
    timeout client 10s
    bind :8080
    http-request return status 200 content-type text/plain string balanced
END

COPY --chmod=755 <<'END' /usr/local/bin/docker-entrypoint.sh
#!/bin/sh
set -e
# Arguments that start with a dash are for the server.
[ "${1#-}" = "$1" ] || set -- haproxy "$@"
exec "$@"
END
ENTRYPOINT ["docker-entrypoint.sh"]

STOPSIGNAL SIGUSR1
USER haproxy
WORKDIR /var/lib/haproxy
EXPOSE 8080
CMD ["-W", "-db", "-f", "/usr/local/etc/haproxy/haproxy.cfg"]
