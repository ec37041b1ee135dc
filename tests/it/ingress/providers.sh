# shellcheck shell=bash
# The DNS providers for a test script: Knot on port 5353, and the stand-ins of provider_api.py, which write to it.
# The test script defines `outside COMMAND…`, which runs a command in the network of the host that has these servers, and
# sets `background_in` to the same network.

# `name_server ZONE…` starts Knot. A file `ZONE.zone` may hold first records. The secret `tsig` gets the key `shoal`.
name_server() {
  local zone key
  key=$(head -c 32 /dev/urandom | base64)
  printf %s "$key" | shoal secret create tsig -
  cat >knot.conf <<END
server:
  listen: 0.0.0.0@5353
  rundir: $PWD
database:
  storage: $PWD
key:
  - id: shoal
    algorithm: ${tsig_algorithm:-hmac-sha256}
    secret: $key
acl:
  - id: signed
    key: shoal
    action: update
  - id: local
    address: 127.0.0.1
    action: update
zone:
END
  for zone; do
    printf '@ 10 SOA ns a 1 60 60 60 1\n@ 10 NS ns\nns 10 A 127.0.0.1\n' >>"$zone.zone"
    printf '  - domain: %s\n    storage: %s\n    acl: [signed, local]\n' "$zone" "$PWD" >>knot.conf
  done
  background knot knotd -c knot.conf
  for zone; do soon has "ns.$zone" lookup "$zone" NS; done
}

# `lookup NAME TYPE` prints what Knot answers.
lookup() { outside dig +short -p 5353 @127.0.0.1 "$@"; }

# `provider_apis ZONE…` starts the stand-ins. The secret `token` gets the token that they accept.
provider_apis() {
  openssl rand -hex 20 >api.token
  shoal secret create token api.token
  background api python3 "${BASH_SOURCE%/*}/provider_api.py" "$@"
  soon cloudflare zones
}

# `cloudflare PATH [CURL-OPTION…]` calls that API as the zones' owner would. Both APIs show the same records.
cloudflare() {
  outside curl -fsS --noproxy '*' -m 10 -H "Authorization: Bearer $(cat api.token)" -H 'Content-Type: application/json' \
    "http://127.0.0.1:8099/client/v4/$1" "${@:2}"
}

# `owner_adds NAME TYPE VALUE [PROXIED]` adds a record to the first zone of the stand-ins.
owner_adds() {
  cloudflare "zones/$(printf %032x 60)/dns_records" \
    -d "{\"name\":\"$1\",\"type\":\"$2\",\"content\":\"${3//\"/\\\"}\",\"ttl\":3600,\"proxied\":${4:-false}}"
}

# `use_provider rfc2136|cloudflare|hetzner ADDRESS [OPTION…]` gives the cluster the provider at that address.
use_provider() {
  case $1 in
    rfc2136) shoal cert config --dns-server "$2:5353" --dns-key shoal:tsig "${@:3}" ;;
    cloudflare) shoal cert config --dns-cloudflare token --dns-api "http://$2:8099/client/v4" "${@:3}" ;;
    hetzner) shoal cert config --dns-hetzner token --dns-api "http://$2:8099/v1" "${@:3}" ;;
  esac
}
