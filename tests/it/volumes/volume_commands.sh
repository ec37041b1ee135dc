# shellcheck shell=bash
# The commands on volumes, on manager1 and worker1: what a stack declares, a drain, and the wrong ways.
. "${0%/*}/../harness/story.sh"
volume() { shoal volume inspect --cluster -f "$1" shop_data; }
cat >shop.yaml <<EOF
services:
  db: {image: busybox, command: httpd -f, stop_signal: SIGKILL, volumes: ["data:/data", "wal:/wal"]}
secrets:
  backup: {content: RESTIC_PASSWORD=secret}
volumes:
  wal:
  data:
    x-backup: {to: $PWD/repository, schedule: "@yearly", keep_daily: 7, before: "sync; true"}
EOF
has 'Volumes.shop_data.Backup.KeepDaily' shoal stack deploy --plan -c shop.yaml shop
shoal node drain manager1
shoal stack deploy -c shop.yaml shop
shoal node activate manager1
shoal svc exec shop_db sh -c 'echo kept | tee /data/file /wal/file'
has 'Networks: shop_default' shoal svc inspect --pretty shop_db
declared() { is 'shop_backup 7 sync; true' "$@" '{{with .Policy.Backup}}{{.Secret}} {{.KeepDaily}} {{.Before}}{{end}}'; }
soon declared volume
soon is made volume '{{with .LastBackup}}made{{end}}'
soon is '' volume '{{with .RunningBackup}}running{{end}}'
sed s/=secret/=other/ shop.yaml >other.yaml
has 'restic key add' shoal stack deploy --plan -c other.yaml shop

# Docker's client keeps the settings as labels, and changing one replaces no task.
task=$(shoal svc ps -q shop_db)
update --label-add shoal.volume.shop_data.backup.keep-last=3 shop_db
soon is 3 volume '{{.Policy.Backup.KeepLast}}'
declared volume
is "$task" shoal svc ps -q shop_db
refused keep-daily update --label-add shoal.volume.shop_data.backup.keep=3 shop_db

shoal volume create by-hand
refused 'only a local volume' shoal volume move by-hand worker1
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
refused 'only `shop_data@worker1`' shoal volume move shop_data@manager1 worker1
refused 'the cluster has no volume' shoal volume reset "$(volume '{{.ID}}' | cut -c-4)"
refused --to shoal volume backup shop_wal
refused --from shoal volume restore nothing
refused '--copies 1' shoal volume update --copy-every 5s shop_data
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
refused 'the cluster has it on `worker1`' shoal volume rm shop_data
refused 'no operation' shoal volume cancel shop_data

# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
refused 'volume `shop_data` of shop_db.1' shoal node drain worker1
is active shoal node inspect -f '{{.Spec.Availability}}' worker1
has 'were stopped for' shoal node drain --move-volumes worker1
is drain shoal node inspect -f '{{.Spec.Availability}}' worker1
soon is 'kept kept' shoal svc exec shop_db cat /data/file /wal/file
is 'shop_data manager1 shop_db.1 shop_wal manager1 shop_db.1' \
    shoal volume ls --cluster --format '{{.Name}} {{.Node}} {{.UsedBy}}'
refused 'is not drained' shoal node drain --move-volumes manager1
# Docker's route refuses no drain, and its answer has the leader's warning.
has 'its tasks stop until' shoal node update --availability drain manager1
shoal node activate manager1
soon is 'kept kept' shoal svc exec shop_db cat /data/file /wal/file

# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
refused 'also writes to `shop_data`' shoal volume reset shop_wal
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
has '`shop_wal.aside-2`' shoal volume reset --force shop_wal
is 1/1 replicas shop_db

# A command that replaces data fails if the service does not come up on the new data.
create picky --restart-delay 100ms --mount source=picky,target=/data busybox sh -c 'sleep 1000'
soon shoal svc exec picky touch /data/file
shoal svc update --args "sh -c 'cat /data/file && sleep 1000'" picky
refused "can't open '/data/file'" shoal volume reset picky
shoal svc rm picky
soon has 'This has not deleted its data on manager1' shoal volume rm --cluster picky
shoal stack rm shop &>said
has 'secret shop_backup stays' cat said
no_match 'Removing secret' said
is 'shop_data shop_wal' shoal volume ls --cluster -q -f dangling=true
refused 'shoal volume backup shop_data --off' shoal volume backup shop_data
soon has 'no service uses the volume any more' eval 'shoal status || true'
shoal volume prune -af
is kept cat "$(shoal volume inspect -f '{{.Mountpoint}}' shop_wal.aside-2)/file"
