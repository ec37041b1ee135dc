# A second file that protects the forum's database: hourly backups, and a standby copy on another node.
# The nodes need restic and btrfs-progs. Set BACKUP_PASSWORD, and keep it outside of the cluster.
volumes:
  data:
    x-backup:
      # A directory on the volume's node. In production, specify a bucket, s3:HOST/BUCKET, and add its keys to the secret.
      to: ${BACKUP_TO:-/var/backups/forum}
      schedule: "@hourly"
      keep_hourly: 24
      keep_daily: 7
    x-copies: {count: 1, every: 10s, size: 512m}
secrets:
  backup:
    content: RESTIC_PASSWORD=${BACKUP_PASSWORD:?choose a password for the backups}
