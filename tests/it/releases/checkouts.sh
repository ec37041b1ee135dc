# shellcheck shell=bash
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
# One project on two laptops and in a CI job: its targets, short names, and one commit from everywhere.
. "${0%/*}/../security/team/lib.sh"

export GIT_CONFIG_GLOBAL=/dev/null
commit() { git add -A; git -c user.name=Ann -c user.email=ann@example.com commit -qm "$1"; }
# Ann is an admin, whose current context leads nowhere.
ann() { timeout 90 "$SHOAL" "$@" 8>&- 9<&-; }
unset SHOAL_HOST
ann context create live --docker "host=$DOCKER_HOST"
ann context create other --docker host=unix:///nowhere
ann context use other
open_port
new_token ci --role deployer --stack shop
shoal stack allow shop --image busybox

in_project first
git init -q -b main
mkdir conf
echo one >conf/app.conf; echo one >index.html; echo hello >motd
printf '%s\n' .env .idea '*.log' >.gitignore; echo UNUSED=1 >.env
mkdir .idea; touch .idea/workspace.xml debug.log .DS_Store
# The first stage gives other bytes each time that it runs.
cat >Dockerfile <<'END'
FROM busybox AS assets
RUN head -c 9 /dev/urandom >/assets
FROM busybox
COPY --from=assets /assets /
COPY . /www/
END
cat >compose.yaml <<'END'
name: shop
x-targets:
  production: {cluster: live, default: true}
  staging: {cluster: live, stack: trial, env_file: .env.staging}
  foreign: {cluster: "ssh://root@stranger.test", stack: foreign}
services:
  web:
    build: .
    command: sh -c 'echo serving; exec httpd -f -h /www'
    stop_signal: SIGKILL
    volumes: ["./conf:/conf:ro"]
    configs: [motd]
    x-readiness: {check: "tcp:80", interval: 200ms}
    deploy: {update_config: {monitor: 100ms}}
  migrate: {build: {context: ., target: assets}, command: "true", deploy: {mode: replicated-job}}
  db: {image: busybox, command: sleep 1000, stop_signal: SIGKILL, volumes: ["data:/data"]}
volumes: {data: {}}
configs: {motd: {file: motd}}
END
commit 'Open the shop'

# The file chooses among the user's clusters, unless a flag or a variable does.
ann deploy >../said 2>&1 || fail "$(cat ../said)"
is "Stack shop on cluster live ($DOCKER_HOST), target production, from compose.yaml" head -n 1 ../said
has 'service trial_web: create' ann deploy --plan --target staging
SHOAL_TARGET=staging has 'Stack trial on' ann deploy --plan
refused 'use --target staging' ann rollback staging
refused 'would overwrite `production`' ann deploy -c compose.yaml -c <(echo 'x-targets: {staging: {stack: shop}}')
refused 'only letters' ann deploy -c <(printf '%s\n' 'x-targets: {"a\e[2K": {}}')
refused 'is not in the project' ann deploy -c compose.yaml -c <(echo 'x-targets: {production: {env_file: ../said}}')
refused 'none of your contexts' ann deploy --target foreign
for user in ann bob; do ann context create $user --docker host=ssh://$user@stranger.test; done
refused 'the contexts ann, bob all match' ann deploy --target foreign
refused 'Stack shop on cluster other' ann --context other deploy
SHOAL_HOST=unix:///elsewhere refused 'Stack shop on unix:///elsewhere' ann deploy
refused 'add --context live' ann system prune -f

# Short names, also from a directory below.
cd conf || exit
has shop_web ann stack ps
refused 'shoal svc exec web' ann exec web true
soon has serving ann logs web
has serving ann logs
refused 'no service `wbe`' ann logs wbe
is '.gitignore Dockerfile compose.yaml conf index.html motd' ann svc exec web ls -A /www
is shop_data ann volume inspect --cluster -f '{{.Name}}' data
refused 'use `shop_db`' ann svc rm db
refused 'use `shop_data`' ann volume reset data
refused 'invalid stack name' ann stack rm .
create web --replicas 0 busybox
is web ann svc inspect -f '{{.Spec.Name}}' web
ann svc rm web

# Another path, umask, owner and role, without `.env` and without the cache.
tasks=$(sorted shoal stack ps -q shop)
shoal builder prune -af
for mask in 077 002; do
    in_project "clone$mask"
    (umask $mask; git clone -q ../first .)
    [ $mask = 002 ] || chown -R 1234 .
    lacks 'a new build' ann deploy --plan
    has 'Nothing has changed' ann deploy
    has 'Nothing has changed' as ci shoal deploy
done
is "$(one_line "$tasks")" sorted shoal stack ps -q shop

# What the job has built stays for the admin, but gets no more rights.
echo two >index.html; commit 'Say two'
has 'Built image' as ci shoal deploy
in_project first
git pull -q ../clone002 main
has 'Nothing has changed' ann deploy
has 'a new build of shop-web' ann deploy --plan -c compose.yaml -c <(echo 'services: {web: {privileged: true}}')
refused 'builds by deployers' ann deploy -c compose.yaml -c <(echo 'services: {web: {image: stack.invalid/shop/shop-web}}')
has 'was built by a deployer' ann deploy --plan
# The job's values raise no question where nothing needs an admin. Its images count until it is gone.
as ci shoal env set MODE=fast
has 'a new build of shop-web' ann deploy --plan -c compose.yaml -c <(echo 'services: {web: {environment: [MODE]}}')
shoal token rm ci
has 'a new build of shop-web' ann deploy --plan
has 'From version 1 to 2' ann stack diff 1 2
ann rollback
is one ann svc exec web cat /www/index.html

echo junk >>.git/info/exclude; touch junk
has 'a different image: `junk`' ann deploy --plan

# A file that can't be read sends no command to another cluster.
echo '}{' >>compose.yaml
refused 'cluster is therefore unknown' ann svc ls
ann --context live svc ls
