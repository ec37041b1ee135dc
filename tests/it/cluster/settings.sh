# shellcheck shell=bash
# The scripts of settings.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
# shellcheck disable=SC2154 # The test or its prelude sets `flags`, `worker` and `beside`.
set -e

# shellcheck disable=SC2086 # `flags` is a list of words.
start_daemon() {
    ln -s "$1" bin/shoal; export SHOAL_HOST=unix:///run/docker.sock
    api() { curl -sS --unix-socket /run/docker.sock -H Content-Type:application/json "http://x$1" ${2:+-d "$2"}; }
    task() { docker exec "$(docker ps -qf "label=com.docker.swarm.service.name=$1" | head -1)" "${@:2}"; }
    up --wireguard userspace $flags
}

external_authority() {
    docker swarm init
    join() { shoal -H "unix://$worker" join --token "$(shoal join-token -q worker)" "$(docker info -f '{{.Swarm.NodeAddr}}')"; }
    openssl req -x509 -newkey rsa:3072 -nodes -days 800 -subj /CN=company -keyout root.key -out root.pem
    certificate signer root
    (docker swarm ca; cat root.pem) >callers.pem
    echo '{"signing": {"default": {"expiry": "24h", "usages": ["signing", "server auth"]}, "profiles":
                {"node": {"expiry": "24h", "usages": ["signing", "server auth", "client auth"]}}}}' >config.json
    ca=protocol=cfssl,url=https://localhost:8888/api/v1/cfssl/sign
    refused 'an external CA must sign' shoal swarm ca --rotate --ca-cert root.pem
    refused 'the request failed' shoal swarm ca --rotate --ca-cert root.pem --external-ca $ca
    cfssl serve -ca root.pem -ca-key root.key -config config.json -tls-cert signer.pem -tls-key signer.key \
        -mutual-tls-ca callers.pem 2>cfssl.log &
    signer=$!
    soon refused 'client auth' shoal swarm ca --rotate --ca-cert root.pem --external-ca $ca
    docker swarm ca --rotate -d --ca-cert root.pem --external-ca $ca,profile=node
    soon is "$(cat root.pem)" docker swarm ca
    join; soon is 'Ready Ready' eval 'docker node ls --format {{.Status}} | xargs'
    soon openssl verify -CAfile root.pem /var/lib/*/certs/node.crt
    # The rotation's last step may come between the client's read and its write.
    soon refused 'an external CA must sign' shoal swarm update --external-ca none
    shoal swarm backup --key-file key backup
    refused 'not a swarm manager' shoal -H "unix://$worker" swarm backup --key-file unused backup
    [ ! -e unused ]
    shoal -H "unix://$worker" leave; kill $signer; wait $signer || true
    nodes=$(docker node ls -q | sort)
    refused 'no external CA signed' join
    is "$nodes" eval 'docker node ls -q | sort'
    # A service that fails after one certificate is enough for a join.
    cfssl serve -port 8889 -ca root.pem -ca-key root.key -config config.json -tls-cert signer.pem -tls-key signer.key \
        2>cfssl.log &
    signer=$!
    once() { socat TCP-LISTEN:8888,reuseaddr TCP:127.0.0.1:8889 & soon eval 'ss -tln | grep :8888'; join; }
    soon eval 'ss -tln | grep :8889'; soon once
    shoal -H "unix://$worker" leave; kill $signer; wait $signer || true
    # A survivor needs no new certificate.
    docker swarm init --force-new-cluster
    docker swarm leave --force; down
}

data_path_port() {
    docker swarm init
    is 4789 docker info -f '{{.Swarm.Cluster.DataPathPort}}'
    soon eval 'ss -uln | grep ":4789 "'
    # The first request after a restart waits for the manager.
    down; up --wireguard userspace; docker node ls
    docker swarm leave --force
    mkdir -p /var/lib/docker/swarm; touch /var/lib/docker/swarm/docker-state.json
    docker swarm init
    soon eval 'ss -uln | grep ":4790 " && ! ss -uln | grep ":4789 "'
    docker swarm leave --force; down
}

damaged_record() {
    refused 'at least four times' eval "api /swarm/init '{\"Spec\":{\"Raft\":{\"HeartbeatTick\":3}}}'; false"
    ip addr add 192.0.2.7/32 dev lo
    api /swarm/init '{"DataPathPort":4242,"DataPathAddr":"192.0.2.7","Spec":{"Raft":{"ElectionTick":20,"HeartbeatTick":2}}}'
    docker swarm update --max-snapshots 2 --dispatcher-heartbeat 5s
    put() { curl -s -o /dev/null -w '%{http_code}' -X PUT --unix-socket /run/docker.sock "http://x/volumes/data$1"; }
    is 400 put; is 404 put '?version=1'
    raft() { docker info -f '{{with .Swarm.Cluster.Spec.Raft}}{{.ElectionTick}} {{.HeartbeatTick}} {{.KeepOldSnapshots}}{{end}}'; }
    is '20 2 2' raft
    grep 'heartbeat.*200ms' daemon.log
    down; for record in /var/lib/*/node.json; do rm "$record"; echo damage >"$record"; done
    up --wireguard userspace
    soon eval 'ss -uln | grep :4242'; soon is '20 2 2' raft
    is 2 grep -c 'heartbeat.*200ms' daemon.log
    docker swarm leave --force; down
}

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
bridge_of_the_cluster() {
    refused "invalid data path address" docker swarm init --data-path-addr 0.0.0.0
    docker swarm init
    create() { docker service create -d --no-resolve-image --name "$1" --stop-signal KILL "${@:2}" busybox sh -c 'echo hello >/tmp/index.html; httpd -f -h /tmp'; }
    docker network create --config-only --subnet 10.66.0.0/24 here
    docker network create -d bridge --scope swarm --config-from here lan
    docker network create -d overlay wide
    mkdir -p shared/part; echo inner >shared/part/file; docker volume create -o type=none -o o=bind -o "device=$PWD/shared" data
    create a --network lan
    create b --network wide --network name=lan,alias=bee -p 8080:80
    soon is hello task a wget -qO- bee
    task a ip -4 addr | grep 10.66.0.
    soon is hello curl -s -m 2 127.0.0.1:8080
    is 'bridge swarm' docker network ls -f name=lan --format '{{.Driver}} {{.Scope}}'
    is 2 docker network inspect lan -f '{{len .Containers}}'
    docker network inspect wide -f '{{range .Containers}}{{.Name}} {{end}}' | grep wide-endpoint
    refused 'in use by services `a`, `b`' docker network rm lan
    docker service rm a b
    soon is '' ip route show 10.66.0.0/24
    docker network rm lan here

    # A spec comes back as it was sent.
    reserve='"Resources":{"Reservations":{"GenericResources":[{"NamedResourceSpec":{"Kind":"gpu","Value":"two"}}]}}'
    api /services/create '{"Name":"c","TaskTemplate":{'"$reserve"',"ContainerSpec":{"Image":"busybox","StopSignal":"KILL","Args":["sleep","600"],
            "Mounts":[{"Type":"volume","Source":"data","Target":"/d","VolumeOptions":{"Subpath":"part"}}]}}}'
    api /services/c >spec; grep '"Value":"two"' spec; no_match -e Placement -e EndpointSpec spec
    soon is two task c sh -c 'echo $DOCKER_RESOURCE_GPU'
    soon is inner task c cat /d/file
    create d --generic-resource gpu=1 --replicas 2
    soon eval 'shoal svc explain d | grep "not enough free .gpu. on 1 node"'
    soon is one task d sh -c 'echo $DOCKER_RESOURCE_GPU'
    docker swarm leave --force; down
}

kinds_of_root_keys() {
    docker swarm init
    join() { shoal -H "unix://$1" join --token "$2" "$(docker info -f '{{.Swarm.NodeAddr}}')"; }
    first=$(shoal join-token -q worker)
    openssl genrsa -traditional -out rsa.key 2048
    openssl genrsa -out weak.key 1024
    openssl ecparam -name secp384r1 -genkey -out p384.key
    for key in rsa weak p384; do openssl req -x509 -key $key.key -days 800 -subj /CN=$key -out $key.pem; done
    rotate() { shoal swarm ca --rotate --ca-cert "$1.pem" --ca-key "$2.key"; }
    refused 'RSA of 2048' rotate weak weak
    refused 'would not accept' rotate rsa p384
    rotate rsa rsa
    openssl verify -CAfile rsa.pem /var/lib/*/certs/node.crt
    join "$worker" "$(shoal join-token -q worker)"
    rotate p384 p384
    openssl verify -CAfile p384.pem /var/lib/*/certs/node.crt
    soon is 'Ready Ready' eval 'docker node ls --format {{.Status}} | xargs'

    # A daemon on the same machine can't have the port. A token for another root is the worse of the two faults.
    refused 'remote CA does not match fingerprint' join "$beside" "$first"
    refused 'failed to open the control port' join "$beside" "$(shoal join-token -q worker)"
    is 2 eval 'docker node ls -q | wc -l'
    docker swarm leave --force; down
}
