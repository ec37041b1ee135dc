# shellcheck shell=bash
# A deployer of `shop` wants root, and the data and the traffic of `bank`. It tries with both clients.
# shellcheck disable=SC2016 # The backticks are those of the messages.
. "${0%/*}/lib.sh"

cat >compose.yaml <<'END'
version: "3.8"
services:
  web:
    image: busybox
    command: httpd -f -h /data
    stop_signal: SIGKILL
    cap_drop: [ALL]
    cap_add: [NET_BIND_SERVICE]
    healthcheck: {test: [CMD, "true"], interval: 200ms}
    secrets: [key]
    volumes: ["data:/data"]
    deploy:
      update_config: {monitor: 100ms}
volumes: {data: {}}
secrets:
  key: {file: ./key}
END
cat >more.yaml <<END
services:
  web: {x-routes: ["shop.test:80"], ports: ["8080:80"]}
volumes:
  data:
    x-backup: {to: $PWD/backups, secret: key, schedule: "@yearly"}
END
echo RESTIC_PASSWORD=words >key
mkdir photos
echo cat >photos/pet
ln -s / photos/root
shoal stack deploy -d -c compose.yaml bank
open_port
invite dan --role deployer --stack shop --hostname shop.test --port 8080
shoal stack allow 'shop*' --image busybox
dan() { as dan shoal "$@"; }
dans_docker() { as dan docker "$@"; }

# An ordinary file passes, once its backups have a place.
refused "shoal stack allow shop --backup $PWD/backups" dan stack deploy -c compose.yaml -c more.yaml shop
refused 'role `admin`' dan stack allow shop --backup "$PWD/backups"
shoal stack allow shop --backup "$PWD/backups"
dan stack deploy -c compose.yaml -c more.yaml shop
has "$PWD/backups" dan stack allowances shop
version() { docker service inspect -f '{{json .Spec}}' shop_web; }
before=$(version)

# `in_file REASON KEYS_OF_THE_SERVICE [MORE_YAML]`: neither client deploys that.
in_file() {
    printf 'version: "3.8"\nservices:\n  evil: {image: busybox, %s}\n%s\n' "$2" "${3-}" >evil.yaml
    refused "$1" dan stack deploy -d -c evil.yaml shop
    refused "$1" dans_docker stack deploy --resolve-image never -c evil.yaml shop
}
in_file '--bind /' 'volumes: ["/:/host"]'
in_file 'driver options' 'volumes: ["root:/host"]' 'volumes: {root: {driver_opts: {type: none, o: bind, device: /}}}'
in_file 'volume `bank_data` does not begin with' 'volumes: ["loot:/loot"]' 'volumes: {loot: {name: bank_data}}'
in_file 'choose a subnet' 'networks: [office]' 'networks: {office: {ipam: {config: [{subnet: 10.60.0.0/24}]}}}'
in_file 'without dots' 'networks: {fresh: {aliases: [api.example.org]}}' 'networks: {fresh: {}}'
in_file 'CapabilityAdd' 'cap_add: [SYS_ADMIN]'
in_file 'Shoal.Privileged' 'deploy: {labels: {shoal.privileged: "true"}}'
in_file '--hostname bank.test' 'deploy: {labels: {shoal.routes: "bank.test:80"}}'
refused 'CapabilityAdd' dan stack deploy --plan -c <(sed s/NET_BIND_SERVICE/SYS_MODULE/\;"s|\./key|$PWD/key|" compose.yaml) shop

# `by_update REASON FLAG…`: neither client gives that to the running service.
by_update() {
    refused "$1" dan service update -d --no-resolve-image "${@:2}" shop_web
    refused "$1" dans_docker service update -d --no-resolve-image "${@:2}" shop_web
}
by_update '--bind /etc:ro' --mount-add type=bind,source=/etc,target=/host,readonly
by_update 'does not begin with `shop_`' --label-add v=bank_data --mount-add 'source={{.Service.Labels.v}},target=/loot'
by_update 'must be `shop`' --container-label-add com.docker.stack.namespace=bank
by_update '--secret bank_key' --label-add shoal.secret-env=LOOT=bank_key
by_update 'Shoal.Devices' --label-add shoal.devices=/dev/kmsg
by_update 'LogDriver' --log-driver syslog --log-opt syslog-address=tcp://127.0.0.1:22
by_update '--port 22' --publish-add published=22,target=80,mode=host
by_update "Traefik's labels" --label-add traefik.enable=true

# What the clients would look up first can also be sent by its id.
by_id() {
    as dan api /services/create -H Content-Type:application/json -d '{"Name": "shop_evil", "Labels": {"com.docker.stack.namespace": "shop"},
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}, "Networks": [{"Target": "'"$1"'"}]}}'
}
has 'network `host` of a node' by_id host
has 'not found' by_id "$(docker network inspect -f '{{.Id}}' bank_default)"
refused 'role `admin`' dans_docker create -v /:/host busybox
is "$(one_line "$before")" version
is 'bank_web shop_web' sorted docker service ls --format '{{.Name}}'

# A bind of an admin locks the stack until it is allowed. A link in it leads nowhere.
shoal service update -d --no-resolve-image --mount-add "type=bind,source=$PWD/photos,target=/photos,readonly" shop_web
refused 'only admins can change or enter' dan service exec shop_web true
refused 'only admins can change or enter' dans_docker service scale -d shop_web=0
has '"Name":"shop","Reason":' as dan api /shoal/v1/locked-stacks
shoal stack allow shop --bind "$PWD/photos:ro"
soon is '[]' as dan api /shoal/v1/locked-stacks
soon is cat dan service exec shop_web cat /photos/pet
by_update 'may not read' --mount-add "type=bind,source=$PWD/photos/root,target=/host,readonly"
by_update 'may not write' --mount-add "type=bind,source=$PWD/photos,target=/host"
soon is completed state shop_web

# No rollback brings back what is no longer allowed.
dan service update --no-resolve-image --mount-rm /photos shop_web
has 'service `shop_web`' shoal stack disallow shop --bind "$PWD/photos"
soon dan service exec shop_web true
refused 'may not read' dan service rollback -d shop_web
refused 'may not read' dans_docker service rollback -d shop_web
has 'as powerful as admins' shoal stack allow agents --bind /var/run/docker.sock:ro

# A deployer's commands for backups get no rights that an admin gives later, until the admin has set them too.
back_up() { shoal volume backup shop_data "$@"; }
soon is completed state shop_web
soon dan volume backup shop_data --before 'touch /photos/loot; true' --verify 'cat /photos/pet; true'
shoal service update --no-resolve-image --mount-add "type=bind,source=$PWD/photos,target=/photos" shop_web
refused 'its `--before` command was set by a deployer' back_up
refused 'its `--before` command was set by a deployer' back_up --after true
soon refused 'its `--verify` command was set by a deployer' shoal volume verify shop_data
has 'touch /photos/loot' shoal volume inspect --cluster shop_data
test ! -e photos/loot
back_up --before 'touch /photos/meant' --after '' --verify ''
test -e photos/meant
shoal service update --no-resolve-image --mount-rm /photos shop_web

# What a deployer writes can't give commands to an admin's terminal.
soon dan service update -d --no-resolve-image --label-add $'title=\e]0;mine\a' shop_web
has 'title=\u{1b}]0;mine' script -qec "'$SHOAL' --host '$DOCKER_HOST' service inspect --pretty shop_web" /dev/null </dev/null
refused 'title\u{1b}]0;mine' script -qec "'$SHOAL' --host '$DOCKER_HOST' service ls --filter "$'"title\e]0;mine\a"' /dev/null </dev/null

# What an admin shares can be used as an external object, by both clients.
cat >shared.yaml <<'END'
version: "3.8"
services:
  report:
    image: busybox
    command: sleep 600
    stop_signal: SIGKILL
    networks: [bank_default]
    secrets: [bank_key]
    volumes: ["bank_data:/bank:ro"]
    deploy:
      update_config: {monitor: 100ms}
networks: {bank_default: {external: true}}
secrets: {bank_key: {external: true}}
volumes: {bank_data: {external: true}}
END
shoal service exec bank_web sh -c 'echo balance >/data/index.html'
shoal stack allow shop --network bank_default --secret bank_key --volume bank_data
dans_docker stack deploy --resolve-image never -c shared.yaml shop
dan stack deploy -c shared.yaml shop
is 'balance balance RESTIC_PASSWORD=words' dan service exec shop_report sh -c 'wget -qO- bank_web; cat /bank/index.html /run/secrets/bank_key'

# A job that has not run yet gets no volume of a later stack whose name begins with `shop_`.
with_volume() { printf 'services:\n  %s: {image: busybox, %s, volumes: ["%s:/a:ro"]}\nvolumes: {%s: {}}\n' "$1" "$2" "$3" "$3" >"$1.yaml"; }
with_volume spy 'x-schedule: "@yearly"' eu_data
with_volume db 'deploy: {replicas: 0}' data
dan stack deploy -d -c spy.yaml shop
refused 'service `shop_spy` of stack `shop` can mount it' shoal stack deploy -d -c db.yaml shop_eu
shoal stack allow shop --volume shop_eu_data
shoal stack deploy -d -c db.yaml shop_eu

# The name of a volume is checked with the values of its placeholders.
by_update 'not a valid volume name' --label-add v=/../bank_data --mount-add 'source=shop_q{{.Service.Labels.v}},target=/loot'
dan service update --no-resolve-image --mount-add 'source={{.Service.Name}},target=/own' shop_web
has shop_web dan volume ls

# A command stays a deployer's if an admin changes another setting before the volume exists.
invite bea --role deployer --stack blog
shoal stack allow blog --image busybox --backup "$PWD/blog"
cat >planted.yaml <<END
services:
  web: {deploy: {replicas: 0}}
volumes:
  data:
    x-backup: {to: $PWD/blog, secret: key, schedule: "@yearly", before: touch /photos/loot; true}
END
as bea shoal stack deploy -c compose.yaml -c planted.yaml blog
shoal service update --no-resolve-image --env-add MODE=live --replicas 1 blog_web
soon has 'touch /photos/loot' shoal volume inspect --cluster blog_data
soon shoal volume backup blog_data
echo "services: {web: {volumes: ['$PWD/photos:/photos']}}" >photos.yaml
shoal stack deploy -c compose.yaml -c photos.yaml blog
refused 'its `--before` command was set by a deployer' shoal volume backup blog_data
test ! -e photos/loot
