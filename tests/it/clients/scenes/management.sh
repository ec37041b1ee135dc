# shellcheck shell=bash
# The tool is Docker's own client, with its libraries if it needs any.
mkdir -p tool/bin
cp -L "$(command -v docker)" "$(command -v busybox)" tool/bin/
for library in $(ldd tool/bin/docker | grep -o '/[^ ]*'); do cp -L --parents "$library" tool; done
tar -C tool -c . | docker import - tool
docker run -d --name tool -v "${DOCKER_HOST#unix://}:/var/run/docker.sock" --restart=always --privileged=true \
    tool busybox sleep 1000
tool() { docker exec tool docker "$@"; }

docker create --name managed --hostname inside --init busybox sleep 1000
prints $'managed created\ntool running' tool ps -a --format '{{.Names}} {{.State}}'
tool start managed
prints inside tool exec managed hostname
tool stop managed
prints 'exited 143' tool inspect -f '{{.State.Status}} {{.State.ExitCode}}' managed

kill -9 "$(docker inspect -f '{{.State.Pid}}' tool)"
soon prints 1 tool inspect -f '{{.RestartCount}}' tool
