# Redis with two replicas. A new PASSWORD is a new version of the secret: the primary gets it first, then the replicas.
x-redis: &redis
  image: example/redis
  user: app
  secrets: [{source: redis, target: redis.conf, uid: "999", mode: 0400}]
  sysctls: {net.core.somaxconn: 1024}
  ulimits:
    nofile: {soft: 4096, hard: 8192}
  tmpfs: ["/data:size=64m,mode=1777"]
  mem_limit: 128m
services:
  primary:
    <<: *redis
    command: redis-server /run/secrets/redis.conf
    ports: ["${PORT:-8085}:6379"]
  replica:
    <<: *redis
    command: redis-server /run/secrets/redis.conf --replicaof primary 6379
    ports: ["${READ_PORT:-8095}:6379"]
    depends_on: [primary]
    deploy: {replicas: 2}
secrets:
  redis:
    content: |
      requirepass ${PASSWORD:?choose a password}
      masterauth ${PASSWORD}
      maxmemory 64mb
      maxmemory-policy allkeys-lru
      repl-diskless-sync-delay 0
