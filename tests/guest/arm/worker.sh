# shellcheck shell=bash
# Runs in the guest for ARM: a daemon on the switch of the playground, which mixed.sh commands through a port.
set -e
ip address add 10.99.0.200/24 dev eth0
ip link set eth0 up
ip route add default dev eth0
socat -t 60 TCP-LISTEN:2375,fork,reuseaddr UNIX-CONNECT:/run/shoal.sock 2>/dev/null &
# The other cases use the kernel's WireGuard.
shoal daemon --socket /run/shoal.sock --advertise-addr 10.99.0.200 --wireguard userspace
