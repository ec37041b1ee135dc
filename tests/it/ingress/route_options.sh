# shellcheck shell=bash
# shellcheck disable=SC2016 # Single quotes hold plain backticks, and commands that are expanded later.
# The options of routes that change requests and responses, from a stack and from Traefik's labels to the answer.
. "${0%/*}/../harness/story.sh"

# `get HOST[/PATH] [OPTION…]` prints the head and the body of the answer.
get() { nsenter --net="$NETNS/manager1" curl -sSik --noproxy '*' -m 20 --connect-to ::127.0.0.1: "${@:2}" "https://$1" | tr '[:upper:]' '[:lower:]'; }
options() { shoal route inspect --pretty "$1"; }
change() { shoal svc update -d --route-add "$1" shop_web; }

echo '<h1>oops</h1>' >oops.html
cat >serve <<'END'
mkdir -p /www/cgi-bin
cd /www
seq 2000 >long.txt
echo 'page of errors' >404.html
printf '#!/bin/sh\nprintf "Content-Type: text/plain\\r\\n\\r\\n"; env\n' >cgi-bin/env
chmod +x cgi-bin/env
exec httpd -f
END
cat >shop.yaml <<'END'
services:
  web:
    image: busybox
    command: [sh, /serve]
    configs: [serve]
    stop_signal: SIGKILL
    # One route fails on purpose.
    x-judge: off
    x-routes:
      - host: shop.test
        port: 80
        compress: true
        request_headers: {X-Role: guest, Cookie: ""}
        cors: ["https://app.test"]
        cors_methods: [GET, PUT]
        cors_max_age: 10m
        error_page: oops
        error_statuses: [404, 500-599]
      - slow.test:80,rate-limit=2/h
      - secure.test:80,protocol=https,error-page=oops
configs: {oops: {file: ./oops.html}, serve: {file: ./serve}}
END
shoal stack deploy -c shop.yaml shop
soon has 'content-encoding: gzip' get shop.test/long.txt --compressed -H 'Accept-Encoding: gzip'
has http_x_role=guest get shop.test/cgi-bin/env -H 'X-Role: root'
lacks http_cookie get shop.test/cgi-bin/env -b a=1
has 'access-control-max-age: 600' get shop.test -X OPTIONS -H 'Origin: https://app.test' -H 'Access-Control-Request-Method: PUT'
soon has 'http/2 200' get slow.test/long.txt
soon has 'retry-after: ' get slow.test/long.txt

# The page comes with the status, and the failure is counted. This task speaks no TLS.
has '<h1>oops</h1>' get shop.test/missing
soon has 'http/2 502' get secure.test
has '<h1>oops</h1>' get secure.test
soon eval '[ "$(shoal route ls -f host=secure.test --format "{{.Errors}}")" -ge 2 ]'
echo 'back at noon' | shoal config update shop_oops -
soon has 'back at noon' get shop.test/missing
refused 'in use by route' shoal config rm shop_oops

# Docker's client keeps the options, and an unrelated change frees no client.
before=$(shoal svc inspect -f '{{json .Spec.Shoal.Routes}}' shop_web)
update --label-add other=1 shop_web
is "$before" shoal svc inspect -f '{{json .Spec.Shoal.Routes}}' shop_web
has 'rate-limit=2/h' options slow.test
change more.test:80
soon has 'http/2 200' get more.test/long.txt
has 'http/2 429' get slow.test/long.txt

refused 'only the proxy sets this header' change a.test:80,request-header=Content-Length:0
refused 'browsers reject that combination' change 'a.test:80,cors=*,cors-credentials'
refused 'or an origin such as' change a.test:80,cors=https://app.test/
refused '`rate-burst` needs a limit' change a.test:80,rate-burst=5
refused 'route `a.test`: `error-status` needs `error-page`' change a.test:80,error-status=404
refused 'route `a.test`: `5xx`: expected a status' change a.test:80,error-page=shop_oops,error-status=5xx
refused 'config `missing` does not exist' change a.test:80,error-page=missing

# A service without a route makes the pages of Traefik's middleware `errors`, on another node.
shoal network create -d overlay net
labelled() { shoal svc create -d --network net --stop-signal KILL -l traefik.enable=true -l "traefik.http.services.$1.loadbalancer.server.port=80" --name "$@"; }
labelled pages --constraint node.role==worker --config source=shop_serve,target=/serve busybox sh /serve
labelled blog -l 'traefik.http.routers.blog.rule=Host(`blog.test`)' -l traefik.http.routers.blog.middlewares=sorry \
  -l traefik.http.middlewares.sorry.errors.status=404 -l traefik.http.middlewares.sorry.errors.service=pages \
  -l 'traefik.http.middlewares.sorry.errors.query=/{status}.html' busybox httpd -f -h /etc
has 'pages for errors' shoal swarm update --traefik-labels --force
soon has 'page of errors' get blog.test/missing
has 'http/2 404' get blog.test/missing
shoal svc scale -d pages=0
soon lacks 'page of errors' get blog.test/missing
