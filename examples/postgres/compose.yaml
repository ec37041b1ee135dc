# PostgreSQL with a probe, hourly backups, and a daily restore test. The nodes need restic.
#
#   PASSWORD=… BACKUP_PASSWORD=… BACKUP_TO=s3:HOST/BUCKET shoal stack deploy -c compose.yaml pg
#
# Keep BACKUP_PASSWORD outside of the cluster: without it nobody can read the backups.
services:
  db:
    image: postgres:17
    # The server, the probe and the restore test all run as this user.
    user: postgres
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/password
    secrets: [password]
    volumes:
      # Exactly the image's VOLUME. From postgres:18 on, that is /var/lib/postgresql.
      - data:/var/lib/postgresql/data
    shm_size: 256m
    # Time for the last checkpoint.
    stop_grace_period: 2m
    # Unlike a health check, a readiness probe never kills a server that takes long to recover.
    # It asks over TCP, where the image's first, temporary server does not listen.
    x-readiness: cmd:pg_isready -q -h 127.0.0.1

volumes:
  data:
    x-one-writer: true
    x-backup:
      # For a bucket, add its keys to the secret below. The default is a directory on the database's node, which is lost with that node.
      to: ${BACKUP_TO:-/var/backups/postgres}
      schedule: "@hourly"
      keep_hourly: 24
      keep_daily: 14
      keep_weekly: 8
      # No backup is made of a database that is still being created.
      before: timeout 600 sh -c 'until pg_isready -q -h 127.0.0.1; do sleep 1; done'
      # Starts a server on the restored backup, and reads every table and index. Add a query that only your data can answer.
      verify: >-
        rm -f "$$PGDATA/postmaster.pid" &&
        pg_ctl start --wait --timeout 3600 --options "-c listen_addresses=" &&
        pg_amcheck --all --install-missing --heapallindexed &&
        pg_ctl stop
      verify_every: 24h

secrets:
  password: {environment: PASSWORD}
  backup:
    content: RESTIC_PASSWORD=${BACKUP_PASSWORD:?choose a password for the backups}
