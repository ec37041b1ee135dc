# shellcheck shell=bash
# The clock of all nodes jumps a day ahead, then to a day behind, and is then set right. Only the guest may run this.
. "$(dirname "$0")/../harness/story.sh"
grep -qw shoal.guest /proc/cmdline || { echo 'this story sets the clock: run it with: cargo xtask guest clock' >&2; exit 1; }

jump() { date -s "@$(($(date +%s) + $1 * 86400))"; echo "the clock has jumped by $1 days" >&2; }
# Each question costs the guest much time.
soon_pause=3

# The containers that must stay, each with the time of its start.
kept() {
    local node
    for node in manager1 worker1; do
        # shellcheck disable=SC2046 # Each id is an argument.
        on $node docker inspect -f '{{.Id}} {{.State.StartedAt}}' \
            $(on $node docker ps -q --filter label=kept) || return
    done
}
backups() { lines ls repository/snapshots; }
back_up() { shoal volume backup data --to "$PWD/repository" --keep-last 1 --min-size 0; }
# The list also shows the next run.
runs() { echo $(($(lines shoal svc runs tick --format '{{.Due}}') - 1)); }
answers() { lines docker logs "$visitor"; }
at_least() { [ "$("${@:2}")" -ge "$1" ]; }
nothing_is_lost() {
    is "$before" kept
    is "$1" backups
    is 'data preview_files' sorted shoal volume ls --cluster -q
}

docker network create -d overlay net
printf 'RESTIC_PASSWORD=secret\n' | shoal secret create backup -
# It is fenced, so it would stop if its node could not reach the manager.
shoal svc create --name web --container-label kept --constraint node.role==worker --network net --on-partition stop \
    --mount src=data,dst=/data busybox sh -c 'echo hello >/data/index.html; exec httpd -f -p 80 -h /data'
# It ends at the first request over the mesh that fails.
shoal svc create --name visitor --container-label kept --constraint node.role==manager --network net \
    busybox sh -c 'until wget -qO- http://web/; do sleep 1; done 2>/dev/null; while wget -qO- http://web/; do sleep 2; done'
visitor=$(containers visitor)
# A database that needs an hour to recover.
create slow --container-label kept --constraint node.role==manager --health-cmd false --health-retries 1 \
    --health-start-period 1h busybox sleep 9999
shoal svc create -d --name tick --schedule "* $(date -ud '12 hours' +%-H) * * *" busybox true
cat >preview.yaml <<END
services:
  app: {image: busybox, command: sleep 9999, labels: [kept], volumes: ["files:/files"]}
volumes:
  files:
END
shoal stack deploy --expires 12h -c preview.yaml preview
back_up
back_up
soon at_least 1 answers
soon is 4 lines kept
before=$(one_line "$(kept)")
is 0 runs

# By the clock, both backups are now older than a day, and the preview and the start period are over.
# The job has missed 60 times.
jump 1
soon is 1 runs
has 'clock has jumped' back_up
nothing_is_lost 3
is 1 runs

# Now no certificate is valid yet, and each handshake of WireGuard is older than the last one.
jump -2
# A session of WireGuard lasts for three minutes, so these answers need a new one.
enough=$(($(answers) + 100))
soon_seconds=150 soon at_least $((enough - 70)) answers
host crash worker1
back_up
soon_seconds=240 soon_pause=10 soon at_least $enough answers
nothing_is_lost 4
is 'Ready Ready' docker node ls --format '{{.Status}}'

jump 1
has 'clock has jumped' back_up
nothing_is_lost 5
