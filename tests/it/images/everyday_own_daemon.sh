# shellcheck shell=bash
# The scripts of everyday.rs that start their own daemon.
set -e

# shellcheck disable=SC2064 # The trap keeps the process ids of this moment.
push_through_a_proxy() {
    echo '{version: 0.1, storage: {inmemory: {}}, http: {addr: "127.0.0.1:5000", relativeurls: true}}' >registry.yml
    docker-registry serve registry.yml 2>/dev/null >&2 & registry=$!
    certificate ca; certificate client ca
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=r -keyout r.key -out r.pem \
        -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:registry.test
    mkdir -p /var/lib/nginx
    echo 'daemon off; master_process off; pid pid; events {} http { access_log access.log; server {
            listen 127.0.0.1:443 ssl; ssl_certificate r.pem; ssl_certificate_key r.key;
            ssl_client_certificate ca.pem; ssl_verify_client on;
            location / { proxy_pass http://127.0.0.1:5000; } } }' >nginx.conf
    nginx -p "$PWD" -c nginx.conf -e stderr & trap "kill $! $registry" EXIT
    rm /etc/hosts; echo '127.0.0.1 registry.test' >/etc/hosts
    up; soon curl -kf --cert client.pem --key client.key https://registry.test/v2/
    docker run --name box busybox dd if=/dev/urandom of=/noise bs=1M count=3
    id=$(docker commit box registry.test/own)
    refused certs.d/registry.test/ca.crt docker push registry.test/own
    certs=/etc/docker/certs.d/registry.test; mkdir -p $certs; cp ca.pem $certs/ca.crt
    refused 'No required SSL certificate' docker push registry.test/own
    cp client.pem $certs/client.cert
    refused $certs/client.key docker push registry.test/own
    cp client.key $certs
    docker push registry.test/own
    grep 'PATCH.* 413 ' access.log
    docker rmi registry.test/own; docker pull registry.test/own
    is "${id:?}" docker inspect -f '{{.Id}}' registry.test/own
    down
}

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
# shellcheck disable=SC2034 # The harness reads `via`.
# shellcheck disable=SC2064 # The trap keeps the process ids of this moment.
proxies_of_the_environment() {
    echo '{version: 0.1, storage: {inmemory: {}}, http: {addr: "127.0.0.1:5000", relativeurls: true}}' >registry.yml
    docker-registry serve registry.yml 2>/dev/null >&2 & registry=$!
    mkdir -p /var/lib/nginx
    echo 'daemon off; master_process off; pid pid; events {} http { log_format short "$server_port $request";
            server { listen 127.0.0.1:3128; listen 127.0.0.1:3129; access_log access.log short; client_max_body_size 0;
            location / { proxy_pass http://127.0.0.1:5000; } } }' >nginx.conf
    nginx -p "$PWD" -c nginx.conf -e stderr & trap "kill $! $registry" EXIT
    rm /etc/hosts; echo '127.0.0.1 near.test' >/etc/hosts
    via='env HTTP_PROXY=http://127.0.0.1:3128 https_proxy=http://127.0.0.1:3129 NO_PROXY=near.test'
    up --insecure-registry far.test --insecure-registry near.test:5000; soon curl -f http://127.0.0.1:3128/v2/
    # Only the proxy reaches far.test. It refuses tunnels, so plain HTTP follows.
    docker tag busybox far.test/own; docker push far.test/own
    soon grep '^3129 CONNECT far.test:443 ' access.log
    soon grep '^3128 PUT http://far.test/v2/own/manifests/latest ' access.log
    docker pull near.test:5000/own; docker pull far.test/own
    no_match near.test access.log
    down
}
