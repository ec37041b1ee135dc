# shellcheck shell=sh
# One release with Docker and Swarm, for release.rs.
export DOCKER_HOST="unix://$0" DOCKER_BUILDKIT=1 PATH="/usr/bin:$PATH"
image=$(docker build -q "$1")
if [ "$2" = 0 ]; then
    docker service create -q --no-resolve-image --name web -p mode=host,published=80,target=80 "$image"
else
    docker service update -q --no-resolve-image --image "$image" web
fi
