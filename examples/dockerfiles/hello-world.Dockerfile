FROM debian:stable-slim AS compiler

RUN set -eux; \
    apt-get update; \
    apt-get install -y --no-install-recommends tcc libc6-dev; \
    rm -rf /var/lib/apt/lists/*

FROM compiler AS build
WORKDIR /src
COPY <<'END' hello.c
#include <stdio.h>
int main(void) { return puts("Hello from a container!") < 0; }
END
RUN --network=none tcc -o hello hello.c

FROM debian:stable-slim
COPY --from=build --chmod=555 /src/hello /
CMD ["/hello"]
