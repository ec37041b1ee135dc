# shellcheck shell=bash
# A real PostgreSQL under a writer, and the neighbours that want its memory. They run on a small
# host of the playground, and in a guest with 1 GB.
image=example/postgres

service() { shoal svc create -d --no-resolve-image --stop-signal KILL --name "$@"; }
task_of() { shoal ps -qf "label=com.docker.swarm.service.name=$1" | grep .; }
in_task() { shoal exec "$(task_of "$1")" sh -c "$2"; }
sql() { shoal exec "$database" psql -Atc "$1"; }
has_more_rows() { [ "$(sql 'select count(*) from rows')" -gt "$1" ]; }
status() { shoal status || true; }
explain() { shoal svc explain "$1" || true; }
# `holding MIB SECONDS` prints a command that keeps so much memory for so long.
holding() { echo "dd if=/dev/zero bs=$1M count=1 | sleep $2"; }

# The writer's backend fills the shared buffers, and so is the largest process of the server.
database_starts() {
    service db --reserve-memory 320m --limit-memory 320m --mount source=db,target=/data \
        -e POSTGRES_PASSWORD=secret -e PGPASSWORD=secret $image start -c shared_buffers=256MB
    database=$(soon task_of db)
    soon sql 'create table rows (n serial)'
    shoal exec -i "$database" sh -c 'cat >/tmp/statements' <<'END'
create unlogged table ballast (pad char(500)) with (fillfactor = 10);
insert into ballast select '' from generate_series(1, 31000);
insert into rows default values \watch 0.1
END
    shoal exec -d "$database" psql -o /dev/null -f /tmp/statements
    soon has_more_rows 0
}

# The writer ends at its first error, so new rows prove that none has failed.
database_is_unharmed() {
    is "$database" task_of db
    lacks 'terminated by signal' shoal logs "$database"
    soon has_more_rows "$(sql 'select count(*) from rows')"
}

# `a_build_gives_way MIB`: four workers of that size meet a task without data that is larger than each.
a_build_gives_way() {
    service web $image sh -c "$(holding $(($1 + 20)) 9999)"
    soon in_task web 'pidof dd'
    mkdir -p greedy modest
    printf 'FROM %s\nRUN for _ in 1 2 3 4; do %s & done; wait\n' $image "$(holding "$1" 8)" >greedy/Dockerfile
    refused 'its node ran out of memory' shoal build greedy
    printf 'FROM %s\nRUN %s\n' $image "$(holding 40 1)" >modest/Dockerfile
    shoal build -q modest
    in_task web 'pidof dd'
    database_is_unharmed
    shoal svc rm web
}

# Its limit is more than the server has left.
a_leak_gives_way() {
    service leak --restart-condition none --limit-memory 900m $image \
        awk 'BEGIN { for (s = "x"; length(s) < 4000000; ) s = s s; for (;;) { kept[n++] = s n; system("sleep 0.02") } }'
    soon has 'its node ran out of memory; its limit of 900 MiB was not reached' status
    has "the node's memory" explain leak
    lacks --limit-memory explain leak
    database_is_unharmed
    shoal svc rm leak
}

the_kill_of_a_child_is_reported() {
    service parent --limit-memory 32m $image sleep 9999
    local parent
    parent=$(soon task_of parent)
    refused 'killed for lack of memory' in_task parent 'tail /dev/zero'
    soon has 'a process of service' status
    has 'its limit of 32 MiB was reached' status
    has '--limit-memory SIZE parent' explain parent
    has 'its limit was reached' shoal events --since 1 --until "$(this_moment)" --filter event=oom
    is "$parent" task_of parent
    refused 'killed for lack of memory' shoal svc run parent tail /dev/zero </dev/null
    shoal svc rm parent
}
