FROM debian:stable-slim

RUN set -eux; \
    apt-get update; \
    apt-get install -y --no-install-recommends beanstalkd; \
    rm -rf /var/lib/apt/lists/*

USER nobody:nogroup
WORKDIR /var/lib/queue
VOLUME /var/lib/queue
EXPOSE 11300/tcp
ENTRYPOINT ["beanstalkd", "-b", "."]
