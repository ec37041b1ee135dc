#!/bin/sh
# images.sh NAME…: makes `example/nginx`, `example/redis`, `example/postgres` or `example/registry` from this machine's
# Debian packages (nginx, redis-server, postgresql, docker-registry, busybox-static). No registry is needed.
set -eu
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT

# Copies programs and the libraries that they load.
programs() {
    cp -L --parents "$@" $(ldd "$@" | grep -o '[[:space:]]/[^ ]*' | sort -u) .
}

nginx() {
    programs /usr/sbin/nginx /bin/bash
    mkdir -p etc/nginx/conf.d var/lib/nginx var/log/nginx usr/share/nginx/html
    echo 'Welcome to nginx!' >usr/share/nginx/html/index.html
    echo 'server { listen 80; root /usr/share/nginx/html; }' >etc/nginx/conf.d/default.conf
    echo 'daemon off; user app; error_log stderr notice; events {}
http { access_log /dev/stdout; include conf.d/*.conf; }' >etc/nginx/nginx.conf
    import -c 'CMD ["nginx"]' -c 'EXPOSE 80'
}

redis() {
    programs /usr/bin/redis-server /usr/bin/redis-cli
    import -c 'CMD ["redis-server", "--protected-mode", "no", "--appendonly", "yes"]' -c 'WORKDIR /data'
}

registry() {
    programs /usr/bin/docker-registry
    echo '{version: 0.1, storage: {filesystem: {rootdirectory: /data}}, http: {addr: ":5000"}}' >etc/registry.yml
    import -c 'CMD ["/usr/bin/docker-registry", "serve", "/etc/registry.yml"]' -c 'EXPOSE 5000'
}

postgres() {
    home=$(ls -dv /usr/lib/postgresql/* | tail -n 1)
    programs "$home/bin/postgres" "$home/bin/initdb" "$home/bin/psql" "$home/bin/pg_isready" \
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
if [ ! -e /data/PG_VERSION ]; then
    echo "${POSTGRES_PASSWORD:?}" >/tmp/password
    initdb --username postgres --pwfile /tmp/password --auth scram-sha-256
    rm /tmp/password
    echo 'host all all all scram-sha-256' >>/data/pg_hba.conf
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
