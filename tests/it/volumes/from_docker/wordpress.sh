# shellcheck shell=bash
# WordPress, nginx and MariaDB move in from Compose on worker2, while a client publishes numbered posts.
. "${0%/*}/../../harness/story.sh"
. "${0%/*}/../../harness/dockerd.sh"
. "${0%/*}/images.sh"

address=$(on worker2 docker info -f '{{.Swarm.NodeAddr}}')
blog() { nsenter --net="$NETNS/worker1" curl -fsS --noproxy '*' --connect-timeout 1 -m 60 "http://$address:8080/$1" "${@:2}"; }
# Notes each post that was confirmed, with the time.
publish() {
    for number in $(seq 3000); do
        [ -e "$LAPTOP/writing" ] || break
        if (is stored blog posts.php -m 5 -d "title=post-$number") 2>/dev/null; then echo "post-$number $EPOCHREALTIME"; fi
        sleep 0.1
    done
}
confirmed=$PWD/confirmed
has_confirmed() { [ "$(wc -l <"$confirmed")" -ge "$1" ]; }

start_dockerd worker2
for name in mariadb wordpress nginx; do
    root_of $name >$name.tar
    real worker2 docker import -c 'CMD ["sh", "-e", "/start"]' $name.tar debian-$name
done
cp -r "${0%/*}/blog" .
real worker2 compose --project-directory blog up -d
soon has 'Information needed' blog wp-admin/install.php?step=1
has 'Success!' blog wp-admin/install.php?step=2 -d 'weblog_title=Blog&user_name=ann&admin_email=ann@example.com'
echo picture >blog/html/wp-content/upload.txt

in_project blog
cp "${0%/*}"/blog/* .
touch "$LAPTOP/writing"
publish >"$confirmed" 8>&- 9<&- &
soon has_confirmed 20
timeout 600 "$SHOAL" --host "$DOCKER_HOST" deploy --from-docker >&2 8>&- 9<&-
soon has_confirmed $(($(wc -l <"$confirmed") + 20))
rm "$LAPTOP/writing"
wait $!

is '' real worker2 docker ps -q
is picture blog wp-content/upload.txt
blog posts.php >stored
cut -d ' ' -f 1 "$confirmed" >titles
no_match -vxFf stored titles
awk 'NR > 1 && $2 - last > gap { gap = $2 - last } { last = $2 }
    END { printf "none of %d posts was lost; %.1f seconds without an answer\n", NR, gap }' "$confirmed" >&2
