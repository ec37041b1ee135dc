# shellcheck shell=bash
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
# A shop on one small server, which has too little free memory for a second task of its web server.
. "${0%/*}/../harness/story.sh"

host small manager1
soon is Ready docker node ls --format '{{.Status}}'
in_project shop
cat >compose.yaml <<'END'
services:
  db:
    image: busybox
    command: sh -c 'dd if=/dev/zero of=/ram/held bs=1M count=260 && exec sleep 1000'
    tmpfs: [/ram]
    volumes: ["data:/data"]
    stop_signal: SIGKILL
    restart: always
  web:
    image: busybox
    command: sh -c 'dd if=/dev/zero of=/ram/held bs=1M count=220 && exec httpd -f'
    environment: {V: "${V}"}
    tmpfs: [/ram]
    stop_signal: SIGKILL
    restart: always
    x-routes: ["shop.test:80,tls=off"]
volumes: {data: {}}
END
export V=1
shoal deploy
database=$(containers shop_db)

# The plan, the release and the explanation agree, and the database does not notice.
V=2
soon has 'so the old task stops first' shoal deploy --plan
has 'fewest tasks serving: 0' shoal deploy --plan
shoal deploy >said 2>&1
is 1 grep -c 'too little free memory for a new task of `shop_web` (about 22. MiB)' said
has 'so the old task stops first' shoal svc explain shop_web
is "$database" containers shop_db
lacks 'too little' shoal deploy

# Neither a reboot nor an earlier crash is news to the next deployment.
host reboot manager1
soon is 1 lines containers shop_db
docker kill "$(containers shop_db)"
soon has 'it runs again' shoal svc explain shop_db
lacks failed shoal deploy

for loss in 'it is the only node' 'site shop.test goes down' 'service shop_web loses all' \
  'volume shop_data IS LOST' 'built images) IS LOST'; do
  has "$loss" shoal node what-if manager1
done
has 'site shop.test will be UNAVAILABLE' shoal machine reboot --plan manager1

# The autoscaler adds no replica for which there is no free memory.
shoal svc update --autoscale 1-3 --autoscale-cpu 1% --autoscale-warm-up 1s shop_web
docker exec -d "$(containers shop_web)" sh -c 'while :; do seq 50000; sleep 0.1; done >/dev/null'
soon has 'no node has enough free memory' shoal svc explain shop_web
is 1 lines containers shop_web
