# shellcheck shell=bash
# What the test scripts about a team share. Plain `shoal` and `docker` are root on manager1, as in all test scripts.
. "${BASH_SOURCE%/*}/../../harness/story.sh"

# Each person and token has a directory of settings here.
team=$PWD/team
# The clients of the port run in this host's network.
client_host=manager1
remote() { nsenter --net="$NETNS/$client_host" timeout "${remote_seconds:-90}" "$@" 8>&- 9<&-; }

# `open_port FLAG…` opens the access port. It sets `port_address` to manager1's IP:PORT, and saves the root as $team/ca.pem.
# shellcheck disable=SC2120 # The flags are optional.
open_port() {
    shoal access open "$@"
    mkdir -p "$team"
    port_address=$(docker node inspect -f '{{.Status.Addr}}' manager1):$(port_setting Port)
    port_setting Root >"$team/ca.pem"
}
port_setting() {
    curl -fsS --unix-socket "$HOSTS/manager1/run/shoal.sock" http://shoal/shoal/v1/access |
        python3 -c 'import json, sys; print(json.load(sys.stdin)[sys.argv[1]])' "$1"
}

# `invite NAME FLAG…` makes a person, and logs it in. Its context has the name `team`.
invite() {
    local link
    link=$(shoal user invite "$@" 2>/dev/null) || { shoal user invite "$@"; return 1; }
    has "$1" as "$1" shoal user login --name team --address "$port_address" "$link"
}

# `new_token NAME FLAG…` makes a token, and prints it.
new_token() {
    local token
    token=$(shoal token create "$@" 2>/dev/null) || { shoal token create "$@"; return 1; }
    mkdir -p "$team/$1"
    echo "$token" >"$team/$1/token"
    echo "{\"HttpHeaders\": {\"Authorization\": \"Bearer $token\"}}" >"$team/$1/config.json"
    echo "$token"
}

# `as NAME COMMAND…` runs a command or a function in which `shoal`, `docker` and `api` are that person or token. A name that
# was never invited has a computer without a login.
# shellcheck disable=SC2317,SC2329 # The command calls these functions.
as() (
    local own=$team/$1
    mkdir -p "$own"
    export DOCKER_CONFIG=$own
    unset DOCKER_HOST
    shoal() { remote "$SHOAL" "$@"; }
    if [ -e "$own/token" ]; then
        SHOAL_TOKEN=$(<"$own/token")
        export SHOAL_TOKEN SHOAL_HOST=tcp://$port_address
        docker() { remote "$DOCKER" --host "$SHOAL_HOST" --tlsverify --tlscacert "$team/ca.pem" "$@"; }
        api_login=(-H "Authorization: Bearer $SHOAL_TOKEN")
    else
        docker() { remote "$DOCKER" --context team "$@"; }
        api_login=(--cert "$(certificates_of "$1")/cert.pem" --key "$(certificates_of "$1")/key.pem")
    fi
    "${@:2}"
)

# `certificates_of NAME` prints the directory with a person's ca.pem, cert.pem and key.pem.
certificates_of() { echo "$team/$1/contexts/tls/$(printf team | sha256sum | cut -d' ' -f1)/docker"; }

# `api PATH CURL_FLAG…` asks the port, without credentials unless it runs in `as`. `status_of` prints only the answer's status.
api_login=()
api() { remote curl -sS --no-alpn --noproxy '*' --cacert "$team/ca.pem" "${api_login[@]}" "${@:2}" "https://$port_address$1"; }
status_of() { api "$@" -o /dev/null -w '%{http_code}'; }
