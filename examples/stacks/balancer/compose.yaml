# HAProxy on a port of every node. It finds the tasks of `web` by DNS, and checks them itself.
services:
  haproxy:
    image: example/haproxy
    ports:
      - {target: 8000, published: "${PORT:-8088}", mode: host}
    configs: [{source: haproxy, target: /etc/haproxy.cfg}]
    depends_on: [web]
    deploy: {mode: global}
  web:
    image: example/nginx
    deploy:
      replicas: ${REPLICAS:-2}
      endpoint_mode: dnsrr
configs:
  haproxy: {file: haproxy.cfg}
