# shellcheck shell=bash
# Ways to a daemon: the name `docker`, contexts, plugins, ssh and TLS.
socket=${DOCKER_HOST#unix://}
unset DOCKER_HOST SHOAL_HOST
mkdir -p ours "$DOCKER_CONFIG/cli-plugins"
ln -s "$(command -v shoal)" ours/docker
works() { echo through | prints through "$@" run -i --rm busybox cat; }
DOCKER_HOST=unix://$socket works ours/docker
prints 'Docker version [0-9][0-9].*' ours/docker -v

# Both clients read what the other has stored.
shoal context create near --description 'this host' --docker "host=unix://$socket"
works docker --context near
docker context export near - | shoal context import copy -
docker context use copy
works shoal
DOCKER_CONTEXT=absent refused 'not found' ours/docker ps
refused 'in use' shoal context rm copy
# From its first choice on, `shoal` has a current context of its own.
shoal context use near
prints near shoal context show
prints copy ours/docker context show
shoal context rm -f copy
shoal context use default
prints $'default\nnear' docker context ls -q

# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
printf '#!/bin/sh\necho "$DOCKER_HOST $*"\n' >"$DOCKER_CONFIG/cli-plugins/docker-hello"
chmod +x "$DOCKER_CONFIG/cli-plugins/docker-hello"
SHOAL_HOST=unix:///there prints 'unix:///there -D hello --to you' shoal -D hello --to you

# In place of a login, this `ssh` runs the remote command here, where `docker` is Shoal.
mkdir remote
cat >remote/ssh <<END
#!/bin/sh
while [ "\$1" != far ]; do shift; done; shift
PATH=$PWD/ours:\$PATH DOCKER_HOST=unix://$socket exec sh -c "\$*"
END
chmod +x remote/ssh
PATH=$PWD/remote:$PATH works docker -H ssh://me@far
PATH=$PWD/remote:$PATH works shoal -H "ssh://me@far:22$socket"
PATH=$PWD/remote:$PATH shoal -H "ssh://me@far:22$socket" doctor --report
grep -q '^ok  *kernel' shoal-report-*.txt
grep -q '^settings ' shoal-report-*.txt

certificate() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$1" -out "$1.pem" "${@:2}"; }
certificate ca -keyout ca.key
certificate stranger -keyout stranger.key
certificate cert -keyout key.pem -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1
socat -t 60 openssl-listen:2376,fork,cert=cert.pem,key=key.pem,cafile=ca.pem "unix:$socket" &
export DOCKER_HOST=tcp://127.0.0.1:2376 DOCKER_TLS_VERIFY=1 DOCKER_CERT_PATH=$PWD
soon ours/docker ps
works ours/docker
refused 'certificate' ours/docker --tlscacert stranger.pem ps
refused 'certificate' ours/docker -H tcp://localhost ps
ours/docker --tlscacert stranger.pem --tlsverify=false ps
ours/docker context create secure
unset DOCKER_HOST DOCKER_TLS_VERIFY DOCKER_CERT_PATH
docker -c secure ps
works shoal -c secure
