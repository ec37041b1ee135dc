# PostgreSQL that can return to any second of the last week, with pgBackRest. The nodes need restic.
#
#   PASSWORD=… BACKUP_PASSWORD=… BACKUP_TO=s3:HOST/BUCKET shoal stack deploy -c compose.yaml pg
#   sh recover.sh pg '2026-03-01 14:07:31+00'
#
# pgBackRest keeps a daily base backup and all of the log in the volume `archive`, on the database's node. Shoal backs that
# volume up once a day, so a dead machine loses up to a day. To lose only a minute, give pgBackRest a bucket in pgbackrest.conf.
services:
  db:
    image: postgres-pgbackrest:17
    build: .
    user: postgres
    command:
      - postgres
      - --archive_mode=on
      - --archive_command=pgbackrest --stanza=db archive-push %p
      - --archive_timeout=60
      # The log then tells when a table was dropped.
      - --log_statement=ddl
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/password
    secrets: [password]
    configs:
      - {source: pgbackrest, target: /etc/pgbackrest/pgbackrest.conf}
    volumes:
      # Exactly the image's VOLUME. From postgres:18 on, that is /var/lib/postgresql.
      - data:/var/lib/postgresql/data
      - archive:/var/lib/pgbackrest
    shm_size: 256m
    # Time for the last checkpoint, and to archive the end of the log.
    stop_grace_period: 2m
    x-readiness: cmd:pg_isready -q -h 127.0.0.1

volumes:
  data:
    # The cluster then lets no recovery write these files while the server runs.
    x-one-writer: true
  archive:
    # This volume alone is enough to restore the database, so it need not be in a consistency group with `data`.
    x-apart: true
    x-backup:
      to: ${BACKUP_TO:-/var/backups/postgres}
      schedule: "@daily"
      keep_daily: 14
      # The base backup. If it fails, or the log is not being archived, `shoal status` shows a failed backup.
      before: >-
        timeout 600 sh -c 'until pg_isready -q -h 127.0.0.1; do sleep 1; done' &&
        pgbackrest --stanza=db stanza-create &&
        pgbackrest --stanza=db --type=full backup

configs:
  pgbackrest: {file: pgbackrest.conf}

secrets:
  password: {environment: PASSWORD}
  backup:
    content: RESTIC_PASSWORD=${BACKUP_PASSWORD:?choose a password for the backups}
