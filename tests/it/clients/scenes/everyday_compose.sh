# shellcheck shell=bash
# The life of a small Compose project: build, start in order, reach by name and by port, recreate, remove.
# Without buildx, Compose builds through the classic API. It refuses conda-forge's buildx, which has no version number.
plugin compose "$SHOAL_COMPOSE"
printf '%s\n' 'FROM busybox' 'RUN mkdir /www; echo first >/www/index.html' >Dockerfile
cat >compose.yaml <<'END'
services:
  web:
    build: .
    command: httpd -f -h /www
    environment: [VERSION]
    stop_signal: SIGKILL
    ports: ["8080:80"]
    volumes: ["pages:/www"]
    healthcheck: { test: "wget -qO- 127.0.0.1", interval: 200ms, retries: 100 }
  client:
    image: busybox
    command: sh -c 'wget -qO- web; exec sleep 1000'
    stop_signal: SIGKILL
    depends_on: { web: { condition: service_healthy } }
volumes:
  pages:
END
VERSION=1 docker compose up --wait
prints first curl -sf localhost:8080
soon prints 'client-1*| first' docker compose logs client
docker compose exec -T web sh -c 'echo second >/www/index.html'

VERSION=2 docker compose up --wait
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
prints 2 docker compose exec -T web sh -c 'echo $VERSION'
prints second curl -sf localhost:8080
docker compose down -v
nothing_is_left
