# shellcheck shell=bash
# Each process that is using a port is reported, and keeps the port. The routes work as soon as the last one has gone.
python3 -m http.server 443 --bind 127.0.0.1 &
python=$!
soon curl -fs http://127.0.0.1:443/
docker run -d --name old -p 80:80 --stop-signal KILL busybox sleep 600
shop
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
soon says 'routes need port 80, which is in use by the container `old`' shoal route ls
says '^shoal_proxy_failing 1' metrics
docker rm -f old
soon says "routes need port 443, which is in use by the process .python3. (pid $python)" shoal route ls
curl -fso /dev/null http://127.0.0.1:443/
shoal svc rm shop
soon says '^shoal_proxy_failing 0' metrics
kill $python

shoal svc create --name traefik --no-resolve-image --stop-signal KILL -p 443:443 busybox sleep 600
shop
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
soon says 'routes need port 443, which is in use by the service `traefik`' shoal route ls
shoal svc rm traefik
soon is hello get
says '^shoal_proxy_failing 0' metrics
refused 'port is already allocated' docker run --rm -p 443:80 busybox true

# A firewall that closes the ports is named, with the command that opens them.
nft 'add table inet filter; add chain inet filter input { type filter hook input priority 0; }; add rule inet filter input iifname != lo tcp dport 443 drop'
says 'port 443/tcp is closed' shoal info
says 'port 443/tcp is closed' shoal svc create -d --name blog --no-resolve-image --stop-signal KILL --route blog.test:80 busybox sleep 600

# `shoal uninstall` ends the proxy in this way, even if its supervisor has died.
down
pids proxy-keeper | xargs kill -9
dockerd --cgroup-parent "${cgroup:?}" --exec-root "${run:?}" --data-root /var/lib/node --stop-containers
soon is_gone
