# shellcheck shell=bash
. "${scenes:?}/building.sh"
build() { shoal build "$@"; }
secrets_and_agents
files_are_exported
images_are_exported
prints '*packed:1*' tar xOf ../docker.tar manifest.json
named_contexts
interrupt_ends_the_step shoal build -o type=tar,dest=../never.tar
prints '' find .. -name 'never.tar' -o -name '.shoal-partial*'

# gRPC straight on the socket: an empty message to each method.
call() {
    printf '\0\0\0\0\0' | curl -s --http2-prior-knowledge --unix-socket "${DOCKER_HOST#unix://}" -D - --data-binary @- \
        -H 'content-type: application/grpc' "http://localhost/moby.buildkit.v1.$1" | tr -d '\0'
}
prints '*linux*grpc-status: 0*' call Control/ListWorkers
prints '*COPY --from*grpc-status: 0*' call Control/DiskUsage
prints '*solve.base*grpc-status: 0*' call frontend.LLBBridge/Ping
prints '*grpc-status: 12*' call Control/Unknown
