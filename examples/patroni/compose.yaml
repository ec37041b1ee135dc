# PostgreSQL with Patroni in synchronous mode, on three nodes. A commit returns only when a second node has it, so the loss
# of one node loses no acknowledged write. The guide is docs/guides/patroni.md. The nodes need restic.
#
#   PASSWORD=… BACKUP_PASSWORD=… BACKUP_TO=s3:HOST/BUCKET shoal stack deploy -c compose.yaml pg
#
# Applications list all members, and libpq finds the primary:
#
#   postgresql://postgres:PASSWORD@db1,db2,db3/postgres?target_session_attrs=read-write&connect_timeout=3

x-etcd: &etcd
  image: quay.io/coreos/etcd:v3.5.21
  x-replica-group: etcd
  x-readiness: http:2379/health

x-etcd-settings: &etcd-settings
  ETCD_DATA_DIR: /data/etcd
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_INITIAL_CLUSTER: etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380

x-db: &db
  build: .
  image: postgres-patroni:17
  command: [patroni, /etc/patroni.yml]
  user: postgres
  configs: [{source: patroni, target: /etc/patroni.yml}]
  x-secret-env:
    PATRONI_SUPERUSER_PASSWORD: password
    PATRONI_REPLICATION_PASSWORD: password
  x-replica-group: db
  x-readiness: http:8008/readiness
  shm_size: 256m
  stop_signal: SIGTERM
  # Time for the last checkpoint.
  stop_grace_period: 2m
  deploy:
    # A member that has restarted needs time to catch up, and to become the synchronous standby.
    update_config: {monitor: "${MONITOR:-30s}"}

x-db-volume: &db-volume
  x-one-writer: true
  x-backup:
    # For a bucket, add its keys to the secret below. The default is a directory on each node, which is lost with that node.
    to: ${BACKUP_TO:-/var/backups/postgres}
    schedule: "@hourly"
    keep_hourly: 24
    keep_daily: 14

services:
  etcd1:
    <<: *etcd
    environment: {<<: *etcd-settings, ETCD_NAME: etcd1, ETCD_INITIAL_ADVERTISE_PEER_URLS: "http://etcd1:2380", ETCD_ADVERTISE_CLIENT_URLS: "http://etcd1:2379"}
    volumes: ["etcd1:/data"]
  etcd2:
    <<: *etcd
    environment: {<<: *etcd-settings, ETCD_NAME: etcd2, ETCD_INITIAL_ADVERTISE_PEER_URLS: "http://etcd2:2380", ETCD_ADVERTISE_CLIENT_URLS: "http://etcd2:2379"}
    volumes: ["etcd2:/data"]
  etcd3:
    <<: *etcd
    environment: {<<: *etcd-settings, ETCD_NAME: etcd3, ETCD_INITIAL_ADVERTISE_PEER_URLS: "http://etcd3:2380", ETCD_ADVERTISE_CLIENT_URLS: "http://etcd3:2379"}
    volumes: ["etcd3:/data"]
  db1:
    <<: *db
    environment: {PATRONI_NAME: db1, PATRONI_POSTGRESQL_CONNECT_ADDRESS: "db1:5432", PATRONI_RESTAPI_CONNECT_ADDRESS: "db1:8008"}
    volumes: ["db1:/var/lib/postgresql/data"]
  db2:
    <<: *db
    environment: {PATRONI_NAME: db2, PATRONI_POSTGRESQL_CONNECT_ADDRESS: "db2:5432", PATRONI_RESTAPI_CONNECT_ADDRESS: "db2:8008"}
    volumes: ["db2:/var/lib/postgresql/data"]
  db3:
    <<: *db
    environment: {PATRONI_NAME: db3, PATRONI_POSTGRESQL_CONNECT_ADDRESS: "db3:5432", PATRONI_RESTAPI_CONNECT_ADDRESS: "db3:8008"}
    volumes: ["db3:/var/lib/postgresql/data"]

volumes:
  # etcd only holds the name of the primary, which Patroni writes again.
  etcd1: {x-backup: false}
  etcd2: {x-backup: false}
  etcd3: {x-backup: false}
  db1: *db-volume
  db2: *db-volume
  db3: *db-volume

configs:
  patroni: {file: patroni.yml}

secrets:
  password: {environment: PASSWORD}
  backup:
    content: RESTIC_PASSWORD=${BACKUP_PASSWORD:?choose a password for the backups}
