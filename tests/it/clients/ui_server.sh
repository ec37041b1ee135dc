# shellcheck shell=bash
# `shoal ui` over ssh, with a script in place of the page.
. "${0%/*}/../harness/story.sh"

cat >stack.yml <<'END'
services:
  web:
    image: busybox
    command: [sh, -c, 'echo $$GREETING; exec sleep 600']
    environment: {GREETING: hello}
    stop_signal: SIGKILL
    secrets: [filed, inline]
    deploy: {placement: {constraints: [node.role == worker]}, update_config: {monitor: 100ms}}
secrets: {filed: {file: ./filed}, inline: {content: sesame-inline}, unused: {file: ./missing}}
END
echo sesame-filed >filed
shoal stack deploy --resolve-image never -c stack.yml shop 2>warnings
# An edit that read this file would change the secret.
echo changed >filed
shoal run -d --name plain --stop-signal KILL busybox sleep 600

# In place of a login, this `ssh` runs the remote command here, and notes its process.
mkdir remote
cat >remote/ssh <<END
#!/bin/sh
echo \$\$ >>"$PWD/logins"
exec "$SHOAL" --host "$DOCKER_HOST" system dial-stdio
END
chmod +x remote/ssh
PATH=$PWD/remote:$PATH OPERATOR=private timeout 120 python3 "${0%/*}/ui_server.py" 8>&- 9<&-
