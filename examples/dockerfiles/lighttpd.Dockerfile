FROM debian:stable-slim

ENV DOCUMENT_ROOT=/srv/www
RUN set -eux; \
    apt-get update; \
    apt-get install -y --no-install-recommends lighttpd; \
    rm -rf /var/lib/apt/lists/*

WORKDIR $DOCUMENT_ROOT
RUN echo 'It works!' >index.html
COPY <<END /etc/lighttpd/lighttpd.conf
server.document-root = "$DOCUMENT_ROOT"
server.username = "www-data"
server.groupname = "www-data"
index-file.names = ("index.html")
END

EXPOSE 80
CMD ["lighttpd", "-D", "-f", "/etc/lighttpd/lighttpd.conf"]
