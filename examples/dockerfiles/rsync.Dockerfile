FROM debian:stable-slim

RUN set -eux; \
    apt-get update; \
    apt-get install -y --no-install-recommends rsync; \
    rm -rf /var/lib/apt/lists/*

COPY --link <<END /etc/rsyncd.conf
[share]
path = /share
comment = Files for everybody
END

VOLUME /share
EXPOSE 873
CMD ["rsync", "--daemon", "--no-detach", "--log-file=/dev/stdout"]
