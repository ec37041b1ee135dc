# The settings that all members share. compose.yaml adds each member's name and address, and the passwords.
scope: pg
etcd3:
  hosts: etcd1:2379,etcd2:2379,etcd3:2379
restapi:
  listen: 0.0.0.0:8008
postgresql:
  listen: 0.0.0.0:5432
  # A subdirectory, because Patroni removes or renames its data directory when it copies the data again.
  data_dir: /var/lib/postgresql/data/pg
  pgpass: /tmp/pgpass
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator}
  pg_hba:
    - local all all trust
    - host all all all scram-sha-256
    - host replication replicator all scram-sha-256
# These are used once, for a new cluster. Change them later with `patronictl edit-config`.
bootstrap:
  initdb: [data-checksums, encoding: UTF8]
  dcs:
    ttl: 20
    loop_wait: 2
    retry_timeout: 8
    synchronous_mode: true
    # Without a standby, writes wait. Otherwise they would be acknowledged with only one copy.
    synchronous_mode_strict: true
    postgresql:
      use_pg_rewind: true
