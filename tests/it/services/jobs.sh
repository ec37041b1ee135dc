# shellcheck shell=bash
# Jobs of both modes, and schedules that are set by labels.
. "${0%/*}/../harness/story.sh"

mkdir out
job() { create "$1" --mount "type=bind,src=$PWD/out,dst=/out" -e 'SLOT={{.Task.Slot}}' -e 'NODE={{.Node.Hostname}}' "${@:2}"; }
held='until test -e /out/go; do sleep 0.1; done'
runs() { shoal svc runs "$1" --format '{{.State}}'; }

job batch --mode replicated-job --replicas 5 --max-concurrent 2 \
    busybox sh -c "echo +\$SLOT >>/out/batch; $held; echo -\$SLOT >>/out/batch"
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
job chore --mode global-job busybox sh -c 'echo $NODE >>/out/chore'
job bad --mode replicated-job --restart-condition none busybox false
soon is '2/2 (0/5 completed)' replicas batch
soon is '0/0 (5/5 completed)' replicas chore
is "$nodes" sort out/chore
soon has Failed docker service ps bad --format '{{.CurrentState}}'

# A run is asked for while the last one has not ended.
for overlap in skip queue replace; do
    job $overlap --mode replicated-job -l shoal.schedule=@never -l shoal.overlap=$overlap \
        busybox sh -c "echo start >>/out/$overlap; $held; echo end >>/out/$overlap"
    is '' docker service ps -q $overlap
    update --force $overlap
done
soon is 'start start start' cat out/{skip,queue,replace}
refused 'has a run that has not ended' update --force skip
on manager2 update --force queue
on manager3 update --force replace
soon is 'start start' cat out/replace
touch out/go
soon is 'start end' cat out/skip
soon is 'start end start end' cat out/queue
soon is 'start start end' cat out/replace

soon is '0/0 (5/5 completed)' replicas batch
is '10 2' awk '{ now += /^\+/ ? 1 : -1; if (now > most) most = now } END { print NR, most }' out/batch
has 'job complete' on manager3 docker service update --no-resolve-image --force chore
is 10 lines cat out/chore

refused Mars/Base job tick --mode replicated-job -l shoal.schedule=@daily -l shoal.time-zone=Mars/Base busybox true
job tick --mode replicated-job -l 'shoal.schedule=@every 1s' -l shoal.time-zone=Asia/Kolkata busybox sh -c 'echo >>/out/tick'
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
soon eval '(($(lines cat out/tick) >= 2))'
update --label-add shoal.schedule=@never tick
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
soon eval 'n=$(lines cat out/tick); is $((n < 20 ? n : 20)) lines eval "runs tick | grep ^complete"'
