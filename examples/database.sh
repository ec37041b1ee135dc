#!/bin/sh
# One replica with its data in a volume. The volume is created on the first task's node; from then on the task runs
# only there, and runs on when the managers are away.
set -eu
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
shoal svc create \
    --name database \
    --mount type=volume,source=database,target=/data \
    --publish mode=host,target=7000,published=7000 \
    --reserve-memory 64m \
    --stop-grace-period 30s \
    --init \
    "${IMAGE:-example/busybox}" \
    sh -c 'echo "started $(date)" >> /data/starts; exec httpd -f -p 7000 -h /data'
echo 'each start adds a line: wget -q -O - http://NODE:7000/starts'
shoal volume ls --cluster
