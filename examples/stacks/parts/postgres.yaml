# PostgreSQL for other files to `include` or `extend`. Set PASSWORD.
services:
  db:
    image: example/postgres
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/password
    secrets: [password]
    # The path of this image. For the official one, see ../../postgres/compose.yaml.
    volumes: ["data:/data"]
    shm_size: 128m
    stop_signal: SIGINT
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 2s, start_period: 2m, start_interval: 500ms}
    deploy:
      resources:
        limits: {memory: 512m}
secrets:
  password: {environment: PASSWORD}
volumes:
  data:
