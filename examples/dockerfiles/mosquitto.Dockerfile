FROM debian:stable-slim

ARG PORT=1883
RUN set -eux; \
    apt-get update; \
    apt-get install -y --no-install-recommends mosquitto mosquitto-clients; \
    rm -rf /var/lib/apt/lists/*; \
    install -d -o mosquitto /mosquitto/config /mosquitto/data /mosquitto/log; \
    printf 'listener %s\nallow_anonymous true\n' "$PORT" >/mosquitto/config/mosquitto.conf

VOLUME ["/mosquitto/data", "/mosquitto/log"]
EXPOSE $PORT
CMD ["mosquitto", "-c", "/mosquitto/config/mosquitto.conf"]
