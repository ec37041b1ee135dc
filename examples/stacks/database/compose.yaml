# PostgreSQL with streaming replicas, at most one per node. Clients write to `primary` and read from `replica`.
# This is for data that standby copies of a volume do not serve well: see docs/guides/volumes.md. Nothing promotes a replica.
services:
  primary:
    extends: {file: ../parts/postgres.yaml, service: db}
    ports: ["${PORT:-8084}:5432"]
  replica:
    extends: {file: ../parts/postgres.yaml, service: db}
    environment: {POSTGRES_PRIMARY: primary}
    volumes: ["copy:/data"]
    ports: ["${READ_PORT:-8094}:5432"]
    depends_on:
      primary: {condition: service_healthy}
    deploy:
      replicas: ${REPLICAS:-2}
      # Tasks on one node would share the volume.
      placement: {max_replicas_per_node: 1}
secrets:
  password: {environment: PASSWORD}
volumes:
  data:
  copy:
