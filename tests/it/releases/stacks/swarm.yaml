# What Docker's client understands too.
version: "3.8"
x-dialect: swarm
services:
  web:
    image: busybox
    entrypoint: [sh, -c]
    command: ["exec sleep 1000"]
    stop_signal: SIGKILL
    stop_grace_period: 3s
    hostname: web
    user: "7:8"
    working_dir: /tmp
    init: true
    environment: [B=2, A=1, A1=$$x, SHOAL_UNSET]
    labels: {tier: front}
    cap_add: [net_admin, CHOWN]
    cap_drop: [MKNOD]
    dns: 192.0.2.1
    extra_hosts: ["b:192.0.2.2", "a:192.0.2.3"]
    sysctls: [net.core.somaxconn=512]
    ulimits: {nofile: {soft: 512, hard: 1024}}
    ports: ["8080:80"]
    healthcheck: {test: "true", interval: 100ms, timeout: 60s}
    logging: {driver: json-file, options: {max-size: 1m}}
    networks: {front: {aliases: [www]}, back: }
    volumes: ["data:/data", "./page:/page:ro", /scratch, {type: tmpfs, target: /t, tmpfs: {size: 4096}}]
    secrets: [{source: key, uid: "7", mode: 0400}]
    configs: [{source: page, target: /www/page}]
    deploy:
      labels: [owner=me, shoal.on-partition=keep]
      resources: {limits: {cpus: "0.5", memory: 64M}, reservations: {memory: 8M}}
      restart_policy: {condition: on-failure, delay: 1s}
      placement: {constraints: [node.role == manager], preferences: [{spread: node.labels.zone}]}
      update_config: {order: start-first}
      rollback_config: {parallelism: 0}
  agent:
    image: busybox
    command: sleep 1000
    stop_signal: SIGKILL
    deploy: {mode: global}
networks: {front: {attachable: true}, back: {ipam: {config: [{subnet: 10.77.0.0/24}]}}}
volumes: {data: {labels: [keep=yes]}}
secrets: {key: {file: ./key}}
configs: {page: {file: ./page}}
