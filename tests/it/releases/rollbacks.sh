# shellcheck shell=bash
# Updates that are watched, steered and taken back.
. "${0%/*}/../harness/story.sh"

# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
versions() { sorted everywhere within web sh -c 'echo $V'; }

# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
has converged docker service create --no-resolve-image --name web --replicas 5 --stop-signal KILL -e V=1 \
    --update-monitor 100ms --update-delay 1h --update-parallelism 2 --update-failure-action rollback \
    --rollback-parallelism 1 --rollback-order start-first --rollback-monitor 100ms \
    -l 'shoal.readiness=cmd:sh -c "test $V != bad"' -l shoal.readiness.timeout=20s busybox sleep 600
is '1 start-first' docker service inspect -f '{{with .Spec.RollbackConfig}}{{.Parallelism}} {{.Order}}{{end}}' web
has 'fewest tasks serving: 3' shoal svc update --plan --env-add V=2 web

# With the update's delay, only a rollback by its own settings can end.
update --env-add V=2 web
soon is '1 1 1 2 2' versions
has 'rollback: ' on manager2 docker service rollback web
soon is '1 1 1 1 1' versions

update --env-add V=3 web
soon is '1 1 1 3 3' versions
on manager3 shoal svc rollout pause web
is paused state web
update --update-delay 0s web
is paused state web
shoal svc rollout resume web
soon is '3 3 3 3 3' versions

update --env-add V=bad --label-add shoal.update-deadline=2s web
soon is rollback_completed state web
has 'no progress within the deadline of 2s' docker service inspect -f '{{.UpdateStatus.Message}}' web
soon is '3 3 3 3 3' versions

update --env-add V=bad web
soon has bad versions
shoal svc rollout abort web
soon is '3 3 3 3 3' versions

has 'Env.V: 1 → 2' shoal svc diff web 1 2
shoal svc rollback --to 2 web
soon is '2 2 2 2 2' versions
has updatestate.new=rollback_completed on manager2 docker events --since 1 --until "$(this_moment)" -f service=web
