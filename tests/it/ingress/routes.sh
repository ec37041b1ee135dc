# shellcheck shell=bash
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
# Routes are declared by flags, by a label and in a stack, and what can't be honoured is refused. One host is enough.
. "${0%/*}/../harness/story.sh"

names() { shoal route ls -q "$@"; }
row() { shoal route ls -f "host=$1" --format "$2"; }
idle() { shoal svc create -d --replicas 0 --name "$@" busybox true; }
change() { shoal svc update -d "$@"; }

# A change of routes replaces no task.
shoal svc create -d --name web --stop-signal KILL --route Shop.test:8080 busybox httpd -f -p 8080 -h /etc
soon is 'web :8080 1 valid' row shop.test '{{.Service}} {{.Target}} {{.Tasks}} {{.Certificate}}'
soon is serving row shop.test '{{.State}}'
task=$(shoal svc ps -q web)
has 'shop.test/api:8080,strip-prefix' shoal svc update --plan --route-add shop.test/api:8080,strip-prefix web
is shop.test names
change --route-add shop.test/api:8080,strip-prefix --route-add www.shop.test,redirect=shop.test web
is 'shop.test shop.test/api www.shop.test' names
change --route-add 'shop.test:8080/api,"header=Cache-Control: a, b",tls=off' web
is 'tls=off,header=Cache-Control:a, b' shoal route ls --format '{{if eq .Name "shop.test/api"}}{{.Options}}{{end}}'
is "$task" shoal svc ps -q web
is "web.1 manager1 $task" shoal route inspect -f '{{range .Backends}}{{.Name}} {{.NodeName}} {{.TaskID}}{{end}}' shop.test
has 'valid, from ' shoal route inspect --pretty shop.test
refused 'no such route: `shop.test/x`' shoal route inspect shop.test/x

# An update that fails later does not take them along.
change --update-failure-action rollback --update-monitor 100ms --update-order start-first web
change --route-add shop.test/admin:8080,allow=10.0.0.0/8 web
has 'port 8080 is also published' shoal svc update --plan --publish-add 8080:8080 web
has 'treat `shop.test/v1/admin` as a protected path' shoal svc update --plan --route-add shop.test/v1:8080,strip-prefix web
change --entrypoint /missing web
soon is rollback_completed state web
is 'shop.test shop.test/admin shop.test/api www.shop.test' names

# Docker's client keeps them, and changes them by the label.
update --label-add other=1 web
is 'tls=off,header=Cache-Control:a, b' shoal route ls --format '{{if eq .Name "shop.test/api"}}{{.Options}}{{end}}'
create blog --replicas 0 -l 'shoal.routes=blog.test:80; *.blog.test:81' busybox true
is '*.blog.test blog.test' names -f service=blog
has 'service `blog` is scaled to zero' shoal route ls
is stopped row blog.test '{{.State}}'
update --label-rm shoal.routes blog
is '' names -f service=blog
refused 'all routes go into `shoal.routes`' update --label-add shoal.route=blog.test:80 blog

refused 'route `shop.test` belongs to service `web`, so `thief`' idle thief --route shop.test.:80
refused 'given twice' idle bad --route a.test:80 --route a.test/:81
refused 'add the port' idle bad --route a.test
refused 'is not a host name' idle bad --route a_b.test:80
refused 'is not a path prefix' idle bad --route a.test/../b:80
refused 'unknown option `alow`' idle bad --route a.test:80,alow=10.0.0.0/8
refused 'has host bits set' idle bad --route a.test:80,allow=10.0.0.1/8
refused 'only the proxy sets this header' idle bad --route a.test:80,header=Content-Length:0
refused 'redirects to itself' idle bad --route a.test,redirect=a.test
refused '`auth-header` needs `forward-auth`' idle bad --route a.test:80,auth-header=X-User
refused 'network `host`' idle bad --route a.test:80 --network host
refused 'secret `staff` does not exist' idle bad --route a.test:80,basic-auth=staff
refused 'matches nothing' change --route-rm a.test web

# A secret stays while a route uses it. A rollback restores routes, unless another service has taken one.
echo 'ann:{SHA}x' >users
shoal secret create staff users
change --route-add blog.test:80,basic-auth=staff,forward-auth=login:80 blog
refused 'in use by route `blog.test` of service `blog`' shoal secret rm staff
has 'names service `login`, which does not exist' shoal svc explain blog
idle login
has 'service `login` is not attached to an overlay network' shoal svc explain blog
change --route-rm blog.test blog
has 'basic-auth=staff' shoal svc rollback --plan blog
change --route-add blog.test:80 login
refused 'belongs to service `login`' shoal svc rollback -d blog
shoal secret rm staff

# In a stack, a secret is named by its key, and a pruned service passes its routes on.
cat >stack.yaml <<'END'
services:
  old:
    image: busybox
    deploy: {replicas: 0}
    x-routes:
      - app.test:80,sticky
      - {host: app.test, path: /admin, port: 81, basic_auth: staff, allow: [10.0.0.0/8], headers: {X-A: b}}
secrets: {staff: {file: ./users}}
END
# shellcheck disable=SC2120 # The flags are optional.
deploy() { shoal stack deploy -c stack.yaml "$@" app; }
has 'app.test:80,sticky=shoal_task' deploy --plan
deploy
options='sticky=shoal_task basic-auth=app_staff,allow=10.0.0.0/8,header=X-A:b'
is "$options" row app.test '{{.Options}}'
sed -i 's/old:/new:/' stack.yaml
has 'Removing service app_old' deploy
is 'app_new app_new' row app.test '{{.Service}}'
sed -i 's/basic_auth: staff/basic_auth: ""/' stack.yaml
refused 'stack.yaml:7' deploy
shoal stack rm app
soon is '' names -f host=app.test

# Traefik's labels count once the cluster reads them, which it does only if they all fit.
traefik() { idle "$1" -l traefik.enable=true -l "traefik.http.routers.$1.rule=Host(\`$2\`)" -l traefik.http.services.a.loadbalancer.server.port=80 "${@:3}"; }
has 'shoal swarm update --traefik-labels' traefik rival shop.test
refused 'route `shop.test` belongs to service' shoal swarm update --traefik-labels --force
shoal svc rm rival
shoal swarm update --traefik-labels --force
has 'traefik.tcp.routers.b.rule' traefik legacy legacy.test -l traefik.tcp.routers.b.rule=x
has 'traefik.tcp.routers.b.rule' shoal svc explain legacy
is true shoal route inspect -f '{{.FromLabels}}' legacy.test
refused 'belongs to service `legacy`' idle thief --route legacy.test:80
refused 'belongs to service `web`' traefik thief shop.test
shoal swarm update --traefik-labels=false
is '' names -f service=legacy

# A setting of the cluster stays until it is named again.
settings() { curl -fsS --unix-socket "${DOCKER_HOST#unix://}" 'http://localhost/swarm?shoalFields=true'; }
refused 'add them with `--trusted-proxy`' shoal swarm update --proxy-protocol
shoal swarm update --trusted-proxy 192.0.2.1 --trusted-proxy 10.0.0.0/8 --proxy-protocol --access-log
docker swarm update --task-history-limit 4
has '"TrustedProxies":["192.0.2.1/32","10.0.0.0/8"],"ProxyProtocol":true,"AccessLog":true' settings
shoal swarm update --trusted-proxy none --proxy-protocol=false
has '"Shoal":{"AccessLog":true,"CloudMetadata":"closed"}' eval 'settings | sed -E "s/\"[A-Za-z]+Ms\":[0-9]+,//g"'
