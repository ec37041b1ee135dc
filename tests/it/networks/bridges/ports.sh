# shellcheck shell=dash
# The scripts of ports.rs.
set -e

# shellcheck disable=SC2086 # `way` is a list of words.
published_ports() {
    neighbour; docker network create --ipv6 --subnet fd05::/64 dual
    serve four -p 8004:80; serve six --network dual -p 8006:80
    is '0.0.0.0:8004 [::]:8004' shoal port four 80
    for way in 'host 127.0.0.1' 'host [::1]' 'wan 192.0.2.1' 'wan [fd02::1]' 'four 192.0.2.1' 'six 192.0.2.1' 'six [fd02::1]'; do
        is four get $way:8004; is six get $way:8006
    done
    has 192.0.2.2 get wan 192.0.2.1:8006/cgi-bin/who; has fd02::2 get wan '[fd02::1]:8006/cgi-bin/who'
    serve near -p 127.0.0.1:8001:80 -p '[::1]:8002:80' -p 0.0.0.0:8004-8006:80
    for place in 127.0.0.1:8001 '[::1]:8002' 192.0.2.1:8005; do is near get host "$place"; done
    for place in 192.0.2.1:8001 '[fd02::1]:8002' '[fd02::1]:8005'; do silent wan "$place"; done
    at wan sh -ec 'ip addr flush dev lo; busybox sysctl -qw net.ipv4.conf.eth0.route_localnet=1'
    silent wan 127.0.0.1:8001
    refused 'already allocated by container near' inside true -p 8000:1 -p 8002:2
    docker rm -f four; serve next -p 8000:80 -p 8004:80; is next get host '[::1]:8004'
    has 'not published' post /v1.41/containers/create '{"Image": "busybox", "Cmd": ["true"],
            "HostConfig": {"PortBindings": {"80/tcp": [{}]}}}'
}
