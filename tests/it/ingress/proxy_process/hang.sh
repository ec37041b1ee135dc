# shellcheck shell=bash
# A proxy that takes no new state is replaced, and the daemon answers meanwhile.
shop
soon is hello get
proxy=$(pids proxy)
kill -STOP "$proxy"
shoal svc update -d --route-add more.test:8080 shop
says '^shoal_containers' metrics
timeout 90 tail --pid "$proxy" -f /dev/null
soon is hello curl -fsSk -m 20 --resolve more.test:443:127.0.0.1 https://more.test/
soon says '^shoal_proxy_failing 0' metrics

# The supervisor also finds a hung proxy while no daemon runs.
crash
proxy=$(pids proxy)
kill -STOP "$proxy"
timeout 90 tail --pid "$proxy" -f /dev/null
soon is hello get

# `shoal uninstall` removes the run root, and with it the supervisor's socket.
rm "${run:?}"/proxy.sock
soon is_gone
start
shoal leave --force
down
