# shellcheck shell=dash
# The scripts of ca.rs.
set -e

rotate_to_own_root() {
    openssl ecparam -name prime256v1 -genkey -out ca.key
    openssl ecparam -name prime256v1 -genkey -out other.key
    openssl req -x509 -key ca.key -subj /CN=own -days 800 -out ca.crt
    docker swarm ca --rotate --ca-cert ca.crt --ca-key other.key 2>&1 | grep 'would not accept'
    docker swarm ca --rotate --ca-cert ca.crt --ca-key ca.key
    docker node inspect -f '{{.Description.TLSInfo.TrustRoot}}' worker1 | grep . | cmp - ca.crt
    docker swarm ca | cmp - ca.crt
}
