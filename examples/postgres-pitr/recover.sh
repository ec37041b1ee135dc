#!/bin/sh
# recover.sh STACK TIME: takes the database back to TIME, such as '2026-03-01 14:07:31+00'. Run it on a manager.
#
# `shoal svc logs STACK_db | grep -i 'drop table'` shows when the mistake was made. Give that second without its fraction.
# What was committed later leaves the database, but stays in the archive.
set -eu
stack=${1:?name the stack} time=${2:?give the time}
image=$(shoal svc inspect -f '{{.Spec.TaskTemplate.ContainerSpec.Image}}' "${stack}_db")

shoal svc scale "${stack}_db=0"

# The job goes to the node with the volumes, and starts once the server has ended. If it fails, the server stays stopped:
# read the job's log, remove the job, and run this script again.
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
shoal svc create --name "${stack}_recover" --mode replicated-job --restart-condition none --user postgres \
    --no-resolve-image \
    --config "source=${stack}_pgbackrest,target=/etc/pgbackrest/pgbackrest.conf" \
    --mount "source=${stack}_data,target=/var/lib/postgresql/data" \
    --mount "source=${stack}_archive,target=/var/lib/pgbackrest,readonly" \
    "$image" sh -c 'rm -f "$PGDATA/postmaster.pid" && exec pgbackrest --stanza=db --delta --type=time \
        --target="$0" --target-action=promote restore' "$time"
shoal svc rm "${stack}_recover"

# The server replays the log up to that time, and then takes writes again.
shoal svc scale "${stack}_db=1"
