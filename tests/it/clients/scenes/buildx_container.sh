# shellcheck shell=bash
# `buildx create --driver docker-container`: BuildKit itself, in a privileged container.
mkdir -p "$DOCKER_CONFIG/cli-plugins" image/{bin,tmp} context
ln -s "$SHOAL_BUILDX" "$DOCKER_CONFIG/cli-plugins/docker-buildx"
runc=$(PATH=$PATH:/usr/sbin command -v runc)
# shellcheck disable=SC2046 # ldd lists several files.
cp -L --parents $(ldd "$runc" | grep -o '[[:space:]]/[^ ]*') image
cp "$runc" image/bin/runc
cp "$SHOAL_BUILDKITD" image/bin/buildkitd
cp "$SHOAL_BUILDCTL" image/bin/buildctl
tar -C image -c . | docker import -c 'ENTRYPOINT ["/bin/buildkitd"]' -c 'VOLUME /var/lib/buildkit' - 127.0.0.1:1/buildkit
docker buildx create --name own --driver docker-container --driver-opt image=127.0.0.1:1/buildkit --bootstrap
prints '*running*' docker buildx inspect own

cd context || exit
cp /bin/busybox .
printf '%s\n' 'FROM scratch' 'COPY busybox /bin/' 'RUN ["/bin/busybox", "sh", "-c", "echo inside >/made"]' >Dockerfile
docker buildx build --builder own --load -t built .
prints inside docker run --rm built /bin/busybox cat /made

# The cache is in a volume.
docker buildx stop own
prints '*CACHED*' eval 'docker buildx build --builder own --progress plain --load -t built . 2>&1'
docker buildx rm own
nothing_is_left
