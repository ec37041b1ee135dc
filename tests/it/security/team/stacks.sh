# shellcheck shell=bash
# Two stacks whose backups share one repository. `dan` deploys only `shop`.
. "${0%/*}/lib.sh"

cat >compose.yaml <<END
services:
  db:
    image: busybox
    command: sh -c 'test -e /data/row || echo \$\$NAME >/data/row; exec sleep 600'
    environment: {NAME: "{{.Service.Name}}"}
    stop_signal: SIGKILL
    volumes: ["data:/data"]
    deploy: {update_config: {monitor: 100ms}}
volumes:
  data:
    x-backup: {to: $PWD/backups, secret: restic, schedule: "@yearly"}
secrets:
  restic: {external: true}
END
echo RESTIC_PASSWORD=words | shoal secret create restic -
for stack in bank shop; do shoal stack deploy -c compose.yaml $stack; done
shoal svc update -d --publish-add 8081:80 bank_db
open_port
invite dan --role deployer --stack shop --port 8080-8089
dan() { as dan shoal "$@"; }
row() { dan svc exec shop_db cat /data/row; }

# Its own data, from the repository that an admin has chosen.
soon shoal volume backup bank_data
dan volume backup shop_data
dan svc exec shop_db sh -c 'echo mistake >/data/row'
dan volume restore shop_data
soon is shop_db row
dan volume restore shop_data --as shop_copy
is 'shop_copy shop_data' sorted dan volume ls -q

# Not the data of the other stack, by any name, and nothing of the machine.
lacks bank dan volume backups shop_data
theirs=$(shoal volume backups -q bank_data | tail -1)
refused 'has no snapshot' dan volume restore shop_data --snapshot "$theirs" --force
refused 'permission denied' dan volume restore bank_data --as shop_loot --from "$PWD/backups" --secret restic
for name in shop_new bank_data; do
    refused 'deploy its stack first' dan volume restore $name --from "$PWD/backups" --secret restic
    refused 'deploy its stack first' dan volume fetch $name row --from "$PWD/backups" --secret restic
done
refused 'name one of your volumes' dan volume backups --from "$PWD/backups" --secret restic
refused 'shoal volume rm --cluster' dan volume rm shop_copy
refused 'shoal volume ls' as dan docker volume ls
refused "role \`admin\`" dan volume restore shop_data --as bank_copy --node-is-off
refused "role \`admin\`" dan volume adopt shop_etc --from /etc --node manager1
is shop_db row

# An error does not name the other stack, and a label moves nothing.
refused 'another stack publishes port 8081' dan svc update --publish-add 8081:80 shop_db
create guest --replicas 0 --network shop_default busybox true
refused "in use by services \`<hidden>\`, \`shop_db\`" dan network rm shop_default
docker service rm guest
refused 'permission denied' dan svc update --label-add com.docker.stack.namespace=bank shop_db
has "still belongs to stack \`bank\`" shoal svc update -d --label-add com.docker.stack.namespace=shop bank_db
is shop_db dan svc ls --format '{{.Name}}'
refused 'not found' dan svc exec bank_db true
dan stack rm shop
is bank_db shoal svc ls --format '{{.Name}}'

# It gets its own data back with a deployment.
soon dan volume rm --cluster shop_data
shoal stack allow shop --image busybox --backup "$PWD/backups" --backup-secret restic
sed -i '/^secrets:/,$d' compose.yaml
has "Volume \`shop_data\` gets snapshot" dan stack deploy --restore --ignore-existing-data -c compose.yaml shop
is shop_db row
