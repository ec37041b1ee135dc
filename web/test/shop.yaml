# What the tests of the dashboard look at.
x-base: &base
  image: busybox
  stop_signal: KILL

services:
  web:
    <<: *base
    command:
      - sh
      - -c
      - >-
        echo "listening on :8080"; httpd -p 8080 -h /tmp; while :; do
        echo "GET /cart/$$RANDOM 200"; echo -e "\033[31m${HOSTILE}\033[0m" >&2; sleep 1; done
    x-routes: [shop.localhost:8080]
    deploy:
      replicas: 3
      update_config: { parallelism: 2, monitor: 100ms }
      rollback_config: { parallelism: 0, monitor: 100ms }
  db:
    <<: *base
    command: sh -c "echo row >/data/rows; exec sleep 9999"
    volumes: [data:/data]
    deploy:
      placement: { constraints: [node.hostname == worker2] }
  queue:
    <<: *base
    command: sleep 9999
    deploy:
      replicas: 5
      update_config: { parallelism: 0, monitor: 100ms }
  report:
    <<: *base
    command: echo done
    deploy:
      mode: replicated-job
      labels: { shoal.schedule: "@daily" }

volumes:
  data:
    x-backup: { to: "${REPOSITORY}" }
