# shellcheck shell=bash
# A viewer and a deployer use the dashboard on the access port. The browser's part is in web/test.
. "${0%/*}/lib.sh"
web=$(realpath "${0%/*}/../../../../web")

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
shoal stack deploy -d --resolve-image never -c compose.yaml blog
shoal stack deploy --resolve-image never -c compose.yaml shop
open_port --name team.test
soon trust
soon remote curl -fsS --noproxy '*' --cacert root.pem --connect-to ::127.0.0.1: -o /dev/null https://team.test:7443/

invite vera --role viewer --stack shop
invite dan --role deployer --stack shop
shoal user grant dan --role viewer --stack blog

# Chromium is told the key of the certificate that curl has just verified.
PORT_KEY=$(remote openssl s_client -connect 127.0.0.1:7443 -servername team.test -alpn http/1.1 2>/dev/null |
    openssl x509 -pubkey -noout | openssl pkey -pubin -outform der | openssl dgst -sha256 -binary | base64)
export PORT_KEY
nsenter --net="$NETNS/manager1" "$web/node_modules/.bin/tsx" "$web/test/port.ts" >&8 <&9
