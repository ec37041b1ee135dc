# shellcheck shell=sh
# One release with Docker and Swarm, for release.rs.
number=$1
shift
image=$(DOCKER_BUILDKIT=1 "$@" build -q "$0")
if [ "$number" = 0 ]; then
    "$@" service create -q --no-resolve-image --name web -p mode=host,published=80,target=80 "$image"
else
    "$@" service update -q --no-resolve-image --image "$image" web
fi
