# A forum whose code is a config, and whose database is included. `--profile backup` also dumps the database, once.
include: [../parts/postgres.yaml]
x-client: &client
  secrets: [password]
  depends_on:
    db: {condition: service_healthy}
services:
  web:
    <<: *client
    image: example/php
    env_file: forum.env
    environment: ["MOTTO=${MOTTO:-Be kind}"]
    configs: [{source: code, target: /app/index.php}]
    ports: ["${PORT:-8082}:8000"]
    deploy: {replicas: 2}
  backup:
    <<: *client
    image: example/postgres
    profiles: [backup]
    command: [sh, -c, "PGPASSWORD=$$(cat /run/secrets/password) exec pg_dump -h db -f /backups/forum.sql"]
    volumes: ["backups:/backups"]
    deploy:
      mode: replicated-job
      restart_policy: {condition: on-failure, max_attempts: 3}
configs:
  code: {file: index.php}
volumes:
  backups:
