# shellcheck shell=bash
# People log in through the provider that the argument names: `oidc_provider` or `keycloak`.
. "${0%/*}/provider/lib.sh"
: "${team:?}"

oidc_provider() {
    issuer=https://127.0.0.1:9441 scopes=(--scope email --scope groups)
    start_oidc_provider
}

keycloak() {
    issuer=https://127.0.0.1:9441/realms/acme scopes=()
    mkdir -p keycloak/data/import
    tar -xzf "${SHOAL_KEYCLOAK:?cargo xtask long installs it}" -C keycloak --strip-components 1
    cp "$repository/tests/it/security/team/provider/realm.json" keycloak/data/import/acme-realm.json
    background keycloak env REDIRECT="https://$port_address/" JAVA_OPTS_APPEND=-XX:TieredStopAtLevel=1 keycloak/bin/kc.sh start-dev \
        --import-realm --http-host 127.0.0.1 --https-port 9441 --https-certificate-file "$PWD/tls.pem" --https-certificate-key-file "$PWD/tls.key"
    soon_seconds=400 soon_pause=1 soon ask_provider "$issuer/.well-known/openid-configuration"
}

browser() { remote "$repository/web/node_modules/.bin/tsx" "$repository/web/test/single-sign-on.ts" "$@"; }
# `log_in ACCOUNT FLAG…` runs the command on that person's computer, confirms its code, and prints what it has said.
log_in() {
    local client
    : >"$1.said"
    as "$1" shoal user login --name team "${@:2}" "$address" >>"$1.said" 2>&1 &
    client=$!
    if ! { (soon grep -q '^  https://' "$1.said") && browser confirm "$(sed -n 's|^  https://|https://|p' "$1.said")" "$1"; }; then
        cat "$1.said"
        return 1
    fi
    wait "$client" || { cat "$1.said"; return 1; }
    cat "$1.said"
}
add_company() { shoal access provider add company --issuer "$issuer" --client-id shoal "${scopes[@]}" "$@"; }

open_port
"$1"

# A provider is added only if it can be used, and its secret is never shown.
refused 'certificate' add_company
refused "reports its issuer as \`$issuer\`" shoal access provider add company --issuer "$issuer/" --client-id shoal --ca provider-ca.pem
refused 'https://' shoal access provider add company --issuer http://127.0.0.1:9441 --client-id shoal
echo wrong >secret
has "https://$port_address/" add_company --ca provider-ca.pem --client-secret-file secret
address=$(shoal user add devs --provider company --claim groups=devs --role deployer --stack shop)
refused 'the provider has refused' as anna shoal user login "$address"
echo 'never shown/+%' >secret
refused '--replace' add_company --ca provider-ca.pem --client-secret-file secret
add_company --ca provider-ca.pem --client-secret-file - --replace <secret
is "company people $issuer 1" shoal access provider ls --format '{{.Name}} {{.Type}} {{.Issuer}} {{.Users}}'
lacks 'never shown' curl -fsS --unix-socket "$HOSTS/manager1/run/shoal.sock" http://shoal/shoal/v1/providers
is '[{"Name":"company"}]' api /shoal/v1/login/providers
is 401 status_of /shoal/v1/providers
refused 'can set them' shoal user add x --provider company --claim preferred_username=anna --role admin
shoal user add ops --provider company --claim groups=ops --role viewer --stack '*'
shoal user add boss --provider company --claim email=boss@example.com --role admin

# The device flow.
has 'Logged in' log_in anna
is 'devs anna' as anna shoal whoami --format '{{.Name}} {{.Subject}}'
is 600 stat -c %a "$(grep -rl shoal_ "$team/anna")"
refused 'permission denied' as anna shoal access provider ls
has 'Logged in' log_in bob --as ops

# The dashboard. Mallory has written the address of the boss into her profile.
has 'deployer of shop' browser dashboard "https://$port_address" anna
has '--provider company --subject mallory' browser dashboard "https://$port_address" mallory

# The redirect is not the request's to choose, and a login can't be finished with the state of another.
begun=$(post browser/begin '{}')
url=$(field URL <<<"$begun")
has "redirect_uri=https%3A%2F%2F${port_address/:/%3A}%2F&" echo "$url"
lacks thief post browser/begin '{}' -H 'X-Forwarded-Host: thief.example'
lacks 'F%2Fthief' post browser/begin '{}' -H 'Host: thief.example'
state=$(grep -oP '[?&]state=\K[^&]*' <<<"$url")
finish() { post browser/finish "{\"Flow\": \"$1\", \"State\": \"$state\", \"Code\": \"x\", \"Issuer\": \"$2\"}"; }
has 'was not started here' finish "$(post browser/begin '{}' | field Flow)" "$issuer"
has 'was not started here' finish "$(field Flow <<<"$begun")" https://thief.example
has 'the provider has refused' finish "$(field Flow <<<"$begun")" "$issuer"

# Removing the provider ends its sessions, also those that wait for something.
as bob shoal events >followed 2>&1 &
following=$!
as anna shoal whoami
refused '--force' shoal access provider rm company
has 'the last admins' shoal access provider rm --force company
has_ended() { ! kill -0 "$following"; }
soon_seconds=10 soon has_ended
refused 'log in again' as anna shoal whoami
is '' shoal user ls -q
