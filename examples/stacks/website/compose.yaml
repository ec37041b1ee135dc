# A static site. For production: shoal stack deploy -c compose.yaml -c production.yaml website
services:
  web:
    image: example/nginx
    ports: ["${PORT:-8086}:80"]
    configs: [{source: page, target: /usr/share/nginx/html/index.html}]
    environment: [DEBUG=1]
    stop_signal: SIGQUIT
    healthcheck: {test: wget -q -O /dev/null 127.0.0.1, interval: 2s, start_period: 30s, start_interval: 200ms}
configs:
  page:
    template_driver: golang
    content: |
      <h1>A draft</h1>
