FROM debian:stable-slim

RUN <<END
set -eux
apt-get update
apt-get install -y --no-install-recommends tinyproxy-bin
rm -rf /var/lib/apt/lists/*
END

COPY <<END /etc/tinyproxy.conf
Port 8888
Timeout 600
END

USER 65534
EXPOSE 8888
CMD ["tinyproxy", "-d", "-c", "/etc/tinyproxy.conf"]
