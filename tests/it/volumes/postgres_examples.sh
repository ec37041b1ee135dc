# shellcheck shell=bash
# The examples of PostgreSQL and the guide's commands, on an image that is laid out like the official one.
. "$(dirname "$0")/../harness/story.sh"

examples=$(realpath "$(dirname "$0")/../../../examples")
export PASSWORD=secret BACKUP_PASSWORD=for-backups BACKUP_TO=$PWD/repository
sql() { shoal svc exec "$1" psql -U postgres -qAtc "$2"; }
conditions() { shoal status --all || true; }

# `image NAME…` makes stand-ins for official images from this machine's programs.
image() { CLIENT=$SHOAL SHOAL_HOST=$DOCKER_HOST sh "$examples/compose/images.sh" "$@" 8>&- 9<&-; }

# The mistake of mounting the directory above the image's VOLUME is reported, and fixed without data loss.
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
wrong_path() {
    on worker1 image postgres:17
    local steps db=(-e POSTGRES_PASSWORD=secret --readiness 'cmd:pg_isready -q -h 127.0.0.1' --no-resolve-image)
    # Only the task's node has the image.
    has 'anonymous volume inside volume `db-data`' shoal svc create --name db "${db[@]}" \
        --constraint node.hostname==worker1 --mount source=db-data,target=/var/lib/postgresql postgres:17
    soon has 'service `db` keeps data in an anonymous volume' conditions
    sql db 'create table orders as select 42 as id'

    steps=$(shoal svc explain db | sed -n 's/^  shoal //p')
    is 3 lines echo "$steps"
    # shellcheck disable=SC2046 # Each step is a command line.
    shoal $(sed -n 1p <<<"$steps")
    soon is '' on worker1 docker ps -aq
    # shellcheck disable=SC2046 # Each step is a command line.
    on worker1 shoal $(sed -n 2p <<<"$steps")
    # shellcheck disable=SC2046 # Each step is a command line.
    lacks 'keeps data in' shoal $(sed -n 3p <<<"$steps")
    is 42 sql db 'select id from orders'
    test -s "$(on worker1 shoal volume inspect -f '{{.Mountpoint}}' db-data)/data/PG_VERSION"
    soon lacks 'anonymous volume' conditions

    # A node that has the image knows before any task runs, and tells Docker's client too.
    on worker1 shoal save postgres:17 | timeout 90 "$SHOAL" --host "$DOCKER_HOST" load
    has 'inside volume `other`' create other --replicas 0 --mount source=other,target=/var/lib postgres:17
    lacks 'inside volume' create right --replicas 0 --mount source=right,target=/var/lib/postgresql/data/ postgres:17
    cat >wrong.yaml <<END
services:
  db:
    image: postgres:17
    command: sleep 999
    stop_signal: KILL
    volumes: ["data:/var/lib/postgresql"]
volumes:
  data:
END
    has 'inside volume `shop_data`' shoal stack deploy --plan --resolve-image never -c wrong.yaml shop
    has 'shoal svc explain shop_db' shoal stack deploy --resolve-image never -c wrong.yaml shop
}

plain() {
    image postgres:17
    lacks WARNING shoal stack deploy --resolve-image never -c "$examples/postgres/compose.yaml" pg
    sql pg_db 'create table orders (id int primary key); insert into orders select generate_series(1, 1000)'
    soon shoal volume backup pg_data
    soon shoal volume verify pg_data
    is true volume pg_data '{{if .LastRehearsal}}true{{end}}'
    sql pg_db 'drop table orders'
    shoal volume restore pg_data
    soon is 1000 sql pg_db 'select count(*) from orders'

    # The restore test finds a table that the disk has damaged.
    sql pg_db checkpoint
    local file
    file=$(sql pg_db "select pg_relation_filepath('orders')")
    shoal svc exec pg_db sh -c "yes | head -c 8192 | dd of=\$PGDATA/$file conv=notrunc 2>/dev/null"
    soon shoal volume backup pg_data
    soon refused 'invalid page' shoal volume verify pg_data
}

point_in_time() {
    image postgres-pgbackrest:17
    lacks WARNING shoal stack deploy --resolve-image never --no-build -c "$examples/postgres-pitr/compose.yaml" pg
    soon is true volume pg_archive '{{.Materialized}}'
    soon shoal volume backup pg_archive
    sql pg_db 'create table orders (id int); create table later (id int)'
    # These rows are in no base backup. The mistake comes in a later second.
    sql pg_db 'insert into orders select generate_series(1, 1000)'
    sql pg_db 'select pg_sleep(2)'
    sql pg_db 'drop table orders'
    sql pg_db 'insert into later values (1)'
    dropped_at() { shoal svc logs --raw pg_db 2>&1 | sed -n 's/^\([-0-9]* [:0-9]*\)\..*drop table orders.*/\1+00/p' | grep .; }
    soon dropped_at

    refused 'only one writer' create second --mount source=pg_data,target=/data busybox true
    mkdir path && ln -s "$SHOAL" path/shoal
    PATH=$PWD/path:$PATH SHOAL_HOST=$DOCKER_HOST timeout 180 sh "$examples/postgres-pitr/recover.sh" pg "$(dropped_at)" 8>&- 9<&-
    soon is 'f|1000|0' sql pg_db 'select pg_is_in_recovery(), (select count(*) from orders), (select count(*) from later)'
    sql pg_db 'insert into orders values (1001)'
    shoal volume backup pg_archive
}

# "Restore one table" in docs/guides/postgresql.md. The shop's last backup has one order, and so has the shop afterwards.
one_table() {
    local started snapshot orders='select id, product_id from orders order by id'
    started=$(sql shop_db 'select pg_postmaster_start_time()')
    snapshot=$(volume shop_data '{{.LastBackup.Snapshot}}')
    sql shop_db 'delete from orders; insert into orders (product_id, price) values (2, 1); update products set price = 0'

    shoal volume restore shop_data --snapshot "$snapshot" --as shop-check
    shoal svc create --name shop-check --user postgres --readiness 'cmd:pg_isready -q' \
        --mount source=shop-check,target=/var/lib/postgresql/data postgres:17
    has ' 1' shoal svc exec shop-check psql -c 'select count(*) from orders'

    # The deleted row returns, the newer row stays, and the sequence does not go back.
    shoal svc exec shop-check psql -c 'copy orders to stdout' >orders.copy
    has 'INSERT 0 1' shoal svc exec -i shop_db psql -v ON_ERROR_STOP=1 --single-transaction \
        -c 'create temporary table restored (like orders)' \
        -c 'copy restored from stdin' \
        -c 'insert into orders overriding system value select * from restored on conflict do nothing' <orders.copy
    is '1|1 2|2 3|3' sql shop_db "insert into orders (product_id, price) values (3, 1); $orders"

    # The whole table returns, whether it still exists or was dropped.
    shoal svc exec shop-check pg_dump --clean --if-exists --table orders >orders.sql
    shoal svc exec -i shop_db psql -v ON_ERROR_STOP=1 --single-transaction -f - <orders.sql
    is '1|1' sql shop_db "$orders; drop table orders"
    shoal svc exec -i shop_db psql -v ON_ERROR_STOP=1 --single-transaction -f - <orders.sql
    shoal svc exec shop_db psql -c 'analyze orders'
    is '1|1' sql shop_db "$orders"

    # The other table has kept its change, and the database has not restarted.
    is "0.00|$started" sql shop_db 'select max(price), pg_postmaster_start_time() from products'
    shoal svc rm shop-check
    soon shoal volume rm shop-check
}

# The Compose file on the README's first screen, with the code of examples/shop beside it.
readme() {
    image python:3.15-slim postgres:17
    cp -r "$examples/shop" shop
    # The README asks for no such file, and the Dockerfile has `COPY . .`.
    rm shop/.dockerignore
    # shellcheck disable=SC2016 # The backticks in single quotes are plain text.
    sed -n '/^```yaml$/,/^```$/{/^```/!p}' "$examples/../README.md" >shop/compose.yaml
    echo RESTIC_PASSWORD=for-backups >shop/.env.backup
    echo DB_PASSWORD= >shop/.env
    refused 'set it in .env' shoal deploy -c shop/compose.yaml
    echo DB_PASSWORD=for-the-database >shop/.env
    lacks WARNING shoal deploy --plan --ignore-existing-data -c shop/compose.yaml
    # No bucket can be reached from here, so a directory takes its place.
    echo "volumes: {data: {x-backup: {to: $PWD/readme-repository}}}" >folder.yaml
    # This file has no migration, so the shop lacks its tables until one is run by hand.
    refused 'responds with status 500' shoal deploy -c shop/compose.yaml -c folder.yaml
    lacks for-the-database shoal svc inspect shop_web shop_db
    is /app/.env.example shoal svc exec shop_web find /app -name '.env*'
    # The backup that the cluster makes automatically is of a database that works.
    soon is made volume shop_data '{{with .LastBackup}}made{{end}}'
    shoal volume restore shop_data
    soon shoal svc exec shop_web python migrate.py

    # Let's Encrypt can't be reached either, so the certificate is the temporary one.
    local visit=(nsenter --net="$NETNS/manager1" curl -fsSLk --noproxy '*' -m 10 --resolve shop.example.com:443:127.0.0.1)
    soon has 'Orders so far: 0<' "${visit[@]}" https://shop.example.com
    has 'Orders so far: 1<' "${visit[@]}" -d product=1 https://shop.example.com/orders
    soon shoal volume backup shop_data
    # The commands of docs/guides/postgresql.md name no user.
    has 'COPY public.orders' shoal svc exec shop_db pg_dump
    one_table
    shoal svc exec shop_db psql -c 'delete from orders'
    shoal volume restore shop_data
    soon has 'Orders so far: 1<' "${visit[@]}" https://shop.example.com

    # A colleague needs neither file, and the guide's new login leaves the database running.
    rm shop/.env shop/.env.backup
    shoal env set -p shop DATABASE_URL=postgres://shop_2:second@db/postgres
    shoal deploy --plan -c shop/compose.yaml -c folder.yaml >plan
    has 'service shop_web: update' cat plan
    has 'service shop_db: no change' cat plan
    shoal stack rm shop
}

# The steps of "Change the password" in docs/guides/postgresql.md, on examples/shop, while a customer keeps ordering.
password() {
    image python:3.15-slim postgres:17
    cp -r "$examples/shop" store
    printf '%s\n' DOMAIN=store.test DB_PASSWORD=first >store/.env
    deploy() { BACKUP_TO=$PWD/store-repository shoal deploy -c store/compose.yaml; }
    order() {
        nsenter --net="$NETNS/manager1" curl -sk --noproxy '*' -m 20 --resolve store.test:443:127.0.0.1 \
            -o /dev/null -w '%{http_code}\n' -d product=1 https://store.test/orders 8>&- 9<&-
    }
    log_in() { shoal svc exec -i store_db psql -h db -U "$1" -d postgres -c 'select count(*) from orders' <<<"$2"; }
    deploy
    soon is 303 order
    local started customer
    started=$(sql store_db 'select pg_postmaster_start_time()')
    (for _ in $(seq 1000); do [ ! -e enough ] || break; order || true; sleep 0.2; done >answers) 8>&- 9<&- &
    customer=$!

    # The guide's own SQL, and then the new password twice.
    # shellcheck disable=SC2016 # The backticks in single quotes are plain text.
    sed -n '/^ *```sql$/,/^ *```$/{/```/!p}' "$examples/../docs/guides/postgresql.md" >new-user.sql
    printf '%s\n' second second | cat new-user.sql - | shoal svc exec -i store_db psql -v ON_ERROR_STOP=1
    log_in shop_2 second
    shoal env set -p store DATABASE_URL=postgres://shop_2:second@db/postgres
    # A change of the Compose file goes with it, so that the rollback below has tasks to replace.
    sed -i 's/memory: 256m/memory: 300m/' store/compose.yaml
    deploy
    log_in postgres first
    sql store_db 'alter role postgres password null'
    refused 'password authentication failed' log_in postgres first
    shoal svc run-now store_report
    has 'Updated service store_web' shoal stack rollback store
    soon shoal volume backup store_data

    # No order was refused or lost, and the database has not restarted.
    kill -0 $customer
    touch enough
    wait $customer
    is 303 sort -u answers
    is $(($(wc -l <answers) + 1)) sql store_db 'select count(*) from orders'
    is "$started" sql store_db 'select pg_postmaster_start_time()'

    # If the database and the secret disagree, the guide's command lets the application in again.
    sql store_db "alter role shop_2 password 'another'"
    is 503 order
    printf '%s\n' second second | shoal svc exec -i store_db psql -c '\password shop_2'
    is 303 order
    shoal stack rm store
}

for part in "$@"; do $part; done
