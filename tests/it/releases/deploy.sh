# shellcheck shell=bash
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
# `shoal deploy` finds a project, gives each release a name, and says only what changes.
. "${0%/*}/../harness/story.sh"

nsenter --net="$NETNS/manager1" python3 "$(realpath "${0%/*}")/../harness/alert_receiver.py" >server.err 2>&1 8>&- 9<&- &
receiver=$!
trap 'failed=$?; trap - ERR; set +e; [ $failed = 0 ] || cat "$said" >&2; kill $receiver; exit $failed' EXIT
top=$PWD said=$PWD/said
unset GITHUB_HEAD_REF GITHUB_REF_NAME GITHUB_SHA
export GIT_CONFIG_GLOBAL=/dev/null TOKEN=hunter2-hunter2
commit() { git add -A; git -c user.name=Ann -c user.email=ann@example.com commit -qm "$1"; }
deploy() { shoal deploy "$@" >"$said" 2>&1; }
newest() { shoal stack history --format "$1" myshop | tail -n 1; }
shoal alert add "http://127.0.0.1:9000/chat" --type slack --wait 0s

mkdir -p 'My.Shop/docs'; cd My.Shop
git init -q -b main
echo one >index.html
cat >Dockerfile <<'END'
FROM busybox
COPY index.html /www/
RUN --mount=type=secret,id=token echo "built $(cat /www/index.html) with $(cat /run/secrets/token)"
RUN grep -v broken /www/index.html || { seq 100; exit 7; }
END
cat >compose.yaml <<'END'
x-app: &app {stop_signal: SIGKILL, build: {context: ., secrets: [token]}}
x-idle: &idle {stop_signal: SIGKILL, image: busybox, command: sleep 1000}
services:
  web: {<<: *app, command: httpd -f -h /www, x-routes: ["shop.test:80,tls=off"]}
  bills: {<<: *app, command: "false", x-schedule: {cron: "@yearly", overlap: queue}}
  db: *idle
  cache: *idle
  mail: *idle
secrets: {token: {environment: TOKEN}}
END
echo 'services: {search: {image: busybox, command: sleep 1000, stop_signal: SIGKILL}}' >compose.override.yaml
commit 'Open the shop'
first=$(git rev-parse --short=7 HEAD)

# The files are found from a directory below them, and the two equal images are one build.
(cd docs; deploy)
is 1 grep -c '^Built' "$said"
is 'http://shop.test' tail -n 1 "$said"
is 'myshop 6' shoal stack ls --format '{{.Name}} {{.Services}}'
is "1 $first main Open the shop" newest '{{.Version}} {{.Commit}} {{.Branch}} {{.Message}}'
is '' shoal svc ps -q myshop_bills
has 'built one with [secret]' shoal stack build-log myshop
lacks hunter2 shoal stack build-log myshop

# Nothing has changed: the version stays, with the log of its first build.
deploy
has 'Nothing has changed' cat "$said"
no_match Updated "$said"
is 1 newest '{{.Version}}'
has 'built one' shoal stack build-log myshop

# Without the cache, as after the loss of the machine that has built it, the running image gives its steps.
shoal builder prune -af
deploy --build
has 'Nothing has changed' cat "$said"

# A change of the code alone.
echo two >index.html
has 'a new build of myshop-web' shoal deploy --plan
lacks 'myshop_web: no change' shoal deploy --plan
deploy -m $'Say two\e[2J\nand more'
# A busy machine may add the reasons for a slow start.
test "$(grep -cv -e '^service `' -e '^the update ' -e '^so far ' -e '^without progress' -e '^myshop_web\.' -e '^  to fix' "$said")" -le 10
no_match -e myshop_db -e $'\e' "$said"
is "2 $first-dirty new code in bills, web" newest '{{.Version}} {{.Commit}} {{.Note}}'
has 'From version 1 to 2: new code in bills, web' shoal stack diff myshop
has "--- myshop version 1 ($first on main, \"Open the shop\")" shoal stack diff myshop
soon has ': Say two' shoal events --stack myshop --since 1h --until 0s
has 'built one' shoal stack build-log myshop 1

# The same code, committed and checked out as CI does it.
commit 'Say two'; git checkout -q --detach
GITHUB_REF_NAME=live deploy
is "2 $(git rev-parse --short=7 HEAD) live" newest '{{.Version}} {{.Commit}} {{.Branch}}'

# A build that fails shows all of its log, and makes no version.
echo broken >index.html
refused 'built broken with [secret]' shoal deploy
refused 'non-zero code: 7' shoal deploy
is 2 newest '{{.Version}}'

has "to version 1 ($first on main, \"Open the shop\")" shoal stack rollback myshop
is "3 $first rollback to 1" newest '{{.Version}} {{.Commit}} {{.Note}}'
has 'built one' shoal stack build-log myshop

# An alert about a service names the release.
refused '' shoal svc run-now myshop_bills
soon grep -q "latest release: version 2 .*rolled back to version 1 ($first on main" "$top/chat.log"

# A site that was closed by hand stays closed, and the last lines say so.
git checkout -q index.html
shoal svc scale -d myshop_web=0
deploy
has 'myshop_web is scaled to 0' cat "$said"
is 'http://shop.test (answers 503)' tail -n 1 "$said"

# Other files and another name, by `.env`.
in_project other
printf 'COMPOSE_FILE=site.yml\nCOMPOSE_PROJECT_NAME=blog\n' >.env
echo 'name: ignored
services: {app: {image: busybox, volumes: ["./data:/data", "./media:/media", "./.env:/env"], x-cron: "@daily"}}' >site.yml
mkdir media
deploy --plan
has 'path ./media: data directory, stored in volume blog_dir-media' cat "$said"
has 'path ./.env: files of the release' cat "$said"
has '`x-cron`: it has no effect' cat "$said"
has 'service news_app: create' shoal deploy --plan -p news

# Secrets and env files that a build could copy, and settings that are nearly right.
mkdir "$top/leaky"; cd "$top/leaky"
printf 'FROM busybox\nCOPY password.txt /\n' >Dockerfile; echo word >password.txt; echo A=1 >app.env
echo 'secrets: {password: {file: ./password.txt}}
services: {app: {build: ., env_file: app.env, secrets: [password], x-stopped-page: closed, deploy: {labels: {shoal.drain_timeout: 9s}}}}' >compose.yaml
deploy --plan
has "add the line \`password.txt\` to .dockerignore" cat "$said"
has 'The build context excludes `app.env`' cat "$said"
has 'did you mean `shoal.drain-timeout`?' cat "$said"
has 'write `stopped-page=CONFIG`' cat "$said"
cp app.env app.env.bak
deploy --plan
has 'The build context excludes `app.env`, `app.env.bak`' cat "$said"
rm app.env.bak
printf '*.txt\napp.env\n' >.dockerignore
deploy --plan
no_match dockerignore "$said"
refused 'canary <PERCENT>' shoal deploy --promote-after 1m

# `service_healthy` needs a health check, which the image may have.
awaited() {
    echo "services: {db: {$1}, app: {image: busybox, depends_on: {db: {condition: service_healthy}}}}" >compose.yaml
    deploy --plan
}
awaited 'image: busybox'
has 'service `leaky_db` has no health check, so `leaky_app` waits only until its container runs' cat "$said"
awaited 'image: busybox, healthcheck: {test: "true"}'
no_match 'no health check' "$said"
printf 'FROM busybox\nHEALTHCHECK CMD true\n' | shoal build -q -t checked -
awaited 'image: checked'
no_match 'no health check' "$said"

# A crash between two batches of an update is named, and not only the delay.
shoal svc create --name worker --replicas 3 -e 'SLOT={{.Task.Slot}}' --stop-signal SIGKILL \
    --update-parallelism 2 --update-monitor 100ms --update-delay 5m busybox sleep 1000
shoal svc update -d --args 'sh -c "[ $SLOT != 1 ] && exec sleep 1000; sleep 2; exit 1"' worker
soon has 'has crashed during the update' shoal svc explain worker
