# Workers take jobs from Redis, which has a fixed address and a replica. They write to a shared volume.
services:
  primary:
    image: example/redis
    networks:
      default: {ipv4_address: 172.29.7.10, aliases: [queue]}
    sysctls: {net.core.somaxconn: 1024}
    ulimits: {nofile: 4096}
    healthcheck: {test: redis-cli ping, interval: 1s, retries: 30}
  replica:
    image: example/redis
    command: redis-server --replicaof 172.29.7.10 6379
    tmpfs: /data
    depends_on: [primary]
  worker:
    image: example/redis
    command:
      - sh
      - -ec
      - while job=$$(redis-cli -h queue blpop jobs 0); do echo done $${job#jobs} | tee -a /results/log; done
    init: true
    pids_limit: 64
    volumes: ["results:/results"]
    logging:
      driver: json-file
      options: {max-size: 1m, max-file: "3"}
    depends_on:
      primary: {condition: service_healthy}
networks:
  default:
    ipam:
      config: [{subnet: 172.29.7.0/24, ip_range: 172.29.7.128/25}]
volumes:
  results:
