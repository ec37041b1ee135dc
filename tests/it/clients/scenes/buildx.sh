# shellcheck shell=bash
# shellcheck disable=SC2016 # Single quotes hold plain backticks, and commands that are expanded later.
plugin buildx "$SHOAL_BUILDX"
plugin compose "$SHOAL_COMPOSE"
. "${scenes:?}/building.sh"
build() { docker build "$@"; }
context_arrives_whole
other_contexts
secrets_and_agents
files_are_exported
images_are_exported
named_contexts
interrupt_ends_the_step docker build

steps 'ARG A' 'RUN echo $A $(ulimit -n) $(grep -c gate /etc/hosts) >/out'
options=(-t built --build-arg A=1 --label l=v --ulimit nofile=99 --add-host gate:host-gateway --shm-size 1m)
build "${options[@]}" --iidfile ../id --metadata-file ../metadata .
prints '1 99 1' docker run --rm "$(cat ../id)" cat /out
prints "$(cat ../id) v" docker inspect built -f '{{.Id}} {{.Config.Labels.l}}'
grep -q "$(cat ../id)" ../metadata
prints "$(cat ../id)" build -q "${options[@]}" .
prints '*CACHED*' eval 'build "${options[@]}" . 2>&1'
prints '!(*CACHED*)' eval 'build "${options[@]}" --no-cache-filter first . 2>&1'

steps "RUN echo said; \\" '  exit 7'
refused_like 'said*Dockerfile:2*2 | >>> RUN echo*3 | >>>   exit 7*exit code: 7' build .
steps 'NONSENSE'
refused_like '2 | >>> NONSENSE*unknown instruction' build .
steps
printf '%s\n' 'package docker' 'default allow := false' 'allow if input.local' 'decision := {"allow": allow}' >Dockerfile.rego
refused 'busybox:latest` is not allowed by policy' build .
rm Dockerfile.rego
refused 'frontend `other/frontend` is not built in' build --build-arg BUILDKIT_SYNTAX=other/frontend .
refused '`version=v0.2` is not supported' build --provenance=version=v0.2 .
prints '*first (default)*' build --call targets .

printf '%s\n' 'FROM --platform=$BUILDPLATFORM busybox' 'ARG TARGETARCH' 'RUN echo $TARGETARCH $(cat /proc/sys/kernel/random/uuid) >/for' >Dockerfile
both=(--platform 'linux/s390x,linux/arm/v6' --provenance=false --sbom=false)
build "${both[@]}" --annotation index:a=b -o ../split -o type=oci,tar=false,dest=../layout --cache-to type=local,dest=../cache .
prints 's390x *' cat ../split/linux_s390x/for
prints '*"a":"b"*' skopeo inspect --raw oci:../layout:latest
docker buildx prune -af
build "${both[@]}" --cache-from type=local,src=../cache -o ../again .
cmp ../split/linux_arm_v6/for ../again/linux_arm_v6/for
printf 'FROM scratch\nCOPY --from=base /for /\n' >Dockerfile
build --platform linux/arm/v6 --build-context base=oci-layout://../layout -o ../laid .
cmp ../split/linux_arm_v6/for ../laid/for

# A registry that wants a password, which only the client has.
printf '%s\n' 'version: 0.1' "storage: { filesystem: { rootdirectory: $PWD/../registry } }" 'http: { addr: "127.0.0.1:5000" }' \
    "auth: { htpasswd: { realm: r, path: $PWD/../users } }" >../registry.yml
echo 'user:$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW' >../users
docker-registry serve ../registry.yml &>/dev/null &
soon curl -s localhost:5000
steps 'RUN cat /proc/sys/kernel/random/uuid >/once'
refused 'denied' build -t localhost:5000/app --push .
docker login localhost:5000 -u user -p secret
build -t localhost:5000/app --push --cache-to type=registry,ref=localhost:5000/cache --metadata-file ../metadata .
digest=$(grep containerimage.digest ../metadata | cut -d'"' -f4)
once=$(docker run --rm "$digest" cat /once)
docker rmi localhost:5000/app
echo "FROM localhost:5000/app@$digest" | build -t built -
prints "$once" within 'cat /once'
docker rmi built "localhost:5000/app@$digest"; docker image prune -f; docker buildx prune -af
build -t built --cache-from type=registry,ref=localhost:5000/cache .
prints "$once" within 'cat /once'
prints '!(*attestation*)' docker buildx imagetools inspect --raw localhost:5000/app
build -t localhost:5000/attested --push --provenance=mode=max .
prints '*pkg:docker/busybox@latest*' docker buildx imagetools inspect localhost:5000/attested --format '{{json .Provenance}}'

steps 'RUN --security=insecure busybox mount -t tmpfs none /tmp' 'CMD true'
refused 'security.insecure' build .
prints '*1 warning found*JSONArgsRecommended*' eval 'build --allow security.insecure . 2>&1'
refused_like 'WARNING: JSONArgsRecommended*3 | >>> CMD true' build --check .
steps
prints '*no warnings found*' build --check .

mkdir ../bake; cd ../bake || exit
cat >docker-bake.hcl <<'END'
group "default" { targets = ["app", "files"] }
target "base" { dockerfile-inline = "FROM busybox\nENV FROM=base\nRUN echo shared >/base" }
target "app" {
  contexts = { base = "target:base" }
  tags = ["built"]
}
target "files" {
  contexts = { base = "target:base" }
  dockerfile-inline = "FROM scratch\nCOPY --from=base /base /"
  output = ["../baked"]
}
END
printf 'FROM base\nCOPY Dockerfile /\n' >Dockerfile
docker buildx bake --allow fs=..
prints 'base shared' within 'echo $FROM $(cat /base); test -e /Dockerfile'
prints shared cat ../baked/base

# The same from a repository, and a Dockerfile from a URL.
mkdir ../served; git init -q; git add .; git -c user.name=a -c user.email=a@b commit -qm one
git clone -q --bare . ../served/bake.git; git -C ../served/bake.git update-server-info
printf 'FROM busybox\nCOPY . /remote\n' >../served/Remote
busybox httpd -f -p 127.0.0.1:8099 -h ../served &
soon curl -sf localhost:8099/Remote
cd ../context || exit
docker rmi built
docker buildx bake http://127.0.0.1:8099/bake.git app
within 'grep -q "FROM base" /Dockerfile'
build -t built -f http://127.0.0.1:8099/Remote http://127.0.0.1:8099/bake.git
within 'test -e /remote/docker-bake.hcl'

cat >compose.yaml <<'END'
services:
  base:
    build: { dockerfile_inline: "FROM busybox\nRUN --mount=type=secret,id=word cp /run/secrets/word /", secrets: [word] }
    command: "true"
  app:
    build: { additional_contexts: { base: "service:base" }, args: { WHO: compose } }
    command: cat /word /who
secrets:
  word: { file: ../secret }
END
printf 'FROM base\nARG WHO\nRUN echo $WHO >/who\n' >Dockerfile
docker compose build
prints '*hushcompose*' docker compose up --build
docker compose down

prints '*running*linux/*' docker buildx inspect
prints '*Completed*Error*' docker buildx history ls
prints '*RUN echo $WHO*' eval 'docker buildx history logs --progress plain 2>&1'
prints '*COPY Dockerfile*' docker buildx du --verbose
docker buildx history rm --all
prints '!(*Completed*)' docker buildx history ls
prints '*Total:*' docker buildx prune -af
prints '*Total:+([[:space:]])0B' docker buildx du
soon nothing_is_left
soon prints '' ls "$temporary"
