# An MQTT broker, and a sensor on every node that publishes the node's load.
services:
  broker:
    image: example/mosquitto
    ports: ["${PORT:-8089}:1883"]
    configs: [{source: broker, target: /etc/mosquitto.conf}]
    networks:
      default: {aliases: [mqtt]}
    healthcheck: {test: mosquitto_pub -t health -n, interval: 5s, start_period: 30s, start_interval: 200ms}
  sensor:
    image: example/mosquitto
    command: [sh, -c, 'while mosquitto_pub -h mqtt -r -t "$$TOPIC" -m "$$(cat /proc/loadavg)" || true; do sleep 5; done']
    environment:
      TOPIC: "${SITE:-home}/{{.Node.Hostname}}/load"
    init: true
    depends_on:
      broker: {condition: service_healthy, restart: true}
    deploy:
      mode: global
      update_config: {parallelism: 0}
configs:
  broker:
    content: |
      listener 1883
      allow_anonymous true
