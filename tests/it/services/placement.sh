# shellcheck shell=bash
# Near and apart, rebalancing, and the plans of nodes. The arguments name the parts to run.
. "${0%/*}/../harness/story.sh"
where() { sorted docker service ps -f desired-state=running --format '{{.Node}}' "$1"; }
tasks() { sorted docker service ps -qf desired-state=running "$1"; }

# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
commands() {
  cat >shop.yaml <<EOF
services:
  db: {image: busybox, command: sleep 1000, stop_signal: SIGKILL, volumes: ["data:/data"]}
  web:
    image: busybox
    command: sleep 1000
    stop_signal: SIGKILL
    deploy: {replicas: 2, update_config: {monitor: 100ms}}
    x-near: [db]
    x-rebalance-after: 100ms
volumes: {data: }
EOF
  shoal node drain worker1
  shoal stack deploy -c shop.yaml shop
  shoal node activate worker1
  has '`--near shop_db`: met by all' shoal svc explain shop_web
  has 'No task needs to move' shoal svc rebalance
  refused 'its tasks have volumes' shoal svc rebalance shop_db

  has 'QUORUM IS LOST' shoal node what-if manager1
  has 'volume shop_data IS LOST' shoal node what-if self
  refused 'does not fit' shoal node drain --plan manager1
  has 'shop_db.1   manager1 → worker1' shoal node drain --plan --move-volumes manager1
  is active shoal node inspect -f '{{.Spec.Availability}}' manager1

  # Docker's client keeps the settings as labels, and changing one replaces no task.
  before=$(tasks shop_web)
  is shop_db docker service inspect -f '{{index .Spec.Labels "shoal.near"}}' shop_web
  update --label-rm shoal.near shop_web
  has 'manager1 → worker1' shoal svc rebalance --plan
  is "$(one_line "$before")" tasks shop_web
  has 'shop_web: moved 1 task' shoal svc rebalance shop_web
  is 'manager1 worker1' where shop_web

  has '+ Apart: shop_db' shoal svc update --plan --apart-add shop_db shop_web
  has 'manager1 → worker1' shoal svc update --plan --apart-add shop_db shop_web
  shoal svc update -d --apart-add shop_db --rebalance auto shop_web
  soon is 'worker1 worker1' where shop_web
  has '`--apart shop_db` of `shop_web`' shoal svc explain shop_db
  has 'service shop_web loses all replicas, and STAYS DOWN' shoal node what-if worker1
  has 'there is no service `shop_bd` yet' shoal svc update -d --apart-add shop_bd shop_web
  refused 'matches nothing' shoal svc update --apart-rm other shop_web
  shoal svc update -d --apart-rm shop_db shop_web
  soon is 'manager1 worker1' where shop_web
  has '- RebalanceAfter' shoal svc update --plan --rebalance-after off shop_web
}

# The leader gives up a request whose only target keeps changing. That must not look like a level cluster.
restless() {
  shoal node drain worker1
  shoal svc create --name web --replicas 2 --rebalance-after 3s --stop-signal SIGKILL busybox sleep 1000
  shoal node activate worker1
  n=0
  while [ ! -e enough ] && kill -0 $$; do n=$((n + 1)); docker node update --label-add n=$n worker1; sleep 0.2; done >/dev/null 8>&- 9<&- &
  changer=$!
  # shellcheck disable=SC2016 # The backticks in single quotes are plain text.
  refused 'the rebalance of `web` did not finish' shoal svc rebalance
  touch enough
  wait $changer
  is 'manager1 manager1' where web
}

returns() {
  shoal svc create --name web --replicas 6 --constraint node.role==worker -p 8080:8080 flow:latest /flow http 8080
  host kill worker2
  soon is 'worker1 worker1 worker1 worker1 worker1 worker1' where web
  soon is 6/6 replicas web
  host reboot worker2
  soon has Ready docker node ls -f name=worker2
  soon page manager1 8080
  while [ ! -e enough ] && kill -0 $$; do page manager1 8080 >/dev/null && echo good || echo bad; done >answers 8>&- 9<&- &
  client=$!
  has 'web: moved 3 tasks' shoal svc rebalance
  touch enough
  wait $client
  echo "$(grep -c good answers) requests succeeded" >&2
  no_match bad answers
  [ "$(grep -c good answers)" -gt 100 ]
  is 'worker1 worker1 worker1 worker2 worker2 worker2' where web
  before=$(tasks web)
  has 'No task needs to move' shoal svc rebalance
  is "$(one_line "$before")" tasks web
}

for part; do $part; done
