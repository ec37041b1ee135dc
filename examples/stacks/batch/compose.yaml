# A pipeline of jobs: one fills a queue, three work it off, and one writes the result. Another COUNT runs it again.
x-step: &step
  image: example/redis
  entrypoint: [sh, -ec]
services:
  queue:
    image: example/redis
    ports: ["${PORT:-8090}:6379"]
    volumes: ["queue:/data"]
    healthcheck: {test: [CMD, redis-cli, ping], interval: 2s, start_period: 30s, start_interval: 200ms}
  fill:
    <<: *step
    command: ["redis-cli -h queue del numbers sum; redis-cli -h queue rpush numbers $$(seq ${COUNT:-10})"]
    restart: on-failure:3
    depends_on:
      queue: {condition: service_healthy}
  work:
    <<: *step
    command: ['while n=$$(redis-cli -h queue lpop numbers) && [ "$$n" ]; do redis-cli -h queue incrby sum $$((n * n)); done']
    scale: 3
    depends_on:
      fill: {condition: service_completed_successfully, restart: true}
  report:
    <<: *step
    command: ['redis-cli -h queue set report "the squares add up to $$(redis-cli -h queue get sum)"']
    depends_on:
      work: {condition: service_completed_successfully, restart: true}
    deploy: {mode: replicated-job}
volumes:
  queue:
