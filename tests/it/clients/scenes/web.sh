# shellcheck shell=bash
images nginx
mkdir -m 755 site
echo first >site/index.html
docker run -d --name nginx01 -p 3344:80 -v "$PWD/site:/usr/share/nginx/html" example/nginx
soon prints first curl -sf localhost:3344
docker logs -f nginx01 >followed 2>&1 &
follower=$!

echo second >site/index.html
prints second curl -sf localhost:3344
terminal 'docker exec -it nginx01 bash'
shows '# '
types 'test -t 0 && echo third >/usr/share/nginx/html/index.html; exit 4\n'
ends_with 4
prints third cat site/index.html
prints third curl -sf 'localhost:3344/?marked'
soon grep -q 'GET /?marked' followed
docker stop nginx01
wait $follower
prints 0 docker inspect -f '{{.State.ExitCode}}' nginx01
docker rm nginx01

# A first try in the foreground, ended by Ctrl-C.
terminal 'docker run -it --rm example/nginx'
shows 'start worker process '
types '\003'
ends_with 0
nothing_is_left

echo 'server { listen 8080; return 200 other; }' >other.conf
docker run -d -p 3345:8080 -v "$PWD/other.conf:/etc/nginx/conf.d/default.conf:ro" example/nginx
soon prints other curl -sf localhost:3345
refused 'connect' curl -sS localhost:3344
