# shellcheck shell=bash
# The shortest use of buildx that reaches both of its ways to build: directly, and through BuildKit's gateway.
plugin buildx "$SHOAL_BUILDX"
echo copied >file
printf hush >../secret
printf '%s\n' 'FROM busybox' 'COPY file /' 'RUN --mount=type=secret,id=word cat /file /run/secrets/word >/out' >Dockerfile
docker buildx build -t built --secret id=word,src=../secret .
prints $'copied\nhush' docker run --rm built cat /out
prints '*CACHED*' eval 'docker buildx build --progress plain --secret id=word,src=../secret . 2>&1'

cat >docker-bake.hcl <<'END'
target "base" { dockerfile-inline = "FROM busybox\nRUN echo shared >/base" }
target "default" {
  contexts = { base = "target:base" }
  dockerfile-inline = "FROM scratch\nCOPY --from=base /base /"
  output = ["baked"]
}
END
docker buildx bake
prints shared cat baked/base

printf '%s\n' 'FROM busybox' 'RUN exit 7' >Dockerfile
refused_like 'Dockerfile:2*exit code: 7' docker buildx build .
soon nothing_is_left
