FROM debian:stable-slim

# Debian's base has the interpreter already.
WORKDIR /usr/src/app
ONBUILD COPY . .
ONBUILD RUN for file in *.pl; do perl -c "$file"; done
CMD ["perl", "-v"]
