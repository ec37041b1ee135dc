# shellcheck shell=bash
# Release analysis, based on the requests of one client, which all come through one of two ingress nodes.
. "${0%/*}/../harness/story.sh"
. "${0%/*}/../harness/failing_site.sh"

message() { docker service inspect -f '{{.UpdateStatus.Message}}' shop; }
status() { shoal status || true; }
numbers='the new version failed '
began=$(this_moment)

docker node update --label-add shoal.ingress=true worker1

# Where nobody visits, Shoal's own requests find a broken front page.
shoal svc create -q --name quiet --stop-signal KILL -e V=1 --route quiet.localhost:80 --no-resolve-image busybox sh -c "$site_program"
refused 'test requests that Shoal sent' shoal svc update --env-add V=bad quiet
docker service rm quiet

open_shop
soon is 1 visit worker1 /
first=$(docker service ps -q shop)
begin_visits manager1 /

# A version that fails everything is taken back before the old task has stopped, and everybody gets the numbers.
refused "update rolled back: $numbers" shoal svc update --env-add V=bad shop
is "$first" docker service ps -q -f desired-state=running shop
has "$numbers" shoal svc explain shop
soon has "was rolled back: $numbers" status
has "$numbers" docker events --since "$began" --until "$(this_moment)" -f type=service
echo "$(grep -c bad visits) requests failed: $(message)" >&2

# A version that hangs up is taken back too, although the proxy repeats each of its requests with the old one.
refused "update rolled back: $numbers" shoal svc update --args 'nc -ll -p 80 -e true' shop
no_match -vx -e 1 -e bad visits

# A canary aborts itself, unless that is turned off.
shoal svc update -d --canary 50% --env-add V=bad shop
soon is rollback_completed state shop
has "$numbers" message
refused 'requires release analysis' shoal svc update --canary 50% --judge off --promote-after 1s --env-add V=bad shop
shoal svc update -q --canary 50% --judge off --env-add V=bad shop
soon eval "shoal svc explain shop | grep -E 'failed [2-9][0-9] of .* \(--judge off\)'"
is paused state shop
shoal svc rollout abort -q shop

# A good canary promotes itself.
shoal svc update -q --canary 90% --promote-after 2s --env-add V=2 shop
soon is completed state shop
has 'the last canary was promoted' shoal svc explain shop
is 2 visit manager1 /
end_visits

# One client that hammers one broken URL takes nothing back, but the user is told.
begin_visits manager1 /cgi-bin/bug
has 'It was not rolled back' shoal svc update --env-add V=buggy shop
end_visits
is buggy visit manager1 /
lacks 'of its requests' status
