# A fish market: nginx, an application that is built from ./app, and PostgreSQL. The schema is migrated before the application starts.
services:
  proxy:
    image: example/nginx
    ports: ["${PORT}:80"]
    configs: [{source: proxy, target: /etc/nginx/conf.d/default.conf}]
    networks: [front]
    depends_on:
      app: {condition: service_healthy}
  app:
    build:
      context: app
      args: {MARKET_NAME: "${MARKET_NAME}"}
    secrets: [password]
    networks: [front, back]
    read_only: true
    cap_drop: [ALL]
    healthcheck: {test: wget -q -O /dev/null 127.0.0.1:8000, interval: 2s, start_period: 1m, start_interval: 500ms}
    depends_on:
      migrate: {condition: service_completed_successfully}
    deploy:
      replicas: 2
      update_config: {order: start-first, failure_action: rollback}
  migrate:
    image: example/postgres
    command: [sh, -c, "PGPASSWORD=$$(cat /run/secrets/password) exec psql -h db -v ON_ERROR_STOP=1 -f /schema.sql"]
    secrets: [password]
    configs: [{source: schema, target: /schema.sql}]
    networks: [back]
    restart: on-failure:3
    depends_on:
      db: {condition: service_healthy}
  db:
    extends: {file: ../parts/postgres.yaml, service: db}
    networks: [back]
networks:
  front:
  back: {internal: true}
volumes:
  data:
secrets:
  password: {environment: PASSWORD}
configs:
  schema: {file: schema.sql}
  proxy:
    content: |
      server { listen 80; location / { proxy_pass http://app:8000; } }
