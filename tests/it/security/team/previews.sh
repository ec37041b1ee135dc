# shellcheck shell=bash
# Previews of a shop's own file, beside the shop.
. "${0%/*}/../../harness/story.sh"

cat >compose.yaml <<END
services:
  db:
    image: busybox
    command: sh -c 'hostname >>/data/rows; exec sleep 600'
    stop_signal: SIGKILL
    secrets: [password]
    volumes: ["data:/data"]
    deploy:
      update_config: {monitor: 100ms}
      placement: {constraints: [node.role == worker]}
volumes:
  data:
    x-backup: {to: $PWD/backups, secret: password, schedule: "@yearly"}
secrets:
  password: {content: RESTIC_PASSWORD=words}
END
deploy() { shoal stack deploy -c compose.yaml "$@"; }
on_disk() { sorted on worker1 docker volume ls -q; }
# All that the cluster has of a stack.
parts() { local kind; for kind in service network secret; do docker $kind ls -qf "label=com.docker.stack.namespace=$1"; done; }
is_gone() { refused 'has no versions' shoal stack history "$1" && is '' parts "$1"; }

deploy shop
refused 'was not created with an expiry' deploy --expires 1h shop
create old --label com.docker.stack.namespace=by-docker busybox sleep 600
refused 'was not created with an expiry' deploy --expires 1h by-docker

# It makes no backups, whoever asks for them.
deploy --expires 3d pr-1 >told 2>&1
has 'is not backed up: previews have no backups' cat told
has 'will be removed at' cat told
is '<nil>' volume pr-1_data '{{printf "%v" .Policy.Backup}}'
refused 'and previews have no backups' shoal volume backup pr-1_data --to "$PWD/other" --secret pr-1_password
has 'will be removed at' deploy pr-1

# Whoever looks sees that it is a preview, also after Docker's client has removed its services.
has EXPIRES shoal stack ls
expiries() { shoal stack ls --format '{{.Name}}:{{.Services}}:{{.Expires}}'; }
has 'shop:1:' expiries
lacks 'shop:1:in' expiries
has 'pr-1:1:in ' expiries
has ', instead of ' deploy --plan --expires 20s pr-1
lacks preview deploy --plan shop
docker service rm pr-1_db
has 'pr-1:0:in ' expiries
deploy pr-1

# It takes no volume of the shop, by its file or by Docker's client.
printf 'volumes:\n  data: {name: shop_data}\n' >named.yaml
refused 'only volumes that it creates' deploy -c named.yaml --expires 1h pr-2
refused 'only volumes that it creates' update --mount-add source=shop_data,target=/shop pr-1_db
is_gone pr-2

is 'pr-1_data shop_data' on_disk
shoal stack rm pr-1 >told 2>&1
has 'Removing preview' cat told
lacks stays cat told
is_gone pr-1
is shop_data on_disk

# One that expires keeps what others use, and what was on the node before it.
deploy --expires 1h pr-3
create report --replicas 0 --mount source=pr-3_data,target=/data busybox sleep 600
on worker1 docker volume create pr-4_data
deploy --expires 1h pr-4
deploy --expires 1h pr-5
for name in pr-3 pr-4 pr-5; do deploy --detach --expires 1s $name; done
for name in pr-3 pr-4 pr-5; do soon is_gone $name; done
is 'pr-3_data pr-4_data shop_data' on_disk
removals() { shoal events --since 10m --until 0s -f type=stack -f event=remove --format '{{.Actor.Attributes.name}}:{{index .Actor.Attributes "reason"}}'; }
soon has pr-5:expired removals
has pr-1: removals
lacks pr-1:expired removals
is 1/1 replicas shop_db
is 1 lines shoal svc exec shop_db cat /data/rows

# What has outlived one preview is not for the next one of that name to take.
docker service rm report
refused 'existed before the preview' deploy --expires 1h pr-3

# Data that its node has found under the name stays, whatever is done to the volume afterwards.
on worker1 docker volume create pr-6_data
deploy --expires 1h pr-6
shoal volume reset pr-6_data
shoal stack rm pr-6 >told 2>&1
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
has 'volume `pr-6_data` stays on node `worker1`' cat told
has pr-6_data.aside-1 cat told
is 2 volume pr-6_data '{{.Epoch}}'

# A backup has `staging` as a preview of an hour. Since then, a real stack has taken the name.
deploy --expires 1h staging
shoal swarm backup --key-file key state
shoal stack rm staging
deploy staging
shoal svc exec staging_db sh -c 'echo real >/data/real; sync'
lost=$(shoal info -f '{{.Swarm.NodeID}}')
host kill manager1
rm -rf "$HOSTS/manager1/data" "$HOSTS/manager1/run"
host reboot manager1
has 'Previews: staging' shoal swarm restore --dry-run --key-file key state
has 'Previews: staging' shoal swarm restore --key-file key state
soon shoal node rm "$lost"
expires_tomorrow() { [[ $(expiries) =~ staging:1:in\ 2[34]\ hours ]]; }
soon expires_tomorrow
soon shoal volume adopt staging_data --node worker1
shoal stack rm staging
is real on worker1 docker run --rm --network none -v staging_data:/data busybox cat /data/real
