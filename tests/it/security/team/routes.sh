# shellcheck shell=bash
# Two stacks with markers in all their fields, for routes.py.
. "${0%/*}/lib.sh"

# `file STACK SECRET` prints a stack that has SECRET wherever a password can be, and its own name everywhere else.
file() {
    cat <<END
services:
  web:
    image: busybox
    command: sh -c 'echo $1 >/data/rows; echo log of $1; exec httpd -f -h /data -r $2'
    stop_signal: SIGKILL
    hostname: $1-host
    environment: {KEY: $2}
    labels: {owner: $1}
    logging: {driver: json-file, options: {env: KEY}}
    healthcheck: {test: "true $2", interval: 100ms}
    secrets: [password]
    configs: [page]
    volumes: ["data:/data"]
    x-routes: ["$1.test:80"]
    deploy:
      labels: {owner: $1}
      update_config: {monitor: 100ms}
volumes:
  data:
    x-backup: {to: $PWD/backups, secret: password, schedule: "@yearly", min_size: 0}
secrets:
  password: {content: RESTIC_PASSWORD=words}
configs:
  page: {content: $2}
END
}
quoted() { shoal status -a -f '{{range .Conditions}}{{.Quote}}{{println}}{{end}}' | grep -q "$1"; }
# `plant STACK SECRET` also makes a second version, a failure that quotes SECRET, an exec and a backup.
plant() {
    file "$@" >"$1.yaml"
    shoal stack deploy -c "$1.yaml" "$1"
    shoal svc create -d --name "$1_broken" --label "com.docker.stack.namespace=$1" --mode replicated-job --restart-condition none busybox "/$2"
    shoal svc update --env-add "OTHER=$2" "$1_web"
    shoal svc exec "$1_web" echo "$2"
    soon quoted "$2"
}
plant shop hunter2 & planting=$!
plant vault7 vault7-password
wait $planting
shoal volume backup vault7_data
# An image or a container can claim any stack, and is not believed.
docker run -d --name vault7-plain --stop-signal KILL --label com.docker.stack.namespace=shop busybox sleep 600
docker network create vault7-local
docker volume create vault7-local

has_traffic() { inside manager1 curl -sk --noproxy '*' --resolve vault7.test:443:127.0.0.1 https://vault7.test/rows && has vault7_web shoal route traffic; }
soon has_traffic
soon has vault7_web shoal usage --stack vault7

open_port
VIEWER=$(new_token viewer --role viewer --stack shop)
DEPLOYER=$(new_token deployer --role deployer --stack shop)
MIXED=$(new_token mixed --role viewer --stack shop)
shoal user grant mixed --role deployer --stack other
export VIEWER DEPLOYER MIXED
UNTIL=$(date +%s) REPOSITORY=$PWD/backups nsenter --net="$NETNS/manager1" \
    python3 "${0%/*}/routes.py" "${0%/*}/../../../../docs/reference/permissions.md" "${DOCKER_HOST#unix://}" "$port_address"
