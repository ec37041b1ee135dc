# A Next.js application with PostgreSQL, migrations, uploads and backups.
# Copy .env.example to .env, fill it in, and run `shoal deploy`.

# The web server and the migration share one image and these settings.
x-app: &app
  build: .
  # This variable takes its value from a secret, so inspecting the service does not reveal it.
  x-secret-env:
    DATABASE_URL: database-url

x-backups: &backups
  to: ${BACKUP_TO:?set it in .env}
  schedule: "@hourly"
  keep_hourly: 24
  keep_daily: 14
  keep_weekly: 8

services:
  web:
    <<: *app
    # Serves this host name over HTTPS, and forwards the requests to port 3000. `max-body` limits the size of an upload.
    # `basic-auth` prompts for a password. Remove it when the application has its own login.
    x-routes: ["${DOMAIN:?set it in .env}:3000,max-body=20m,basic-auth=login"]
    # The health check: a task receives requests only while this path responds.
    x-readiness: http:3000/health
    # A release starts only after its migration has succeeded.
    depends_on:
      migrate: { condition: service_completed_successfully }
    volumes:
      - uploads:/app/uploads
    deploy:
      # Zero downtime: the old task stops only after the new one is ready. This also needs `x-one-writer: false` below.
      update_config: { order: start-first, failure_action: rollback }
      resources:
        limits: { memory: 512m }

  # Runs once for each release, and then exits.
  migrate:
    <<: *app
    command: node migrate.js
    depends_on:
      db: { condition: service_healthy }

  db:
    image: postgres:17
    # Without this, a release would restart the database whenever the tag has moved to a newer image.
    pull_policy: missing
    # The server, the probe and the restore test all run as this user.
    user: postgres
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/db-password
    secrets: [db-password]
    volumes:
      # From postgres:18 on, the path is /var/lib/postgresql.
      - data:/var/lib/postgresql/data
    shm_size: 256m
    # Gives the server time to shut down cleanly.
    stop_grace_period: 2m
    x-readiness: cmd:pg_isready -q -h 127.0.0.1

volumes:
  uploads:
    # The old and the new version of the application may write here at the same time.
    x-one-writer: false
    x-backup: *backups
  data:
    # Refuses a second service that would write to the database's files.
    x-one-writer: true
    x-backup:
      <<: *backups
      # The very first backup waits until the migration has created the tables.
      before: timeout 600 sh -c 'until psql -qc "select from migrations limit 0"; do sleep 1; done'
      # The daily restore test: starts a server on the newest backup, and checks every table and index.
      verify: >-
        rm -f "$$PGDATA/postmaster.pid" &&
        pg_ctl start --wait --timeout 3600 --options "-c listen_addresses=" &&
        pg_amcheck --all --install-missing --heapallindexed &&
        psql -c 'select count(*) from migrations' &&
        pg_ctl stop

secrets:
  login:
    content: ${LOGIN:?set it in .env}
  db-password:
    content: ${DB_PASSWORD:?set it in .env}
  # The application has its own secret, so that its login can change without a restart of the database.
  database-url:
    content: ${DATABASE_URL:-postgres://postgres:${DB_PASSWORD}@db/postgres}
  # Backups take their password, and the keys of a bucket, from the secret with this name.
  backup:
    content: |
      RESTIC_PASSWORD=${BACKUP_PASSWORD:?set it in .env}
      AWS_ACCESS_KEY_ID=${BACKUP_KEY_ID:-}
      AWS_SECRET_ACCESS_KEY=${BACKUP_KEY:-}
