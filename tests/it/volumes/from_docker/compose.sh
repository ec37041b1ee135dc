# shellcheck shell=bash
# A project of Compose runs on worker1. Its move fails once, is killed at each step, and then works.
. "${0%/*}/../../harness/story.sh"
. "${0%/*}/../../harness/dockerd.sh"

theirs() { real worker1 docker "$@"; }
their_db() { theirs inspect -f '{{.State.Running}} {{.HostConfig.RestartPolicy.Name}}' shop-db-1; }
ours() { shoal svc exec shop_db "$@"; }
flagged() { shoal status --format '{{range .Conditions}}{{.Kind}} {{.Reason}} {{.Command}} {{end}}' || true; }
kill_at() { timeout 90 python3 "${0%/*}/kill_at.py" "$@" 8>&- 9<&-; }
# Begins a move, and returns while Docker's database is ending.
begin_move() {
    theirs exec shop-db-1 touch /hold
    "$SHOAL" --host "$DOCKER_HOST" deploy --from-docker >"$LAPTOP/log" 2>&1 8>&- 9<&- &
    (soon theirs exec shop-db-1 test -e /ending) || fail "$(cat "$LAPTOP/log")"
}
# The container may end before the command in it has answered.
let_end() { theirs exec shop-db-1 rm /hold || true; }

server=$PWD/shop
start_dockerd worker1
theirs tag busybox only-in-docker
for node in manager1 worker1; do inside $node sh -ec "mount -t tmpfs none /srv; mkdir /srv/media; echo $node >/srv/media/node"; done
in_project shop
cp "${0%/*}/rows.sh" .
cat >compose.yaml <<'END'
services:
  db:
    image: only-in-docker
    command: sh /rows.sh
    restart: always
    working_dir: /$ENGINE
    env_file: db.env
    secrets: [password]
    networks: [edge]
    volumes: [data:/data, ./uploads:/uploads, ./rows.sh:/rows.sh, ./pages:/pages]
  web:
    image: only-in-docker
    command: sleep 1000
    depends_on: [db]
    volumes: [/srv/media:/media]
networks: {edge: {external: true}}
volumes: {data: {}}
secrets: {password: {file: password.txt}}
x-paths: {./pages: files}
END
mkdir pages
echo old | tee pages/index >password.txt
printf '%s\n' KEY=hush SAME=1 SERVERS=1 >db.env
cp -r . "$server"
theirs network create edge
ENGINE=docker real worker1 compose --project-directory "$server" up -d
export ENGINE=shoal
theirs exec shop-db-1 sh -c 'echo picture >/uploads/one'

# Neither a plain deployment, nor a plan, nor a file that the leader refuses stops anything.
refused 'a Docker container is using its data' shoal deploy
got_has shop_data; got_has shop_dir-uploads
refused edge shoal deploy --from-docker
shoal network create -d overlay edge
has "worker1: copy $server/uploads" shoal deploy --from-docker --plan
sed 's|only-in-docker|127.0.0.1:1/nowhere|' compose.yaml >wrong.yaml
refused 'Docker runs no image' shoal deploy --from-docker -c wrong.yaml

# Nor do files, secrets and variables that are not the server's, whatever their sizes.
echo new | tee pages/index >password.txt
printf '%s\n' KEY=hash SAME=1 >db.env
theirs exec shop-db-1 touch /pages/upload
refused "in \`index\`, \`upload\`." shoal deploy --from-docker
got_has "in \`/run/secrets/password\`, variable \`KEY\`, variable \`SERVERS\`."
cp -r "$server"/{pages,password.txt,db.env} .
lacks last theirs logs shop-db-1

# The database outlasts Docker's time limit, and only `web`, which ignores its signal, is killed.
# The deployment is refused after the data was copied.
begin_move
soon has 'the migration waits' grep -A9 'Stopping shop_db' "$LAPTOP/log"
is 'true no' their_db
shoal network rm edge
let_end
if wait $!; then fail 'the move has worked without its network'; fi
has 'Docker runs shop again' cat "$LAPTOP/log"
got_has 'shop_web has ended with code 137'
no_match 'shop_db has ended' "$LAPTOP/log"
is 'true always' their_db
is '' shoal volume ls --cluster -q
shoal network create -d overlay edge

# A file is written while the database ends.
begin_move
theirs exec shop-db-1 sh -c 'echo end >/pages/index'
let_end
if wait $!; then fail 'the move has left a written file behind'; fi
has "pages\`, in \`index\`." cat "$LAPTOP/log"
is 'true always' their_db
cp -r "$server/pages" .

for step in /shop/image '"save"' '"stop"'; do kill_at "$step" deploy --from-docker; done
begin_move
kill -KILL $!
let_end
soon has move_unfinished flagged
got_has 'shoal stack rm --back-to-docker shop'; got_has 'shoal deploy --from-docker --project-name shop'
for step in /assign-path /adopt '"hand_over"' '"Plan":false'; do kill_at "$step" deploy --from-docker; done
shoal deploy --from-docker
is 'false no' their_db
soon lacks move_unfinished flagged
soon has shoal ours cat /data/rows
stored=$(one_line "$(theirs logs shop-db-1)")
is "$stored" ours grep -v shoal /data/rows
is "$stored" cat "$HOSTS/worker1/docker/volumes/shop_data/_data/rows"
is picture ours cat /uploads/one
is worker1 shoal svc exec shop_web cat /media/node

# From now on no repetition replaces the data, even without the stack.
ours touch /data/newer
has 'was already migrated' shoal deploy --from-docker
shoal stack rm shop
has 'keeps the data that it has in Shoal' shoal deploy --from-docker
got_has 'stack rm --back-to-docker shop'
theirs rm shop-web-1
refused 'was removed in Docker' shoal stack rm --back-to-docker shop
ours test -e /data/newer

# Docker writes after the way back, and its containers go. Shoal's volume is then out of date.
ENGINE=docker real worker1 compose --project-directory "$server" create web
shoal stack rm --back-to-docker shop
theirs exec shop-db-1 touch /uploads/two
theirs rm -f shop-db-1 shop-web-1
soon refused "Docker has used $server/uploads since the migration" shoal deploy
refused 'shop_data/_data since the migration' shoal deploy --plan
shoal volume adopt shop_dir-uploads --force --node worker1 --from "$server/uploads"
shoal volume adopt shop_data --force --node worker1 --from "$HOSTS/worker1/docker/volumes/shop_data/_data"
shoal deploy --plan

# Without a container, the name is enough for the question. The user's word then gives an empty volume.
in_project other
echo '{services: {db: {image: busybox, command: sleep 1000, volumes: ["a:/a", "b:/b"], deploy: {placement: {constraints: [node.role==manager]}}}},
    volumes: {a: {}, b: {}}}' >compose.yaml
theirs run --rm --network none -v other_a:/a busybox touch /a/file
on worker1 shoal run --rm -v other_b:/b busybox touch /b/file
refused 'shoal volume adopt other_a --node worker1 --from' shoal deploy
got_has 'shoal volume adopt other_b --node worker1`'
theirs run -d --network none --stop-signal KILL -v other_a:/a busybox sleep 1000
refused 'a Docker container is writing its data' shoal deploy
shoal deploy --ignore-existing-data
is '/a: /b:' shoal svc exec other_db ls /a /b
