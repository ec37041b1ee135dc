# shellcheck shell=bash
# shellcheck disable=SC2016 # The backticks and each `$` in single quotes are for another program.
# Users and tokens, from the invitation to the removal.
. "${0%/*}/lib.sh"

name_of() { as "$1" shoal whoami -f '{{.Name}}'; }
log_in() { as "$1" shoal user login --name team "$2"; }
post() { api "$1" -H 'Content-Type: application/json' -d "$2" "${@:3}"; }
field() { python3 -c 'import json, sys; print(json.load(sys.stdin)[sys.argv[1]])' "$1"; }

is 'root true' shoal whoami -f '{{.Name}} {{.Admin}}'
refused 'shoal access open' shoal user invite anna --role viewer --stack shop
refused 'shoal access open' shoal token create ci --role viewer --stack shop
open_port

refused 'needs stacks' shoal user invite anna --role deployer
refused "can't be limited" shoal user invite anna --role admin --stack shop
refused 'is reserved' shoal user invite root --role viewer --stack shop
refused 'within 366 days' shoal token create ci --role viewer --stack shop --expires 400d
is '' shoal user ls -q

# These expire while the rest goes on.
late=$(shoal user invite late --role viewer --stack shop --valid 1s)
new_token brief --role viewer --stack shop --expires 1s

# Of several computers that race for one link, one gets in.
link=$(shoal user invite anna --role deployer --stack 'shop*')
has invited shoal user ls
log_in anna "$(sed -E "s|/[0-9a-f]{64}/|/$(printf '%064d' 0)/|" <<<"$link")" >wrong.out 2>&1 && exit 1
has 'not the cluster that this login is for' cat wrong.out
no_match -E 'Is it running|unexpected error' wrong.out
for racer in 1 2 3 4; do
    { log_in "racer$racer" "$link" >"racer$racer.out" 2>&1 && echo "racer$racer" >>winners || true; } &
done
wait
is 1 lines cat winners
is 3 lines grep -l 'was used already' racer?.out
rm -r "$team/anna"
mv "$team/$(<winners)" "$team/anna"
is anna name_of anna
has 'deployer in shop*' as anna shoal whoami
is 600 stat -c %a "$(certificates_of anna)/key.pem"

# Docker's client takes the context, and also the plain files.
docker config create --label com.docker.stack.namespace=bank bank_page /etc/hostname
as anna docker config create --label com.docker.stack.namespace=shop shop_page /etc/hostname
is shop_page as anna docker config ls --format '{{.Name}}'
is shop_page remote env DOCKER_HOST="tcp://$port_address" DOCKER_TLS_VERIFY=1 DOCKER_CERT_PATH="$(certificates_of anna)" \
    "$DOCKER" config ls --format '{{.Name}}'

# A certificate is public, and an invitation is only good for being traded.
laptop=$(shoal user invite anna)
is 401 status_of /shoal/v1/whoami -H "Authorization: Bearer ${laptop##*/}"
is 401 status_of /shoal/v1/whoami -H "Authorization: Bearer $(grep -v -- ----- "$(certificates_of anna)/cert.pem" | tr -d '\n')"

# A second computer. Its link is not spent on a context that is in use, and the first login stays.
refused 'is logged in as `anna`' log_in anna "$laptop"
refused 'exists already' shoal user invite anna --role admin
log_in laptop "$laptop"
is anna name_of laptop
is 2 shoal user ls --format '{{if eq .Name "anna"}}{{.Logins}}{{end}}'
shoal user rm anna --login "$(shoal user ls -q anna | tail -1)"
refused 'ask an admin' name_of laptop
is anna name_of anna
log_in laptop "$(shoal user invite anna)"
cp -a "$team/laptop" "$team/copy"
as laptop shoal user logout
is default as laptop shoal context ls -q
refused 'ask an admin' name_of copy

# An answer may be lost, so the same trade can be repeated. Another certificate gets nothing.
again=$(shoal user invite anna)
trade() { post /shoal/v1/login/invitation "{\"Invitation\": \"${again##*/}\", \"Certificate\": \"$1\"}"; }
has '"anna"' trade AAAA
has '"anna"' trade AAAA
has 'was used already' trade BBBB

# A token needs nothing but the address, and never falls back on a context.
token=$(new_token ci --role viewer --stack shop)
is ci name_of ci
has 'ci viewer in shop in 3 months' shoal token ls --format '{{.Name}} {{.Grants}} {{.Expires}}'
is shop_page as ci docker config ls --format '{{.Name}}'
refused 'SHOAL_HOST' as anna remote env SHOAL_TOKEN="$token" "$SHOAL" whoami
refused 'not a complete token' as ci remote env SHOAL_TOKEN="${token%?}" "$SHOAL" whoami
refused 'is a user' shoal token rm anna

# Only admins hand out access.
refused '--role admin' as anna shoal token create mine --role viewer --stack shop
refused '--role admin' as anna shoal user invite anna
refused '--role admin' as anna shoal user grant anna --role deployer --stack bank
refused '--role admin' as anna shoal user ls
invite boss --role admin
as boss shoal user grant ci --role viewer --stack bank
is 'bank_page shop_page' sorted as ci docker config ls --format '{{.Name}}'
refused 'no such grant' shoal user revoke ci --stack 'ban*'
is 'ci: viewer in shop' shoal user revoke ci --stack bank
is shop_page as ci docker config ls --format '{{.Name}}'

# A browser's session comes from a link that works once, makes no further one, and ends with its parent.
code=$(as anna api /shoal/v1/browser-links -X POST | field URL)
code=${code##*=}
session=$(post /shoal/v1/login/link "{\"Code\": \"$code\"}" | field Token)
has 'was used already' post /shoal/v1/login/link "{\"Code\": \"$code\"}"
has '"anna"' api /shoal/v1/whoami -H "Authorization: Bearer $session"
is 403 status_of /shoal/v1/browser-links -X POST -H "Authorization: Bearer $session"
as anna shoal user logout
is 401 status_of /shoal/v1/whoami -H "Authorization: Bearer $session"

soon refused 'has expired' name_of brief
refused 'has expired' log_in late "$late"
has expired shoal token ls
new_token brief --role viewer --stack shop
is brief name_of brief

# Logins survive a restart. No secret is in what the daemon has written, or in its answers to admins.
host restart manager1
soon is ci name_of ci
{ shoal user ls anna; shoal token ls --format json; shoal events --since 1h --until "$(this_moment)"; } >shown
for secret in "${token##*_}" "${session##*_}" "${link##*/}" "${laptop##*/}" "$code"; do
    no_match -rlF -D skip "$secret" shown "$HOSTS"/manager1/*.log "$HOSTS/manager1/data"
done

# A cluster that goes on from one copy of its state names all who may log in.
shoal token rm ci
refused 'ask an admin' name_of ci
has 'are valid again: anna, boss, late, brief' shoal init --force-new-cluster

# An admin's open invitations end with it, and its removal says what stays.
soon is boss name_of boss
left=$(as boss shoal user invite anna)
has 'shoal audit --user boss' shoal user rm boss
refused 'ask an admin' log_in thief "$left"

# A user that is made again has none of the old logins.
shoal user invite boss --role admin
refused 'ask an admin' name_of boss
