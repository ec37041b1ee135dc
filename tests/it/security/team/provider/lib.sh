# shellcheck shell=bash
# Providers of OpenID Connect on manager1's loopback, with certificates from a CA of their own.
# shellcheck source-path=SCRIPTDIR/..
. "${BASH_SOURCE%/*}/../lib.sh"
repository=$(realpath "${BASH_SOURCE%/*}/../../../../..")
unset HTTPS_PROXY https_proxy ALL_PROXY all_proxy

# shellcheck disable=SC2154 # The trap assigns it.
trap 'failed=$?; trap - ERR; set +e; [ $failed = 0 ] || tail -n 20 ./*.log >&2; kill "${started[@]}" 2>/dev/null; exit $failed' EXIT
background_in=(nsenter --net="$NETNS/manager1")
ask_provider() { remote curl -fsS --cacert provider-ca.pem "$@"; }

new_key=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes)
openssl req -x509 "${new_key[@]}" -keyout provider-ca.key -out provider-ca.pem -subj /CN=authority 2>/dev/null
openssl req -x509 "${new_key[@]}" -keyout tls.key -out tls.pem -subj /CN=provider -CA provider-ca.pem -CAkey provider-ca.key \
    -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:false 2>/dev/null

# server.js says which provider has which port.
start_oidc_provider() {
    : "${SHOAL_OIDC_PROVIDER:?cargo xtask test installs it}"
    background provider node "$repository/tests/it/security/team/provider/server.js" "https://$port_address/"
    soon ask_provider https://127.0.0.1:9443/.well-known/openid-configuration
}

# `post PATH JSON CURL_FLAG…` asks a route of a login, without credentials.
post() { api "/shoal/v1/login/$1" -H 'Content-Type: application/json' -d "$2" "${@:3}"; }
field() { python3 -c 'import json, sys; print(json.load(sys.stdin)[sys.argv[1]])' "$1"; }
