# shellcheck shell=bash
# A password as a variable: which processes get it, and that nothing else shows or keeps it.
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded in a task.
. "${0%/*}/../harness/story.sh"

# The first process shows its own environment, and an exec the one that it was given.
of_program() { shoal svc exec "$1" sh -c 'tr "\0" "\n" </proc/1/environ | sed -n "s/^PW=//p"'; }
of_exec() { shoal svc exec "$1" sh -c 'echo "[$PW]"'; }
is_hidden() {
    local container
    container=$(on worker1 containers app)
    {
        docker service inspect app
        shoal svc inspect --pretty app
        shoal svc history app
        docker inspect "$(docker service ps -q -f desired-state=running app)"
        on worker1 docker inspect "$container" "$(on worker1 docker commit "$container")"
        on worker1 docker export "$container"
        on worker1 docker events --since 1h --until "$(this_moment)"
    } >shown
    no_match -l "$1" shown
    no_match -rl -D skip "$1" "$HOSTS"/{manager1,worker1}/{data,daemon.log}
}

echo first-pw | docker secret create pw -
printf 'a\0b' | docker secret create binary -
head -c 70000 /dev/zero | tr '\0' x | docker secret create large -
refused 'NUL' shoal svc create -d --no-resolve-image --secret-env PW=binary busybox
refused 'limited to 65536 bytes' shoal svc create -d --no-resolve-image --secret-env PW=large busybox
refused 'secret not found: nope' shoal svc create -d --no-resolve-image --secret-env PW=nope busybox
refused '--env-rm PW' shoal svc create -d --no-resolve-image --secret-env PW=pw -e PW=plain busybox

shoal svc create --no-resolve-image --name app --constraint node.role==worker --stop-signal KILL --update-monitor 100ms \
    --secret-env PW=pw --health-cmd 'test ${#PW} -ge 8' --health-interval 200ms busybox sleep 600
is first-pw of_program app
is '[first-pw]' of_exec app
is '[other]' shoal svc exec -e PW=other app sh -c 'echo "[$PW]"'
shoal svc exec app test ! -e /run/secrets/PW
refused '--secret-env-rm' docker secret rm pw
is_hidden first-pw

# Docker's client writes the spec back, and that replaces no task.
task=$(docker service ps -q app)
update --label-add team=shop app
is PW=pw docker service inspect -f '{{index .Spec.Labels "shoal.secret-env"}}' app
is "$task" docker service ps -q app

host crash worker1
soon is '[first-pw]' of_exec app
killed=$(on worker1 containers app)
on worker1 docker kill "$killed"
soon is first-pw of_program app
host reboot worker1
soon is first-pw of_program app
soon is 1/1 replicas app
is_hidden first-pw

printf 'c\0d' >new
refused 'service `app`' shoal secret update pw new
echo second-pw >new
shoal secret update pw new
soon is second-pw of_program app
soon is completed state app
shoal svc rollback app
is first-pw of_program app
shoal svc update --secret-env-rm PW --no-healthcheck app
is '[]' of_exec app

echo third-pw >key.txt
cat >compose.yaml <<END
services:
  web:
    image: busybox
    command: sleep 600
    stop_signal: KILL
    x-secret-env: {PW: key}
    deploy: {update_config: {monitor: 100ms}}
secrets:
  key: {file: ./key.txt}
END
deploy() { shoal stack deploy --variables local --resolve-image never -c compose.yaml shop; }
deploy
is third-pw of_program shop_web
task=$(docker service ps -q shop_web)
deploy
is "$task" docker service ps -q shop_web
echo fourth-pw >key.txt
deploy
is fourth-pw of_program shop_web
