# A small shop: a web application, its database, a migration and a nightly job.
# Copy .env.example to .env, fill it in, and run `shoal deploy`.

# The three services that run our own code share one image and these settings.
x-app: &app
  build: .
  # This variable takes its value from a secret, so inspecting the service does not reveal it.
  x-secret-env:
    DATABASE_URL: database-url

services:
  web:
    <<: *app
    # Serves this host name over HTTPS, and passes the requests on to port 8000.
    x-routes: ["${DOMAIN:?set it in .env}:8000"]
    # A release receives traffic only after its migration has succeeded.
    depends_on:
      migrate: { condition: service_completed_successfully }
    # A task gets requests only while this address answers.
    x-readiness: http:8000/health
    deploy:
      replicas: 3
      resources:
        limits: { memory: 256m }

  # Runs once for each new release, and then ends.
  migrate:
    <<: *app
    command: python migrate.py
    depends_on:
      db: { condition: service_healthy }

  # A cron job: runs every night at 02:30 UTC.
  report:
    <<: *app
    command: python report.py
    x-schedule: "30 2 * * *"
    depends_on:
      migrate: { condition: service_completed_successfully }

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
  data:
    # Refuses a second service that would write to the same files.
    x-one-writer: true
    x-backup:
      to: ${BACKUP_TO:?set it in .env}
      schedule: "@hourly"
      keep_hourly: 24
      keep_daily: 14
      keep_weekly: 8
      # The very first backup waits until the migration has created the tables.
      before: timeout 600 sh -c 'until psql -qc "select from orders limit 0"; do sleep 1; done'
      # Once a day, Shoal restores the newest backup into a spare volume and runs this on it.
      # It starts a server, checks every table and index, and makes sure that the products are there.
      verify: >-
        rm -f "$$PGDATA/postmaster.pid" &&
        pg_ctl start --wait --timeout 3600 --options "-c listen_addresses=" &&
        pg_amcheck --all --install-missing --heapallindexed &&
        test "$$(psql -tAc 'select count(*) from products')" -gt 0 &&
        pg_ctl stop

secrets:
  db-password:
    content: ${DB_PASSWORD:?set it in .env}
  # The application has a secret of its own, so that its login can change without a restart of the database.
  database-url:
    content: ${DATABASE_URL:-postgres://postgres:${DB_PASSWORD}@db/postgres}
  # Backups take their password, and the keys of a bucket, from the secret with this name.
  backup:
    content: |
      RESTIC_PASSWORD=${BACKUP_PASSWORD:?set it in .env}
      AWS_ACCESS_KEY_ID=${BACKUP_KEY_ID:-}
      AWS_SECRET_ACCESS_KEY=${BACKUP_KEY:-}
