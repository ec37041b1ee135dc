# shellcheck shell=bash
# CI jobs trade their tokens, forgers try to, and the steps of the GitHub Action deploy a preview.
. "${0%/*}/provider/lib.sh"
: "${team:?}"
github=https://127.0.0.1:9442 gitlab=https://127.0.0.1:9443

open_port
start_oidc_provider
add() { shoal access provider add "$@" --ca provider-ca.pem; }
refused 'is larger than' add endless --type ci --issuer https://127.0.0.1:9444
refused 'status 302' add moved --type ci --issuer https://127.0.0.1:9444/moved
no_match elsewhere provider.log
add github --type github --issuer $github
add people --issuer https://127.0.0.1:9441 --client-id shoal
refused 'needs a numeric id' shoal user add x --provider github --claim repository=acme/shop --role admin
address=$(shoal user add production --provider github --claim repository_id=7 --claim ref=refs/heads/main --role deployer --stack shop)
shoal user add previews --provider github --claim repository_id=7 --claim event_name=pull_request \
    --role deployer --stack 'pr-*' --hostname '*.preview.test'
audience=shoal:${address##*/}

# `signed ISSUER CLAIMS` prints a token. Later claims replace earlier ones.
signed() { ask_provider -H 'Authorization: Bearer runner' "$1/job?audience=$audience&sub=job&$2" | field value; }
push='repository_id=7&ref=refs/heads/main&event_name=push'
trade() { SHOAL_ID_TOKEN=$1 as job shoal user login --ci --print-token "$address"; }
with_session() { SHOAL_TOKEN=$1 SHOAL_HOST=$address as job shoal "${@:2}"; }

# A token works once, and its session ends with a logout.
token=$(signed $github "$push")
session=$(trade "$token")
is 'production job' with_session "$session" whoami --format '{{.Name}} {{.Subject}}'
minutes=$((($(date -d "$(with_session "$session" whoami --format '{{.ExpiresAt}}')" +%s) - $(date +%s)) / 60))
[[ $minutes == 2[89] || $minutes == 30 ]]
refused 'used already' trade "$token"
with_session "$session" user logout
refused 'log in again' with_session "$session" whoami
refused 'used already' trade "$token"
is '' find "$team/job" -type f

# Good signatures, but not for this cluster, this repository or this event.
refused 'issued for another audience' trade "$(signed $github "$push&audience=shoal:other")"
refused '--claim repository_id=8 --claim event_name=push' trade "$(signed $github "$push&repository_id=8")"
refused 'no user matches' trade "$(signed $github "$push&event_name=pull_request_target")"
refused 'no user matches' trade "$(signed $github '')"
refused 'no provider for jobs' trade "$(signed $gitlab "$push")"
refused 'no provider for jobs' trade "$(signed $github "$push&iss=https://127.0.0.1:9441")"
add gitlab --type gitlab --issuer $gitlab
refused 'does not publish' trade "$(signed $gitlab "$push&iss=$github")"
has "$audience" shoal user add lab --provider gitlab --claim project_id=7 --claim ref=main --role viewer --stack shop
lab='project_id=7&ref=main&pipeline_source=push'
refused 'no user matches' trade "$(signed $gitlab "$lab&ref_type=tag")"
is lab with_session "$(trade "$(signed $gitlab "$lab&ref_type=branch")")" whoami --format '{{.Name}}'

# Forged tokens. Those with unknown keys don't make the manager ask the provider each time, nor anybody else.
base64url() { basenc --base64url -w 0 | tr -d =; }
token=$(signed $github "$push")
with_header() { echo "$(printf %s "$1" | base64url).${token#*.}"; }
unsigned=$(with_header '{"alg":"none"}')
refused 'signed with a public key' trade "${unsigned%.*}."
refused 'signed with a public key' trade "$(with_header '{"alg":"HS256"}')"
refused 'signature of the token is wrong' trade "$(with_header '{"alg":"RS256","jku":"https://127.0.0.1:9441/elsewhere"}')"
reads() { grep -c '^9442 /jwks' provider.log; }
before=$(reads) began=$SECONDS
for id in {1..12}; do
    has 'does not publish' post job "{\"Token\": \"$(with_header "{\"alg\":\"RS256\",\"kid\":\"$id\"}")\"}"
done
(($(reads) - before <= 2 + (SECONDS - began) / 10))
no_match elsewhere provider.log

# The provider's next key is accepted automatically, and its previous key no longer is.
ask_provider $github/rotate
soon_pause=1 soon trade "$(signed $github "$push")"
refused 'does not publish' trade "$token"

# A release whose archive has only a link to the program under test.
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' "$repository/Cargo.toml")
name=shoal-$version-linux-$(dpkg --print-architecture)
mkdir -p release "$name" runner
printf '#!/bin/sh\nexec %s "$@"\n' "$SHOAL" >"$name/shoal"
tar -czf "release/$name.tar.gz" "$name"
sed "s|@VERSION@|$version|; s|@URL@|file://$PWD/release|; s|@CHECKSUMS@|$(cd release && sha256sum -- *.tar.gz)|" \
    "$repository/packaging/install.sh" >release/install.sh
(cd release && sha256sum install.sh >SHA256SUMS)
for key in ours theirs; do minisign -G -W -p $key.pub -s $key.key; done
minisign -S -s ours.key -m release/SHA256SUMS

# What GitHub's runner gives the action's steps.
export GITHUB_ACTION_PATH=$repository/action RUNNER_TEMP=$PWD/runner
export GITHUB_PATH=$PWD/path GITHUB_OUTPUT=$PWD/output GITHUB_STEP_SUMMARY=$PWD/summary
install() { env INPUT_VERSION= INPUT_RELEASE_URL="file://$PWD/release" INPUT_RELEASE_KEY="$(tail -n 1 ours.pub)" "$@" "$GITHUB_ACTION_PATH/install.sh"; }
refused 'is not signed with' install INPUT_RELEASE_KEY="$(tail -n 1 theirs.pub)"
refused 'does not have version 9.9.9' install INPUT_VERSION=9.9.9
install INPUT_VERSION=
echo 'echo forged' >>release/install.sh
refused 'wrong checksum' install
is 1 lines cat path

step() (
    unset DOCKER_HOST
    remote env -C project PATH="$(<path):$PATH" DOCKER_CONFIG="$PWD/runner/settings" SSL_CERT_FILE="$PWD/provider-ca.pem" \
        ACTIONS_ID_TOKEN_REQUEST_URL="$github/job?sub=pr&repository_id=7&event_name=pull_request" ACTIONS_ID_TOKEN_REQUEST_TOKEN=runner \
        INPUT_ADDRESS="$address" INPUT_STACK=pr-1 INPUT_COMMAND=deploy INPUT_EXPIRES=3d INPUT_FILES='the file.yaml' \
        INPUT_TOKEN= INPUT_USER= INPUT_ARGUMENTS= SITE=pr-1.preview.test "$@" "$GITHUB_ACTION_PATH/deploy.sh"
)
mkdir project
printf 'FROM scratch\nCOPY busybox /\nCOPY index.html /site/\n' >project/Dockerfile
cp "$(command -v busybox)" project
echo previewed >project/index.html
cat >'project/the file.yaml' <<'END'
services:
  web:
    build: .
    command: /busybox httpd -f -p 8080 -h /site
    stop_signal: SIGKILL
    x-routes: ["${SITE}:8080,tls=off"]
    deploy:
      update_config: {monitor: 100ms}
END
step
has '### Plan' cat summary
is url=http://pr-1.preview.test cat output
soon is previewed remote curl -fsS -H 'Host: pr-1.preview.test' http://127.0.0.1/
is '' shoal user ls previews -q
no_match -rE 'shoal_[0-9a-f]{64}' runner summary output

refused '--role deployer --stack shop' step INPUT_STACK=shop INPUT_COMMAND=plan
# shellcheck disable=SC2016 # It must stay text.
refused 'pr-$(touch ran)' step INPUT_STACK='pr-$(touch ran)' INPUT_COMMAND=plan
is '' find . -name ran
refused 'id-token: write' step ACTIONS_ID_TOKEN_REQUEST_URL=

# A stored token works too, and outlives the job.
stored=$(shoal token create cleaner --role deployer --stack 'pr-*')
step INPUT_COMMAND=remove INPUT_TOKEN="$stored"
soon is '' docker service ls -q
refused 'shoal token rm' with_session "$stored" user logout
with_session "$stored" whoami

# A provider that hangs has turns of its own, and holds up no other login.
has URL post browser/begin '{}'
kill -STOP "${started[0]}"
waiting=()
for number in {1..17}; do
    post device/begin '{}' --interface 127.6.6.6 >"hanging$number.out" 2>&1 &
    waiting+=($!)
done
( soon grep -q 'too many logins are in progress' hanging{1..17}.out && has people api /shoal/v1/login/providers -m 3 ) && held_up=no || held_up=yes
kill -CONT "${started[0]}"
wait "${waiting[@]}"
is no echo "$held_up"
