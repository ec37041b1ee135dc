FROM debian:stable-slim

RUN set -eux; \
    apt-get update; \
    apt-get install -y --no-install-recommends sqlite3; \
    rm -rf /var/lib/apt/lists/*

WORKDIR /db
RUN sqlite3 main.db <<END
CREATE TABLE fish (name);
INSERT INTO fish VALUES ('herring');
END

VOLUME /db
ENTRYPOINT ["sqlite3", "main.db"]
