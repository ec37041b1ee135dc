#!/bin/bash
# wordpress.sh SHOAL [ROUNDS]: prints the requests per second and the memory of WordPress, for the program SHOAL.
#
# One Compose file with Debian's WordPress, MariaDB and nginx runs twice on one host: as a stack behind Shoal's proxy, and
# in Docker behind Traefik. They take turns, for 5 rounds by default. It needs root, and `docker-compose` and `traefik` on the PATH.
set -eEo pipefail
rounds=${2:-5}
# shellcheck source=prelude.sh
. "${0%/*}/prelude.sh"
# shellcheck source=../tests/it/volumes/from_docker/images.sh
. "$repository/tests/it/volumes/from_docker/images.sh"

add_traefik() {
    cp -L "$(command -v traefik)" bin/
    # Some builds of Traefik need the dynamic loader, which any other program brings along.
    programs /usr/bin/env
    echo 'exec traefik --entrypoints.web.address=:80 --providers.docker.exposedByDefault=false' \
        '--global.checkNewVersion=false' >start
}
in_docker() { inside manager1 env DOCKER_HOST=unix:///run/docker.sock "$@"; }
# `visit PORT PATH [OPTION…]`
visit() { inside manager1 curl -fsS --noproxy '*' -m 60 -H 'Host: blog.test' "http://$address:$1/$2" "${@:3}"; }
# `rate PORT PATH` prints the requests a second of eight clients, and fails if one request does.
rate() {
    inside manager1 wrk -t 1 -c 8 -d 3 --timeout 10 -H 'Host: blog.test' "http://$address:$1/$2" |
        awk '/Non-2xx|Socket errors/ { exit 1 } /^Requests\/sec/ { print int($2) }'
}
# `memory PATTERN` prints the proportional set size of the host's processes whose command line matches.
memory() {
    # shellcheck disable=SC2016 # The inner shell expands them.
    inside manager1 sh -c 'for pid in $(pgrep -f "$0"); do cat /proc/$pid/smaps_rollup; done' "$1" |
        awk '/^Pss:/ { kib += $2 } END { printf "%d MiB", kib / 1024 }'
}

"$program" playground up --managers 1 --workers 0 3>&-
address=$(shoal node inspect -f '{{.Status.Addr}}' manager1)
cgroup=$(inside manager1 pgrep -af ' daemon ' | sed -n 's/.*--cgroup-parent[ =]\([^ ]*\).*/\1/p')
# shellcheck disable=SC2016 # The inner shell expands it.
inside manager1 sh -ec 'mount -t tmpfs none /etc/docker; setsid -f dockerd "$@" >/dev/null 2>&1' - \
    --data-root "$work/docker" --exec-opt native.cgroupdriver=cgroupfs --cgroup-parent "${cgroup:?}/docker" 3>&-
soon in_docker docker version
echo "version: Docker $(in_docker docker version --format '{{.Server.Version}}')"
for name in mariadb wordpress nginx traefik; do
    root_of $name >$name.tar
    for engine in shoal 'in_docker docker'; do $engine import -c 'CMD ["sh", "-e", "/start"]' "$work/$name.tar" debian-$name; done
done

cp -r "$repository/tests/it/volumes/from_docker/blog" .
sed -i 's/root .*;/& index index.php;/' blog/nginx.conf
sed -i 's/ports: .*/x-routes: ["blog.test:80,tls=off"]/' blog/compose.yaml
(cd blog; shoal deploy)
cat >blog/compose.override.yaml <<'END'
services:
  web:
    labels:
      traefik.enable: "true"
      traefik.http.routers.blog.rule: Host(`blog.test`)
      traefik.http.services.blog.loadbalancer.server.port: "80"
  traefik:
    image: debian-traefik
    ports: ["8080:80"]
    volumes: [/run/docker.sock:/var/run/docker.sock]
END
in_docker "$(command -v docker-compose)" --project-directory "$work/blog" up -d
for port in 80 8080; do
    soon has 'Information needed' visit $port wp-admin/install.php?step=1
    has 'Success!' visit $port wp-admin/install.php?step=2 -d 'weblog_title=Blog&user_name=ann&admin_email=ann@example.com'
    has 'Hello world!' visit $port ''
done

printf '| | Shoal | Compose with Traefik |\n|---|--:|--:|\n' >&3
# `compare WHAT PATH`
compare() {
    rm -f rates.*
    for _ in $(seq "$rounds"); do
        for port in 80 8080; do rate $port "$2" >>rates.$port; done
    done
    row "requests a second for $1" "$(median <rates.80)" "$(median <rates.8080)"
}
compare 'the front page' ''
compare 'a style sheet' wp-includes/css/buttons.min.css
row 'memory of all but the application' "$(memory '^[^ ]*(shoal|exe)[^ ]* (daemon|netd|proxy|shim|socket-keeper)')" \
    "$(memory '^[^ ]*(dockerd|containerd|docker-proxy|traefik)')"
