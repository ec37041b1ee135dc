#!/bin/sh
# images.sh NAME…: makes the images `example/NAME` from this machine's Debian packages. No registry is needed.
# Each needs busybox-static, and the packages that its function below names.
#
# The names `python:3.15-slim` and `postgres:17` make stand-ins for those official images, with the same users and paths, but
# with this machine's versions of the programs. They need root. Use them only in a playground: a cluster prefers them to the real ones.
set -eu
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT

# Copies programs, the libraries that they load, and the loader's cache, which finds libraries outside of the standard directories.
programs() {
    # shellcheck disable=SC2046 # ldd lists several files.
    cp -L --parents /etc/ld.so.cache "$@" $(ldd "$@" | grep -o '[[:space:]]/[^ ]*' | sort -u) .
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

# postgresql. Any arguments are more programs for the image.
official_postgres() {
    home=$(printf '%s\n' /usr/lib/postgresql/* | sort -V | tail -n 1)
    data=/var/lib/postgresql/data
    programs "$home/bin/postgres" "$home/bin/initdb" "$home/bin/psql" "$home/bin/pg_ctl" "$home/bin/pg_isready" \
        "$home/bin/pg_amcheck" "$home/bin/pg_dump" "$home/lib/plpgsql.so" "$home/lib/dict_snowball.so" \
        "$home/lib/amcheck.so" /usr/bin/setpriv "$@"
    cp -R --parents "/usr/share/postgresql/${home##*/}" .
    cp -L --parents /usr/share/zoneinfo/UTC .
    sed -i 's/^app:/postgres:/' etc/passwd etc/group
    install -d -o 999 -g 999 var/lib/postgresql var/run/postgresql
    install -d -o 999 -g 999 -m 1777 ".$data"
    cat >bin/entrypoint <<'END'
#!/bin/sh -e
[ "$1" = postgres ] || exec "$@"
chmod 700 "$PGDATA"
if [ "$(id -u)" = 0 ]; then
    chown -R postgres "$PGDATA"
    exec /usr/bin/setpriv --reuid 999 --regid 999 --clear-groups "$0" "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    echo "${POSTGRES_PASSWORD:-$(cat "$POSTGRES_PASSWORD_FILE")}" >/tmp/password
    initdb --no-sync --encoding UTF8 --username postgres --pwfile /tmp/password
    echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
    echo "listen_addresses = '*'" >>"$PGDATA/postgresql.conf"
fi
exec "$@"
END
    chmod 755 bin/entrypoint
    import_as_named -c 'ENTRYPOINT ["entrypoint"]' -c 'CMD ["postgres"]' -c "VOLUME $data" -c 'STOPSIGNAL SIGINT' \
        -c "ENV PATH=/usr/bin:/bin:$home/bin" -c "ENV PGDATA=$data"
}

# postgresql, pgbackrest: what examples/postgres-pitr builds.
postgres_with_pgbackrest() {
    install -d -o 999 -g 999 var/lib/pgbackrest
    official_postgres /usr/bin/pgbackrest
}

# Copies Python with its standard library, and the modules that loading the named ones brings in.
python_with() {
    modules=$(/usr/bin/python3 -I - "$@" <<'END'
import importlib, os, sys
for name in sys.argv[1:]:
    importlib.import_module(name)
print(os.path.dirname(os.__file__))
for name, module in list(sys.modules.items()):
    file = getattr(module, "__file__", None) or ""
    if "." not in name and file.startswith("/usr/lib/python3/dist-packages/"):
        print(file.removesuffix("/__init__.py"))
END
    )
    # shellcheck disable=SC2046 # `modules` is a list of paths.
    tar -c -C / --dereference --exclude 'config-3*' --exclude test --exclude sitecustomize.py $(echo "$modules" | cut -c 2-) | tar -x
    # shellcheck disable=SC2046 # Both list several files.
    programs /usr/bin/python3 /usr/lib/*/libpq.so.5 $(find usr/lib -name '*.so' -printf '/%p\n')
}

# postgresql, patroni, python3-etcd: what examples/patroni builds.
postgres_with_patroni() {
    python_with patroni.__main__ patroni.api patroni.ctl patroni.dcs.etcd3 patroni.ha patroni.postgresql psycopg2
    cp -r --parents /usr/bin/patroni /usr/bin/patronictl /usr/lib/python3/dist-packages/patroni-*-info .
    home=$(printf '%s\n' /usr/lib/postgresql/* | sort -V | tail -n 1)
    official_postgres "$home/bin/pg_basebackup" "$home/bin/pg_controldata" "$home/bin/pg_rewind" "$home/bin/pg_waldump" \
        "$home/lib/libpqwalreceiver.so" /usr/lib/*/ossl-modules/legacy.so
}

# etcd-server, etcd-client
official_etcd() {
    programs /usr/bin/etcd /usr/bin/etcdctl
    import_as_named -c 'CMD ["etcd"]'
}

# python3-flask, python3-gunicorn, python3-psycopg: Python, with the libraries of examples/shop already installed.
official_python() {
    python_with flask gunicorn.app.wsgiapp gunicorn.workers.gthread psycopg
    # psycopg finds libpq and libc in the list that ldconfig prints.
    mkdir sbin
    printf '#!/bin/sh\necho "%s"\n' "$(/sbin/ldconfig -p | grep -e libpq -e 'libc\.')" >sbin/ldconfig
    ln -s python3 usr/bin/python
    echo 'nobody:x:65534:65534::/nonexistent:/bin/false' >>etc/passwd
    cat >bin/pip <<'END'
#!/bin/sh -e
# A playground can't download anything, so `pip install -r FILE` only checks that the libraries are here.
for file; do :; done
python -c "import $(grep -o '^[a-z][a-z0-9_]*' "$file" | paste -s -d ,)"
END
    chmod 755 bin/pip sbin/ldconfig
    import_as_named -c 'CMD ["python3"]'
}

import() {
    tar --owner 0 --group 0 -c . | "${CLIENT:-shoal}" import "$@" - "example/$name"
}

import_as_named() {
    tar --numeric-owner -c . | "${CLIENT:-shoal}" import "$@" - "$name"
}

umask 022
for name; do
    mkdir -p "$root/$name"
    cd "$root/$name"
    mkdir bin etc run data
    mkdir -m 1777 tmp
    cp "$(command -v busybox)" bin/
    bin/busybox --install bin
    printf 'root:x:0:0::/:/bin/sh\napp:x:999:999::/:/bin/sh\n' >etc/passwd
    printf 'root:x:0:\napp:x:999:\n' >etc/group
    case $name in
        python:*) official_python ;;
        postgres:*) official_postgres ;;
        postgres-pgbackrest:*) postgres_with_pgbackrest ;;
        postgres-patroni:*) postgres_with_patroni ;;
        quay.io/coreos/etcd:*) official_etcd ;;
        *) "$name" ;;
    esac
done
