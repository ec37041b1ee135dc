# shellcheck shell=bash
# The keys of backups that an admin has deployed as the README does are out of a deployer's reach.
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
    x-backup: {to: $PWD/backups, schedule: "@yearly", keep_daily: 14}
secrets:
  backup: {content: "RESTIC_PASSWORD=\${WORDS}"}
END
echo WORDS=words >.env
shoal stack deploy -c compose.yaml shop
shoal stack allow shop --image busybox
open_port
invite thief --role deployer --stack shop
thief() { as thief shoal "$@"; }
status() { shoal status --format json || true; }
rm .env
thief stack deploy -c compose.yaml shop

echo 'services: {db: {secrets: [backup]}}' >loot.yaml
refused 'holds backup keys' thief stack deploy -c compose.yaml -c loot.yaml shop
refused 'holds backup keys' thief svc update --secret-add shop_backup shop_db
echo WORDS=other >.env
refused 'permission denied' thief stack deploy --variables local -c compose.yaml shop
rm .env
refused 'only an admin can change its variables' thief env set -p shop WORDS=evil

thief volume backup shop_data --keep-daily 1
soon has 'given a shorter retention' status
has 'differ from the file in the retention' shoal stack deploy --plan -c compose.yaml shop

# The keys stay out of reach when no backup uses them any more.
sed -i 's/x-backup: .*/x-backup: off/' compose.yaml
thief stack deploy -c compose.yaml shop
soon has 'were turned off' status
refused 'holds backup keys' thief svc update --secret-add shop_backup shop_db
shoal stack allow shop --secret shop_backup
thief svc update --secret-add shop_backup shop_db
