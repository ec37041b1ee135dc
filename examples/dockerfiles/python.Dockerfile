FROM debian:stable-slim

ENV PATH=/usr/local/bin:$PATH \
    LANG=C.UTF-8

RUN set -eux; \
    apt-get update; \
    apt-get install -y --no-install-recommends python3-minimal; \
    rm -rf /var/lib/apt/lists/*; \
    find /usr -depth -name __pycache__ -exec rm -rf '{}' +; \
    ln -s /usr/bin/python3 /usr/local/bin/python; \
    python --version

CMD ["python3"]
