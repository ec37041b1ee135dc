FROM debian:stable-slim

SHELL ["/bin/bash", "-o", "pipefail", "-c"]
RUN set -eux; \
    apt-get update; \
    apt-get install -y --no-install-recommends tcl; \
    rm -rf /var/lib/apt/lists/*; \
    echo 'puts $tcl_version' | tclsh | grep '^[0-9]'

CMD ["tclsh"]
