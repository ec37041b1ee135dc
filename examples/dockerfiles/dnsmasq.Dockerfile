FROM debian:stable-slim

RUN set -eux; \
    apt-get update; \
    apt-get install -y --no-install-recommends dnsmasq-base; \
    rm -rf /var/lib/apt/lists/*

EXPOSE 53 53/udp
ENTRYPOINT ["dnsmasq", "--keep-in-foreground", "--log-facility=-"]
CMD ["--no-resolv", "--address=/example.test/192.0.2.1"]
