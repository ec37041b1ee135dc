# shellcheck shell=bash
# A viewer and a deployer use the dashboard on the access port. The browser's part is in web/test.
. "${0%/*}/../prelude.sh"
web=$(realpath "${0%/*}/../../../../web")
here() { nsenter --net="$NETNS/manager1" "$@"; }

cat >compose.yaml <<'END'
services:
  web:
    image: busybox
    command: sh -c 'echo started; exec sleep 9999'
    stop_signal: SIGKILL
    environment: {KEY: hunter2}
    deploy: {update_config: {monitor: 100ms}}
END
shoal stack allow shop --image busybox
shoal stack deploy -d --resolve-image never -c compose.yaml bank
shoal stack deploy --resolve-image never -c compose.yaml shop
shoal access open --name team.test
soon trust
soon here curl -fsS --noproxy '*' --cacert root.pem --connect-to ::127.0.0.1: -o /dev/null https://team.test:7443/

for user in vera:viewer dan:deployer; do
    link=$(shoal user invite "${user%:*}" --role "${user#*:}" --stack shop | head -n 1)
    here env DOCKER_CONFIG="$PWD/${user%:*}" "$SHOAL" user login --address 127.0.0.1 "$link" 8>&- 9<&-
done

# Chromium is told the key of the certificate that curl has just verified.
PORT_KEY=$(here openssl s_client -connect 127.0.0.1:7443 -servername team.test -alpn http/1.1 2>/dev/null |
    openssl x509 -pubkey -noout | openssl pkey -pubin -outform der | openssl dgst -sha256 -binary | base64)
export PORT_KEY
here "$web/node_modules/.bin/tsx" "$web/test/port.ts" >&8 <&9
