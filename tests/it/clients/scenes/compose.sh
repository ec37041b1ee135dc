# shellcheck shell=bash
# SHOAL_COMPOSE names a Compose plugin; without it, `docker-compose` plays.
images nginx redis postgres
program=(docker-compose)
if [[ -v SHOAL_COMPOSE ]]; then
    plugin compose "$SHOAL_COMPOSE"
    program=(docker compose)
fi
compose() { "${program[@]}" -f "${examples:?}/$project/compose.yaml" "$@"; }
links() { ip -o link | cut -d: -f2; }
docker run --rm busybox true
soon prints '' ip -o link show type veth master "$(ip -br link show type bridge | cut -d' ' -f1)"
links_before=$(links)

project=counter
compose up -d
soon prints 'visit 1 on *' curl -sf localhost:8080
prints apart compose exec -T proxy sh -c 'timeout 2 nc store 6379 -e true || echo apart'
compose down
compose up -d
soon prints 'visit 2 on *' curl -sf localhost:8080
compose up -d --scale app=3
replicas() { curl -sf 'localhost:8080/?[1-20]' | cut -d' ' -f4 | sort -u | wc -l; }
soon prints 3 replicas
prints '*GET /*' compose logs proxy
compose down -v

project=ledger
export PASSWORD=secret
compose up -d
soon prints '*INSERT 0 1*' compose logs teller
prints t compose run --rm -T --no-deps teller psql -Atc 'select count(*) > 0 from entries'
compose down -v

project=queue
compose up -d --scale worker=2
compose exec -T primary redis-cli rpush jobs a b c d
soon prints $'done a\ndone b\ndone c\ndone d' compose exec -T worker sort /results/log
prints '*done c*' compose logs worker
soon prints '*master_link_status:up*' compose exec -T replica redis-cli info replication
compose down -v

nothing_is_left
soon prints "$links_before" links
