#!/bin/sh
# images.sh NAME…: makes the images `example/NAME` from this machine's Debian packages. No registry is needed.
# Each needs busybox-static, and the packages that its function below names.
set -eu
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT

# Copies programs and the libraries that they load.
programs() {
    # shellcheck disable=SC2046 # ldd lists several files.
    cp -L --parents "$@" $(ldd "$@" | grep -o '[[:space:]]/[^ ]*' | sort -u) .
}

# nginx
nginx() {
    programs /usr/sbin/nginx /bin/bash
    mkdir -p etc/nginx/conf.d var/lib/nginx var/log/nginx usr/share/nginx/html
    echo 'Welcome to nginx!' >usr/share/nginx/html/index.html
    echo 'server { listen 80; root /usr/share/nginx/html; }' >etc/nginx/conf.d/default.conf
    echo 'daemon off; user app; error_log stderr notice; events {}
http { access_log /dev/stdout; include conf.d/*.conf; }' >etc/nginx/nginx.conf
    import -c 'CMD ["nginx"]' -c 'EXPOSE 80'
}

# redis-server
redis() {
    programs /usr/bin/redis-server /usr/bin/redis-cli
    import -c 'CMD ["redis-server", "--protected-mode", "no", "--appendonly", "yes"]' -c 'WORKDIR /data'
}

# docker-registry
registry() {
    programs /usr/bin/docker-registry
    echo '{version: 0.1, storage: {filesystem: {rootdirectory: /data}}, http: {addr: ":5000"}}' >etc/registry.yml
    import -c 'CMD ["/usr/bin/docker-registry", "serve", "/etc/registry.yml"]' -c 'EXPOSE 5000'
}

# php-cli, php-pgsql
php() {
    driver=$(/usr/bin/php -r 'echo ini_get("extension_dir");')/pgsql.so
    programs /usr/bin/php "$driver"
    cp -L --parents /usr/share/zoneinfo/UTC .
    printf 'extension=pgsql\ndisplay_errors=stderr\n' >etc/php.ini
    import -c 'CMD ["php", "-S", "0.0.0.0:8000", "/app/index.php"]' -c 'ENV PHPRC=/etc' -c 'USER app' -c 'STOPSIGNAL SIGINT'
}

# prometheus, prometheus-node-exporter
prometheus() {
    programs /usr/bin/prometheus /usr/bin/prometheus-node-exporter
    import -c 'CMD ["prometheus", "--config.file=/etc/prometheus.yml", "--storage.tsdb.path=/data"]'
}

# haproxy
haproxy() {
    programs /usr/sbin/haproxy
    import -c 'CMD ["haproxy", "-W", "-db", "-f", "/etc/haproxy.cfg"]' -c 'USER app' -c 'STOPSIGNAL SIGUSR1'
}

# mosquitto, mosquitto-clients
mosquitto() {
    programs /usr/sbin/mosquitto /usr/bin/mosquitto_pub /usr/bin/mosquitto_sub
    import -c 'CMD ["mosquitto", "-c", "/etc/mosquitto.conf"]' -c 'USER app'
}

# postgresql
postgres() {
    home=$(printf '%s\n' /usr/lib/postgresql/* | sort -V | tail -n 1)
    programs "$home/bin/postgres" "$home/bin/initdb" "$home/bin/psql" "$home/bin/pg_isready" \
        "$home/bin/pg_basebackup" "$home/bin/pg_dump" "$home/lib/libpqwalreceiver.so" \
        "$home/lib/plpgsql.so" "$home/lib/dict_snowball.so"
    cp -R --parents "/usr/share/postgresql/${home##*/}" .
    cp -L --parents /usr/share/zoneinfo/UTC .
    mkdir -p var/run/postgresql
    cat >bin/start <<'END'
#!/bin/sh -e
if [ "$(id -u)" = 0 ]; then
    chown app /data /var/run/postgresql
    exec su -p app -c "PATH=$PATH exec start $*"
fi
[ -z "$POSTGRES_PASSWORD_FILE" ] || POSTGRES_PASSWORD=$(cat "$POSTGRES_PASSWORD_FILE")
if [ ! -e /data/PG_VERSION ] && [ -n "$POSTGRES_PRIMARY" ]; then
    PGPASSWORD=$POSTGRES_PASSWORD pg_basebackup -h "$POSTGRES_PRIMARY" -D /data --write-recovery-conf --checkpoint fast
    chmod 700 /data
elif [ ! -e /data/PG_VERSION ]; then
    echo "${POSTGRES_PASSWORD:?}" >/tmp/password
    initdb --username postgres --pwfile /tmp/password --auth scram-sha-256
    rm /tmp/password
    printf 'host %s all all scram-sha-256\n' all replication >>/data/pg_hba.conf
fi
exec postgres -c 'listen_addresses=*' "$@"
END
    chmod 755 bin/start
    import -c 'CMD ["start"]' -c "ENV PATH=$home/bin:/bin" -c 'ENV PGDATA=/data' -c 'ENV PGUSER=postgres'
}

import() {
    tar --owner 0 --group 0 -c . | "${CLIENT:-shoal}" import "$@" - "example/$name"
}

umask 022
for name; do
    mkdir "$root/$name"
    cd "$root/$name"
    mkdir bin etc run data
    mkdir -m 1777 tmp
    cp "$(command -v busybox)" bin/
    bin/busybox --install bin
    printf 'root:x:0:0::/:/bin/sh\napp:x:999:999::/:/bin/sh\n' >etc/passwd
    printf 'root:x:0:\napp:x:999:\n' >etc/group
    "$name"
done
