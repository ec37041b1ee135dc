# shellcheck shell=dash
# The scripts of cache.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
# shellcheck disable=SC2154 # The test or its prelude sets `hub`.
set -e

# shellcheck disable=SC2126 # `grep -c` would fail for a count of zero.
cached_copy() {
    mkdir tree; echo t >tree/t; echo 1 >changing; echo k >kept
    steps 'COPY changing /' 'RUN mkdir /app; cat /changing >/app/seen' 'COPY --link tree /var/' 'COPY kept /app/' 'COPY tree /new/dir'
    layers() { shoal inspect built -f '{{range slice .RootFS.Layers 3}}{{.}} {{end}}'; }
    cached() { build "$@" >../said && grep 'Using cache' ../said | wc -l; }
    build; before=$(layers)
    echo 2 >changing; touch -d 2001-01-01 kept tree/t
    is 3 cached; is "$(one_line "$before")" layers; is '2 t k t' within 'cat /app/seen /var/t /app/kept /new/dir/t'
    is "$(build -q)" build -q
    steps 'RUN touch /a' 'FROM busybox AS second' 'COPY --from=first /a /' 'RUN touch /b'
    build; is 1 ran --no-cache-filter second
}

copy_on_other_ground() {
    echo k >kept
    on() { steps "RUN $1" 'COPY kept /app'; build; is "$2" within "$3"; }
    on 'mkdir /app' 755 'test -f /app/kept; stat -c %a /app'
    on 'mkdir -m 700 /app' 700 'stat -c %a /app'
    on 'busybox ln -s /var /app' k 'cat /var/kept'
    on 'mkdir /app; busybox ln -s /etc/passwd /app/kept' k 'cat /app/kept'
    on true k 'cat /app'
}

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
# shellcheck disable=SC2044 # The names of these files are plain.
cache_in_a_registry() {
    echo 1 >input; unique='cat /proc/sys/kernel/random/uuid'
    steps "RUN $unique >/one" 'FROM busybox' 'COPY --from=first /one /' "RUN $unique >/two" 'COPY input /' 'RUN cat /input >/out'
    forget() { shoal rmi built; shoal image prune -f; shoal builder prune -af; }
    has 'failed to import the cache' build --cache-from "$hub/c:max" --cache-to "type=registry,ref=$hub/c:max,mode=max" --cache-to type=inline
    id=$(build -q); made=$(within 'echo $(cat /one /two)')
    forget; is 0 ran --cache-from "type=registry,ref=$hub/c:max"; is "${id:?}" build -q --cache-from "$hub/c:max"
    # A build that names no source does not get what another one has imported.
    is 3 ran
    forget; echo 2 >input; is 1 ran --cache-from "$hub/c:max"; is "$made 2" within 'cat /one /two /out'

    steps "RUN $unique >/one"; build --cache-to "$hub/c:min"
    shoal build -t "$hub/app" --push .; shoal rmi "$hub/app"
    forget; is 0 ran --cache-from "$hub/c:min"
    forget; is 0 ran --cache-from "$hub/app"
    # A layer that is not what its manifest says is only a miss.
    for blob in $(find ../registry -name data); do ! gzip -t <"$blob" 2>/dev/null || echo lie | gzip >"$blob"; done
    forget; is 1 ran --cache-from "$hub/c:min"; has '[Warning] failed to get layer' cat ../said
    refused 'cache type `s3` is not supported' build --cache-to type=s3
    refused '' build --cache-to 127.0.0.1:1/c
    has 'failed to export the cache' build --cache-to ref=127.0.0.1:1/c,ignore-error=true
}

# shellcheck disable=SC2044 # The names of these files are plain.
cache_in_a_directory() {
    steps 'RUN cat /proc/sys/kernel/random/uuid >/once; head -c 3000000 /dev/urandom >/large'
    forget() { shoal rmi built; shoal image prune -f; shoal builder prune -af; }
    has 'contains no build cache' build --cache-from type=local,src=../cache --cache-to type=local,dest=../cache
    once=$(within 'cat /once'); build --cache-to type=local,dest=../cache,mode=max
    has shoal.steps skopeo inspect --config --raw oci:../cache:latest
    forget; is 0 ran --cache-from type=local,src=../cache; is "${once:?}" within 'cat /once'
    for blob in $(find ../cache/blobs -size +2M); do echo lie >"$blob"; done
    forget; is 1 ran --cache-from type=local,src=../cache; has '[Warning] content has the digest' cat ../said

    # An export repairs a damaged blob, and follows no link.
    save() { build --cache-to type=local,dest=../cache; }
    save; large=$(find ../cache/blobs -size +2900k -size -3000k); echo lie >"$large"
    echo mine >../victim; ln -sf ../victim ../cache/oci-layout
    save; is mine cat ../victim; is "${large##*/} $large" sha256sum "$large"
    rm "$large"; mkfifo "$large"
    forget; is 1 ran --cache-from type=local,src=../cache; has 'is not a regular file' cat ../said
    mkdir ../elsewhere; rm -r ../cache/blobs; ln -s ../elsewhere ../cache/blobs
    refused 'is a link' save; is '' ls ../elsewhere
}
