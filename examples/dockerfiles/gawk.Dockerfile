FROM debian:stable-slim

# Only the program stays of what is installed here.
RUN set -eux; \
    apt-get update; \
    apt-get install -y --no-install-recommends gawk bc figlet; \
    rm -rf /var/lib/apt/lists/*; \
    echo '6 * 7' | bc | figlet -f term >/etc/motd; \
    apt-get purge -y --auto-remove bc figlet

ENTRYPOINT ["gawk"]
