# PostgreSQL, a migration that runs once, and a client that starts after it.
x-client: &client
  image: example/postgres
  environment:
    PGHOST: db
    PGPASSWORD: ${PASSWORD:?choose a password}
services:
  db:
    image: example/postgres
    environment:
      POSTGRES_PASSWORD: ${PASSWORD:?choose a password}
    volumes: ["data:/data"]
    shm_size: 128m
    mem_limit: 512m
    stop_signal: SIGINT
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 1s, start_period: 60s}
    restart: always
  migrate:
    <<: *client
    command: [psql, -c, "create table if not exists entries (at timestamptz default now(), amount int)"]
    depends_on:
      db: {condition: service_healthy}
  teller:
    <<: *client
    command: [sh, -c, "while psql -c 'insert into entries (amount) values (1)'; do sleep 1; done; exit 1"]
    init: true
    restart: on-failure
    depends_on:
      migrate: {condition: service_completed_successfully}
volumes:
  data:
