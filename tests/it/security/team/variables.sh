# shellcheck shell=bash
# One project on the owner's laptop, in a colleague's clone and in a CI job.
# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
. "${0%/*}/lib.sh"

in_project owner
cat >compose.yaml <<'END'
name: shop
services:
  web:
    image: busybox:${TAG:-latest}
    command: sh -c 'exec sleep 600' ${PASSWORD}
    stop_signal: SIGKILL
    env_file: [web.env, public.env]
    environment: ["URL=pg://shop:${PASSWORD}@db", "${PAIR:-PIN=0}"]
    secrets: [key, cert]
    deploy: {update_config: {monitor: 100ms}}
secrets:
  key: {content: "key=${KEY}${MORE:-};"}
  cert: {file: ./cert}
END
commit() { git add compose.yaml public.env; git -c user.name=T -c user.email=t@test commit -qm shop; }
echo COLOUR=red >public.env
git init -q; commit
printf '%s\n' PASSWORD=hush-one KEY=sealed-one UNUSED=sealed-unused >.env
echo MODE=hush-mode >web.env
echo sealed-cert >cert
seen() { within shop_web sh -c 'echo $URL $MODE $(cat /run/secrets/key /run/secrets/cert)'; }
hides() { ! got_has hush || wrong 'no value' output; }

has 'Keep a copy outside of the cluster' shoal deploy; hides
open_port
invite dan --role deployer --stack 'shop*'
invite vic --role viewer --stack shop
dan() { as dan shoal "$@"; }
docker tag busybox busybox:two
shoal stack allow 'shop*' --image busybox

# A fresh clone changes nothing, and nobody gets more than the services show.
in_project clone; git clone -q ../owner .
task=$(containers shop_web)
dan deploy
is "$task" containers shop_web
is 1 dan stack history --format '{{.Version}}'
lacks hush dan env ls
is 'KEY (secret) PASSWORD hush-one MODE hush-mode' dan env ls --show-values --format '{{.Name}} {{.Value}}'
lacks sealed as dan api /shoal/v1/stacks/shop/variables; got_has hush-one
refused 'permission denied' as vic shoal env ls
refused 'permission denied' as vic shoal env set A=1
refused 'only secrets use the variable KEY' dan deploy -c compose.yaml -c - <<<'services: {web: {environment: [KEY]}}'
refused 'web.env' dan deploy -p shop-preview --expires 1h

# Old files, and a job that lacks a value.
printf '%s\n' PASSWORD=hush-old KEY=sealed-old >.env; echo old >cert
refused '.env differs from what the cluster has for stack shop: PASSWORD, secret shop_key' dan deploy
got_has 'cert differs'; hides
has 'Env.URL: (hidden) → pg://shop:${PASSWORD}@db' dan deploy --plan; hides
has 'hush-one@db → pg://shop:hush-old' dan deploy --plan --show-values
BARE=hush-bare has 'Env.${BARE}' dan deploy --plan -c compose.yaml -c - <<<'services: {web: {environment: ["${BARE}"]}}'; hides
dan deploy --variables stored
rm .env cert
PASSWORD='' refused 'PASSWORD had a value' dan deploy; hides
is "$task" containers shop_web

# New values come with the next deployment. A file in git needs no question.
has 'next `shoal deploy`' dan env set PASSWORD=hush-two MORE=,sealed-more TAG=two
echo sealed-two | dan env set KEY
lacks sealed dan env ls --show-values; got_has 'takes effect'
echo COLOUR=blue >public.env; commit
PAIR=PIN=hush has 'Variables that change: COLOUR, PASSWORD' dan deploy; hides
is 'pg://shop:hush-two@db hush-mode key=sealed-two,sealed-more;sealed-cert' seen
has 'new value of COLOUR, PASSWORD' dan stack diff; hides
has Args dan svc diff web; hides

# The image and what git has go back, and the password does not.
has 'keep their current values of `PASSWORD`' dan rollback; hides
is 'pg://shop:hush-two@db hush-mode key=sealed-two,sealed-more;sealed-cert' seen
has busybox:latest shoal svc inspect -f '{{json .Spec}}' shop_web; got_has COLOUR=red
lacks hush-one shoal svc inspect -f '{{json .Spec}}' shop_web

# A deployer's value gets neither an admin's rights nor the private files of an admin's directory.
echo 'services: {web: {volumes: ["${CONF:-./public.env}:/conf:ro"]}}' >bind.yaml
echo KEY=other >.env.production
dan env set CONF=/usr/share
refused 'a deployer may have set `CONF`' shoal deploy -c compose.yaml -c bind.yaml
got_has 'may not read'
for path in ./.env.production ./.git/config .; do
    dan env set CONF=$path
    refused "CONF must not determine what is read" shoal deploy -c compose.yaml -c bind.yaml
done
dan env set CONF=./compose.yaml
has 'path ./compose.yaml' shoal deploy --plan -c compose.yaml -c bind.yaml
cp compose.yaml private.yaml
dan env set COMPOSE_FILE=private.yaml
refused 'names a file that git does not track' shoal deploy
dan env rm COMPOSE_FILE
ln -s ../owner link
for path in .env.production link/.env; do
    dan env set CONF=$path
    refused "CONF must not determine what is read" shoal deploy -c compose.yaml -c - <<<'services: {web: {env_file: "${CONF}"}}'
done

# The owner's files replace what is stored, and the environment wins without being stored.
cd ../owner
PASSWORD=hush-once shoal deploy --variables local
has 'hush-once@db' seen
has hush-two shoal env ls --show-values
shoal env rm PASSWORD
cd ../clone
refused 'PASSWORD had a value and now has none' dan deploy
shoal stack rm shop
is '' shoal env ls --format '{{.Name}}'

# An admin's version that takes a deployer's value has that deployer's rights.
in_project tools
cat >compose.yaml <<'END'
name: shoptools
services:
  web: {image: "${IMAGE:-busybox}", environment: [MODE], deploy: {replicas: 0}}
END
with() { shoal deploy -c compose.yaml -c - "${@:2}" <<<"services: {web: {$1}}"; }
dan env set MODE=hush-one HOST=bank.test PORT=8099
shoal deploy
refused 'may have set `MODE`' with 'cap_add: [SYS_ADMIN]' --variables stored; hides
MODE=own refused 'may have set `HOST`,' with 'x-routes: ["${HOST}:80"]'
MODE=own refused 'may have set `PORT`,' with 'ports: ["${PORT}:80"]'
with 'ports: ["8099:80"]' --plan
refused 'may have set' with 'environment: [PORT], ports: ["${PORT}:80"]'
dan env set IMAGE="busybox@sha256:$(printf %064d 1)"
refused 'no exception for image' shoal deploy --resolve-image never
dan env set IMAGE=bank
refused 'no exception for image `bank`' with 'build: {dockerfile_inline: FROM busybox}'
lacks bank docker image ls
dan env set IMAGE=busybox BACKUP=off
echo 'volumes: {data: {x-backup: "${BACKUP}"}}' >backup.yaml
refused '`BACKUP` would change its backup settings' with 'volumes: ["data:/data"]' -c backup.yaml
dan env rm IMAGE HOST PORT BACKUP
refused 'only an admin' dan env accept
refused 'MODE=hush-one' shoal env accept <<<n
is deployer shoal env ls --format '{{.SetBy}}'
shoal env accept <<<y
# No value blanks out a word of what an admin reviews, and one that is unused hides nothing.
dan env set SPARE=Variables MODE=hush-one
MODE=/usr/share has 'mounts /usr/share of its node' with 'volumes: ["/usr/share:/s:ro"]' --plan
got_has 'Variables that change'
# To remove an admin's value is to choose the default.
shoal env set GUARD=on
dan env rm SPARE GUARD
guarded='cap_add: [SYS_ADMIN], command: "serve ${GUARD:-off}"'
refused "removed an admin's value of \`GUARD\`, so" with "$guarded"
refused 'has no variable' dan env rm GUARD
GUARD=on with "$guarded" --plan
shoal env rm -p shoptools --file .env GUARD
with 'cap_add: [SYS_ADMIN]'

# Nor does a rollback carry such a value into a version with more rights.
shoal deploy
soon dan env set MODE=hush-two
dan deploy
refused 'may have set `MODE`' shoal rollback --to 2

# The client has read the variables when it opens the pipe. Only an admin's change then holds it up.
overtaken_by() {
    rm -f late.env; mkfifo late.env
    { "$@" env set OTHER="$1" >&2; } >late.env &
    with 'env_file: late.env' --variables local
}
echo MODE=hush-three >.env
refused 'were changed while' overtaken_by shoal
overtaken_by dan
is 'MODE admin OTHER deployer' shoal env ls --format '{{.Name}} {{.SetBy}}'

# A deployer's value stays one inside a line of the admin's file, and as the new data of a secret.
echo 'MODE=with-${OTHER}' >.env
echo 'secrets: {script: {environment: SCRIPT}}' >>compose.yaml
SCRIPT=good with 'secrets: [script]' --variables local
rm .env
dan env set SCRIPT=evil
refused 'may have set `MODE`, `SCRIPT`' with 'secrets: [script], cap_add: [SYS_ADMIN]'

# A bad release is rolled back automatically, but not to a password that the database no longer has.
in_project bank
cat >compose.yaml <<'END'
x-app: &app {image: busybox, stop_signal: SIGKILL, environment: [DB_PASSWORD]}
services:
  db: {<<: *app, command: sleep 600, volumes: ["data:/data"], deploy: {update_config: {monitor: 100ms}}}
  web:
    <<: *app
    command: sh -c 'echo using $$DB_PASSWORD; ${CHECK:-true} && touch /up && exec sleep 600'
    restart: always
    healthcheck: {test: test -e /up, interval: 200ms, start_period: 60s, start_interval: 200ms}
    depends_on: [db]
    deploy: {update_config: {monitor: 100ms, failure_action: rollback}, rollback_config: {monitor: 100ms}}
volumes: {data: {}}
END
shoal env set DB_PASSWORD=hush-one
shoal deploy
shoal env set DB_PASSWORD=hush-two
CHECK=false refused 'gets a new value of `DB_PASSWORD`' shoal deploy; hides
got_has 'DB_PASSWORD stay stored'
has 'takes effect' shoal env ls
soon is hush-two within bank_web sh -c 'echo $DB_PASSWORD'
