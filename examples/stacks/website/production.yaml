# Laid over compose.yaml.
services:
  web:
    environment:
      DEBUG: !reset null
    logging:
      driver: local
      options: {max-size: 5m}
    deploy:
      replicas: 4
      update_config: {parallelism: 2, order: start-first, failure_action: rollback, monitor: 2s}
      rollback_config: {parallelism: 0}
      placement:
        preferences: [{spread: node.labels.zone}]
configs:
  page:
    content: |
      <h1>Welcome</h1> Served by {{.Node.Hostname}}.
