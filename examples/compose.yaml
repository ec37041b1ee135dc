# The smallest stack. It needs only the image that image.sh builds.
services:
  web:
    image: example/busybox
    command: serve
    ports:
      - "8070:8080"
    healthcheck:
      test: wget -q -O /dev/null http://127.0.0.1:8080/
      interval: 1s
    deploy:
      replicas: 2
