# shellcheck shell=bash
# examples/django and examples/nextjs, with their Dockerfiles unchanged. The stand-ins for their base images have the real pip and npm,
# which install from the packages that xtask has downloaded.
. "$(dirname "$0")/../harness/story.sh"

examples=$(realpath "$(dirname "$0")/../../../examples")

image() { CLIENT=$SHOAL SHOAL_HOST=$DOCKER_HOST sh "$examples/compose/images.sh" "$@" 8>&- 9<&-; }
# A build can take longer than the function `shoal` allows.
slow_shoal() { timeout 900 "$SHOAL" --host "$DOCKER_HOST" "$@" 8>&- 9<&-; }
sql() { shoal svc exec db psql -qAtc "$1"; }

# `request PATH [OPTION…]` sends a request through the proxy. Let's Encrypt can't be reached, so the certificate is a temporary one.
request() {
    nsenter --net="$NETNS/manager1" curl -sSk --noproxy '*' -m 30 --resolve app.test:443:127.0.0.1 \
        -b "$LAPTOP/cookies" -c "$LAPTOP/cookies" "${credentials[@]}" "${@:2}" "https://app.test$1" 8>&- 9<&-
}
credentials=()
status() { request "$@" -o /dev/null -w '%{http_code}\n'; }
# `link TEXT` prints the first link of the front page that contains the text.
link() { request / -f | grep -o "href=\"[^\"]*$1[^\"]*" | sed -n '1s/^href="//p' | grep .; }

# Copies an example, and fills in its `.env` as the README says.
copy_example() {
    local repository=$PWD/repository
    head -c 3000000 /dev/urandom >"$LAPTOP/upload.bin"
    in_project "$1"
    cp -r "$examples/$1/." .
    sed -E -e 's/^(SECRET_KEY|DB_PASSWORD|BACKUP_PASSWORD)=$/&0123456789abcdef/' -e 's/^DOMAIN=.*/DOMAIN=app.test/' \
        -e "s|^BACKUP_TO=.*|BACKUP_TO=$repository|" .env.example >.env
}

deploy() { lacks WARNING slow_shoal deploy; }

# The front page links to the newest upload, and to a style sheet.
files_are_served() {
    request "$(link /documents/[0-9a-f])" -f -o "$LAPTOP/download.bin"
    cmp "$LAPTOP/upload.bin" "$LAPTOP/download.bin" >&2
    has system-ui request "$(link '\.css')" -f
}

# `release STACK` deploys the changed project while a client keeps using it. No request fails, and the database does not restart.
release() {
    local client started old
    old=$(containers "$1_web")
    started=$(sql 'select pg_postmaster_start_time()')
    lacks WARNING slow_shoal deploy --plan
    (for _ in $(seq 2000); do [ ! -e "$LAPTOP/enough" ] || break; status / || true; sleep 0.5; done >"$LAPTOP/statuses") 8>&- 9<&- &
    client=$!
    deploy
    kill -0 $client
    touch "$LAPTOP/enough"
    wait $client
    is 200 sort -u "$LAPTOP/statuses"
    is "$started" sql 'select pg_postmaster_start_time()'
    # The old task stops only after the new one has started.
    soon is false docker inspect -f '{{.State.Running}}' "$old"
    [[ $(docker inspect -f '{{.State.StartedAt}}' "$(containers "$1_web")") < $(docker inspect -f '{{.State.FinishedAt}}' "$old") ]]
}

# `backups STACK DIRECTORY`: the database passes its restore test, and deleted uploads are restored.
backups() {
    soon shoal volume backup "$1_data"
    soon shoal volume verify "$1_data"
    soon shoal volume backup "$1_uploads"
    shoal svc exec web find "$2" -type f -exec rm {} +
    shoal volume restore "$1_uploads"
    soon is 200 status /
    files_are_served
}

# `post PATH OPTION…` submits a form with Django's CSRF token.
post() { status "$@" -H 'Origin: https://app.test' -F "csrfmiddlewaretoken=$(token)"; }
token() { awk '$6 == "csrftoken" { print $7 }' "$LAPTOP/cookies"; }

# `base_image INSTALLATION PROGRAM` makes the directory `base`: a root file system with an installation of conda-forge in /usr/local.
base_image() {
    mkdir -p base/{bin,etc,root,usr/bin,usr/local}
    mkdir -m 1777 base/tmp
    cp "$(command -v busybox)" base/bin/
    base/bin/busybox --install base/bin
    ln -s /bin/env base/usr/bin/env
    printf '%s\n' root:x:0:0::/root:/bin/sh node:x:1000:1000::/home/node:/bin/sh nobody:x:65534:65534::/nonexistent:/bin/false >base/etc/passwd
    printf '%s\n' root:x:0: node:x:1000: nogroup:x:65534: >base/etc/group
    cp -a "$1/bin" "$1/lib" base/usr/local/
    # The C library is this machine's. Native modules also load librt and libresolv.
    # shellcheck disable=SC2046 # ldd lists several files.
    cp -L --parents $(ldd "$1/bin/$2" | grep -v -F "$1" | grep -o '[[:space:]]/[^ ]*') /lib/*-linux-gnu/lib{rt.so.1,resolv.so.2} base
}

# `import_base NAME OPTION…` imports the directory `base` as an image.
import_base() {
    tar -C base --owner 0 --group 0 -c . | slow_shoal import -c 'ENV PATH=/usr/local/bin:/usr/bin:/bin' "${@:2}" - "$1"
    rm -r base
}

django() {
    image postgres:17
    base_image "${SHOAL_PYTHON:?run this test with cargo xtask}" python3
    sed -i '1c #!/usr/local/bin/python3' base/usr/local/bin/pip
    cp -r "$SHOAL_DJANGO_PACKAGES" base/wheels
    cp -L --parents /usr/share/zoneinfo/UTC base
    import_base python:3.15-slim -c 'ENV PIP_NO_INDEX=1 PIP_FIND_LINKS=/wheels PIP_COMPILE=0 PYTHONTZPATH=/usr/share/zoneinfo'
    copy_example django
    deploy
    is nobody shoal svc exec web whoami
    lacks 0123456789abcdef shoal svc inspect web migrate db

    # Logging in needs the CSRF check to pass behind the proxy.
    shoal svc exec web env DJANGO_SUPERUSER_PASSWORD=for-anna python manage.py createsuperuser --no-input --username anna --email anna@app.test
    soon is 302 status /
    is 200 status /admin/login/
    is 302 post /admin/login/ -F username=anna -F password=for-anna
    is 302 post / -F title=first -F "file=@$LAPTOP/upload.bin"
    files_are_served

    sed -i '/^    file = /a\    pages = models.IntegerField(db_default=7, editable=False)' documents/models.py
    cat >documents/migrations/0002_pages.py <<'END'
from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("documents", "0001_initial")]
    operations = [migrations.AddField("document", "pages", models.IntegerField(db_default=7, editable=False))]
END
    sed -i 's/{{ document.title }}/& has {{ document.pages }} pages/' documents/templates/documents/index.html
    release django
    has 'first has 7 pages' request /
    files_are_served
    # The migrations match the models.
    shoal svc exec web python manage.py makemigrations --check
    backups django media
}

nextjs() {
    image postgres:17
    base_image "${SHOAL_NODEJS:?run this test with cargo xtask}" node
    cp -r "$SHOAL_NEXTJS_PACKAGES" base/root/.npm
    import_base node:26-slim -c 'ENV npm_config_offline=true'

    copy_example nextjs
    # The password is `for-anna`.
    # shellcheck disable=SC2016 # The dollar signs are part of the hash.
    sed -i "s|^LOGIN='|&"'anna:$2b$04$6Y9Hu48aJbecMN8dm/Bxwe6PsW.Z3gWOXOMVcf4JMP7ImV.pF8jZW|' .env
    deploy
    is node shoal svc exec web whoami
    lacks 0123456789abcdef shoal svc inspect web migrate db

    soon is 401 status /
    credentials=(-u anna:for-anna)
    is 400 status /documents -F title=first
    is 403 status /documents -F title=first -H 'Sec-Fetch-Site: cross-site'
    is 303 status /documents -F title=first -F "file=@$LAPTOP/upload.bin"
    is 404 status /documents/unknown
    files_are_served

    echo 'alter table documents add column pages int not null default 7;' >migrations/002_pages.sql
    sed -i "s/select id, title/select id, title || ' has ' || pages || ' pages' as title/" app/page.js
    release nextjs
    has 'first has 7 pages' request /
    files_are_served
    backups nextjs uploads
}

for part in "$@"; do $part; done
