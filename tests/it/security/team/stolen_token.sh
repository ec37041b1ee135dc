# shellcheck shell=bash
# What a thief can do to the backups of `shop` with the login of its deployer.
. "${0%/*}/lib.sh"

cat >compose.yaml <<END
services:
  db:
    image: busybox
    command: sleep 600
    stop_signal: SIGKILL
    volumes: ["data:/data"]
    deploy: {update_config: {monitor: 100ms}}
volumes:
  data:
    x-backup: {to: $PWD/backups, schedule: "@yearly", keep_last: 2, keep_all_for: 0, min_size: 0}
secrets:
  backup: {external: true, name: shop-backup}
END
echo RESTIC_PASSWORD=words | shoal secret create shop-backup -
echo RESTIC_PASSWORD=words | shoal secret create --label com.docker.stack.namespace=shop shop_former -
has 'secret rm shop_former' shoal stack allow shop --backup "$PWD/backups" --backup-secret shop-backup
shoal stack allow 'shop*' --image busybox
open_port
invite thief --role deployer --stack 'shop*'
thief() { as thief shoal "$@"; }
thief stack deploy -c compose.yaml shop
thief svc exec shop_db sh -c 'echo orders >/data/row'
soon shoal volume backup shop_data
good=$(volume shop_data '{{.LastBackup.Snapshot}}')

# The keys reach no task, no preview and no other server.
echo 'services: {db: {secrets: [backup]}}' >loot.yaml
refused 'holds backup keys' thief stack deploy -c compose.yaml -c loot.yaml shop
refused 'holds backup keys' thief svc update --secret-add shop_former shop_db
thief stack deploy --plan --expires 1h -c compose.yaml shop-pr
refused 'permission denied' thief stack deploy --expires 1h -c compose.yaml -c loot.yaml shop-pr
refused 'may not have backups' thief volume backup shop_data --to rest:http://127.0.0.1:9/
refused 'permission denied' thief volume backups shop_data --from rest:http://127.0.0.1:9/ --secret shop-backup
echo RESTIC_PASSWORD=known | thief secret create --label com.docker.stack.namespace=shop shop_own -
refused 'whose deployers can read it' shoal stack allow shop --backup "$PWD/backups" --backup-secret shop_own

# Neither more backups nor a shorter retention remove the good one, nor does an admin who is unaware.
thief svc exec shop_db sh -c 'echo ransom >/data/row'
thief volume backup shop_data
thief volume backup shop_data --keep-last 1
refused "role \`admin\`" thief volume backup shop_data --apply-to-earlier
sed -i 's/keep_last: 2/keep_hourly: 1/' compose.yaml
shoal stack deploy -c compose.yaml shop
soon is 1 volume shop_data '{{.Policy.Backup.KeepHourly}}'
shoal volume backup shop_data
is orders shoal volume fetch shop_data row --snapshot "$good"

shoal volume backup shop_data --apply-to-earlier
is 1 lines ls backups/snapshots

# The end of future backups is a warning, by command or by file, until it is undone or an admin agrees.
flagged() { shoal status --format '{{range .Conditions}}{{.Kind}}:{{.Severity}} {{end}}' || (($? <= 2)); }
thief volume backup shop_data --off
soon has backups_reduced:warning flagged
refused "role \`admin\`" thief volume backup shop_data --accept
thief volume backup shop_data --to "$PWD/backups" --secret shop-backup --schedule @yearly
soon lacks backups_reduced flagged
# A new volume is no way around that.
echo '{services: {db: {volumes: ["new:/new", "rare:/rare"]}}, volumes: {new: {x-backup: off},
  rare: {x-backup: {to: '"$PWD"'/backups, schedule: off}}}}' >new.yaml
thief stack deploy -c compose.yaml -c new.yaml shop
status() { shoal status --format json || true; }
soon has "\`shop_new\` were turned off" status
soon has "\`shop_rare\` were made less frequent" status
shoal volume backup shop_new --accept
shoal volume backup shop_rare --accept
soon lacks backups_reduced flagged
sed -i 's/x-backup: .*/x-backup: off/' compose.yaml
thief stack deploy -c compose.yaml -c new.yaml shop
soon has backups_reduced:warning flagged
shoal volume backup shop_data --accept
soon lacks backups_reduced flagged
