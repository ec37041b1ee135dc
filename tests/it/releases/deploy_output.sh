# shellcheck shell=bash
# The whole output of the README's first deployment, of an unchanged one, and of a one-line release.
# Only the database's image and the place of the backups are stand-ins.
. "${0%/*}/../harness/story.sh"
golden=$(realpath "${0%/*}/deploy_output.txt")
readme=$(realpath "${0%/*}/../../../README.md")
backups=$PWD/backups

export GIT_CONFIG_GLOBAL=/dev/null GIT_AUTHOR_DATE='2027-01-01T00:00:00Z' GIT_COMMITTER_DATE='2027-01-01T00:00:00Z'
commit() { git add -A; git -c user.name=Ann -c user.email=ann@example.com commit -qm "$1"; }
ann() { timeout 90 "$SHOAL" "$@" 8>&- 9<&-; }
unset SHOAL_HOST
ann context create server1 --docker "host=$DOCKER_HOST"

shoal build -qt postgres:17 - <<'END'
FROM busybox
RUN echo postgres:x:70:70::/:/bin/sh >>/etc/passwd \
 && printf '#!/bin/sh\n' >/bin/pg_isready && chmod +x /bin/pg_isready \
 && mkdir -p /var/lib/postgresql/data && echo 17 >/var/lib/postgresql/data/PG_VERSION
CMD ["sh", "-c", "trap exit TERM; sleep 1000 & wait"]
END

in_project shop
git init -q -b main
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
sed -n '/^```yaml/,/^```$/{/^```$/q;/^```/!p}' "$readme" | sed "s|s3:s3.example.com/shop|$backups|" >compose.yaml
printf '%s\n' 'FROM busybox' 'COPY . /www/' \
    'CMD ["sh", "-c", "trap exit TERM; httpd -f -p 8000 -h /www & wait"]' >Dockerfile
echo one >index.html; echo ok >health
printf '%s\n' .env .env.backup >.gitignore
echo DB_PASSWORD=0f3a9c1e7b >.env; echo RESTIC_PASSWORD=5d2e8b4a6c >.env.backup
commit 'Open the shop'

# `deploy TITLE` appends the output to the transcript, without what differs between two runs.
deploy() {
    echo "\$ shoal deploy    # $1" >>../transcript
    ann deploy >../said 2>&1 || fail "$(cat ../said)"
    sed -E -e 's/\([0-9.]+s\)$/(TIME)/' -e "s|$DOCKER_HOST|ADDRESS|" -e 's/\([0-9a-f]{7} on/(COMMIT on/' \
        -e 's/certificate is [a-z]+/certificate is STATE/' ../said >../plain
    # The two services of a first deployment start side by side.
    { grep -v '^Created service' ../plain | sed '/^Stack shop runs\|^Nothing has/,$d'
        grep '^Created service' ../plain | sort || true
        sed -n '/^Stack shop runs\|^Nothing has/,$p' ../plain; } >>../transcript
    cat ../said
}
deploy 'the first deployment'
deploy 'nothing has changed'
echo two >index.html
commit 'Change one line'
deploy 'a release'
if [ -n "${SHOAL_UPDATE_GOLDEN:-}" ]; then cp ../transcript "$golden"; fi
diff -u "$golden" ../transcript
