# shellcheck shell=bash
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
# Tools installed by apt-get, and examples/dockerfiles. A container serves the packages.
: "${DEBIAN_DIR:?cargo xtask long downloads it}"
export DOCKER_BUILDKIT=0
docker import -c 'CMD ["bash"]' "$DEBIAN_DIR/base.tar" debian:stable-slim >/dev/null
docker run -d --name mirror -v "$DEBIAN_DIR/packages:/www:ro" busybox httpd -f -h /www >/dev/null
address() { docker inspect -f '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' "$1"; }
soon curl -sfI "http://$(address mirror)/Packages"
build() { docker build -q --force-rm --add-host "packages.test:$(address mirror)" -t "$1" - >/dev/null; }

refused 'not found' docker run --rm debian:stable-slim tree
printf 'FROM debian:stable-slim\nRUN apt-get update\nRUN apt-get install -y tree bc\n' | build tools
prints '*sources.list*' docker run --rm tools tree /etc/apt
prints '' docker run --rm tools dpkg --audit
refused 'Unable to locate package absent' build tools <<<$'FROM tools\nRUN apt-get install -y absent'

tried=0
made() {
    prints '*no warnings*' shoal build --check - <"${examples:?}/../dockerfiles/$1.Dockerfile"
    build "$1" <"$examples/../dockerfiles/$1.Dockerfile"
    tried=$((tried + 1))
}
# runs IMAGE PATTERN ARGUMENT…
runs() { made "$1"; prints "$2" docker run --rm -i "$1" "${@:3}"; }
# serves IMAGE PATTERN 'SCRIPT': the script finds the container as $ip, and by the name `server`.
serves() {
    made "$1"
    docker run -d --name server "$1" >/dev/null
    # shellcheck disable=SC2034 # A command that is given to `eval` reads it.
    ip=$(address server)
    (soon prints "$2" eval "$3") || { docker logs server >&2; false; }
    docker rm -fv server >/dev/null
}

serves nginx '*Welcome to nginx*' 'curl -s $ip'
serves lighttpd 'It works!' 'curl -s $ip'
serves haproxy balanced 'curl -s $ip:8080'
serves tinyproxy '*Package: tree*' 'curl -s --noproxy "" -x $ip:8888 $(address mirror)/Packages'
serves redis 'healthy 999' 'echo $(docker inspect -f {{.State.Health.Status}} server; docker exec server stat -c %u /proc/1)'
serves mosquitto kept 'docker exec server sh -c "mosquitto_pub -r -t a -m kept && mosquitto_sub -t a -C 1 -W 5"'
serves beanstalkd 'INSERTED*' 'printf "put 0 0 9 1\r\nx\r\n" | socat - TCP:$ip:11300'
serves dnsmasq 192.0.2.1 'dig +short +time=1 @$ip example.test'
serves rsync 'share*everybody' 'docker exec server rsync localhost::'
runs socat piped - - <<<piped
runs python 'é 1024' python -c 'print("é", 2 ** 10)'
runs php 256M -r 'echo ini_get("memory_limit");'
runs perl '*This is perl 5*'
runs lua 5.4 lua -e 'print(os.getenv("LUA_VERSION"))'
runs tcl 42 <<<'puts [expr 6 * 7]'
runs sqlite herring 'SELECT name FROM fish'
runs jq 2 .a <<<'{"a": 2}'
runs curl '*Package: curl*' -s "$(address mirror)/Packages"
runs gawk 42 '{ print $1 }' /etc/motd
runs hello-world 'Hello from a container!'
prints $tried eval 'ls "$examples"/../dockerfiles/*.Dockerfile | wc -l'
docker rm -f mirror >/dev/null
nothing_is_left
