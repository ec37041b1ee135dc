# A registry for images, behind nginx, which asks for the user `admin` and PASSWORD.
services:
  door:
    image: example/nginx
    ports:
      - {target: 80, published: "${PORT:-8087}"}
    configs: [{source: door, target: /etc/nginx/conf.d/default.conf}]
    secrets: [{source: users, uid: "999", mode: 0400}]
    networks: [default, inner]
    depends_on:
      store: {condition: service_healthy}
  store:
    image: example/registry
    environment:
      REGISTRY_STORAGE_DELETE_ENABLED: "true"
    volumes:
      - {type: volume, source: images, target: /data}
    networks: [inner]
    healthcheck: {test: wget -q -O /dev/null 127.0.0.1:5000/v2/, interval: 5s, start_period: 30s, start_interval: 200ms}
networks:
  inner: {internal: true}
volumes:
  images:
secrets:
  users:
    content: "admin:{PLAIN}${PASSWORD:?choose a password}"
configs:
  door:
    content: |
      server {
        listen 80;
        client_max_body_size 0;
        auth_basic registry;
        auth_basic_user_file /run/secrets/users;
        location /v2/ { proxy_pass http://store:5000; proxy_set_header Host $$http_host; }
      }
