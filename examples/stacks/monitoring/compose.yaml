# Prometheus, and an exporter on every node that it finds by DNS. A changed configuration is reloaded without a restart.
services:
  prometheus:
    image: example/prometheus
    ports: ["${PORT:-8083}:9090"]
    configs: [{source: prometheus, target: /etc/prometheus.yml}]
    volumes: ["metrics:/data"]
    healthcheck: {test: wget -q -O /dev/null 127.0.0.1:9090/-/ready, interval: 2s, start_period: 1m, start_interval: 500ms}
    depends_on: [exporter]
    deploy:
      placement:
        constraints: [node.role == manager]
      resources:
        reservations: {memory: 64m}
  exporter:
    image: example/prometheus
    command: prometheus-node-exporter --path.procfs=/host/proc --collector.disable-defaults --collector.loadavg --collector.meminfo
    hostname: "{{.Node.Hostname}}"
    user: app
    volumes: ["/proc:/host/proc:ro"]
    deploy: {mode: global}
configs:
  prometheus:
    x-on-change: signal=HUP
    content: |
      global: {scrape_interval: ${INTERVAL:-5s}}
      scrape_configs:
        - job_name: nodes
          dns_sd_configs: [{names: [tasks.exporter], type: A, port: 9100, refresh_interval: 5s}]
volumes:
  metrics:
