# shellcheck shell=bash
# A locked cluster gets new keys and loses its quorum. Its tasks never notice.
. "${0%/*}/../harness/story.sh"

swarm() { docker info --format "{{.Swarm.$1}}"; }
members() { sorted docker node ls --format '{{.Hostname}}:{{.Status}}'; }
# shellcheck disable=SC2086 # `nodes` is a list of names.
roots() { docker node inspect -f '{{json .Description.TLSInfo.TrustRoot}}' $nodes | sort -u; }
sealed() { cat "$HOSTS/$1"/data/certs/keys.sealed | cksum; }
all_ready=$(one_line "$(for node in $nodes; do echo "$node:Ready"; done)")

printf hush | docker secret create word -
create web --mode global --constraint node.role==worker --secret word -p 8080:80 busybox httpd -f -h /run/secrets
soon is 2/2 replicas web
before=$(everywhere containers web)

has SWMKEY-1- docker swarm update --autolock
old=$(on manager2 docker swarm unlock-key -q)
soon test ! -e "$HOSTS/manager3/data/certs/node.key"
# shellcheck disable=SC2034 # A command that is given to `eval` reads it.
former=$(sealed manager3)
key=$(docker swarm unlock-key -q --rotate)
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
soon eval '[ "$(sealed manager3)" != "$former" ]'
host restart manager3
use manager3
soon is locked swarm LocalNodeState
refused 'needs to be unlocked' docker service ls
refused 'invalid key' docker swarm unlock <<<"$old"
docker swarm unlock <<<"$key"
soon is 2/2 replicas web

use manager2
root=$(roots) token=$(docker swarm join-token -q worker)
docker swarm ca --rotate --quiet
soon is 1 lines roots
[ "$(roots)" != "$root" ]
[ "$(docker swarm join-token -q worker)" != "$token" ]
soon is "$all_ready" members
shoal swarm backup --key-file backup.key backup
has 'Services: web' on worker1 shoal swarm restore --dry-run --key-file backup.key backup

host kill manager1
host kill manager3
soon has 'Services: web' shoal init --force-new-cluster --dry-run
docker swarm init --force-new-cluster
soon is manager2 leader
create new --mode global --constraint node.role==worker --secret word busybox sleep 600
soon is hush on worker2 within new cat /run/secrets/word

# The lost managers return as workers, one at a time, and are promoted again.
for node in manager1 manager3; do
    host reboot $node
    soon is locked on $node swarm LocalNodeState
    on $node docker swarm unlock <<<"$key"
    soon is false on $node swarm ControlAvailable
done
docker node promote manager1 manager3
soon is 'Leader Reachable Reachable' sorted docker node ls --format '{{.ManagerStatus}}'
soon is "$all_ready" members
is "$(one_line "$before")" everywhere containers web
soon is hush page manager1 8080/word
