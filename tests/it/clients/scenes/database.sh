# shellcheck shell=bash
images postgres
mkdir -m 755 conf
echo 'max_connections = 17' >conf/postgresql.conf
start() {
    docker run -d --name db -p 3310:5432 -v "$PWD/conf:/conf:ro" -v "$PWD/data:/data" -e POSTGRES_PASSWORD=secret \
        example/postgres start --config-file=/conf/postgresql.conf
    soon prints 17 sql secret 'show max_connections'
}
sql() { docker run --rm --network host -e "PGPASSWORD=$1" example/postgres psql -h 127.0.0.1 -p 3310 -Atc "$2"; }

start
refused 'password authentication failed' sql wrong 'select 1'
sql secret 'create table kept as select generate_series(1, 1000) as n'
docker rm -f db
start
prints 500500 sql secret 'select sum(n) from kept'
