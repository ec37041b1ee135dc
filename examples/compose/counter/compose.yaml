# A page view counter: nginx in front of an application that can be scaled, and Redis on a network that only the application can reach.
services:
  proxy:
    image: example/nginx
    ports: ["${PORT:-8080}:80"]
    volumes: ["./proxy.conf:/etc/nginx/conf.d/default.conf:ro"]
    networks: [front]
    depends_on:
      app: {condition: service_healthy}
    restart: unless-stopped
  app:
    image: example/redis
    command: httpd -f -v -p 8000 -h /www
    init: true
    user: app
    read_only: true
    cap_drop: [ALL]
    volumes: ["./visit.sh:/www/cgi-bin/index.cgi:ro"]
    networks: [front, back]
    healthcheck: {test: redis-cli -h store ping, interval: 1s, retries: 30}
    depends_on:
      store: {condition: service_healthy}
  store:
    image: example/redis
    volumes: ["visits:/data"]
    networks: [back]
    healthcheck: {test: [CMD, redis-cli, ping], interval: 1s, retries: 30}
networks:
  front:
  back: {internal: true}
volumes:
  visits:
