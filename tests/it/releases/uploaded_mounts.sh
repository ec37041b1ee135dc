# shellcheck shell=bash
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
# A project with relative binds, in a directory that no node can see. The argument selects the part to run.
. "${0%/*}/../security/team/lib.sh"

export GIT_CONFIG_GLOBAL=/dev/null
idle='image: busybox, command: sleep 1000, stop_signal: SIGKILL'
quick='update_config: {monitor: 100ms}'
task_of() { docker service ps -qf desired-state=running "$1"; }
run_in() { shoal svc exec "$1" sh -ec "$2"; }
files_of() { docker service inspect -f '{{range .Spec.TaskTemplate.ContainerSpec.Mounts}}{{if eq .Type "image"}}{{.Source}}{{end}}{{end}}' "$1"; }
dan() { as dan shoal "$@"; }

travelling() {
    open_port
    invite dan --role deployer --stack shop
    invite eve --role viewer --stack shop
    shoal stack allow shop --image busybox
    in_project shop
    mkdir -p site/uploads
    touch site/uploads/.gitkeep
    echo one >app.conf; chmod 400 app.conf
    printf '#!/bin/sh\necho hello\n' >site/run; chmod 755 site/run
    echo hush >../private; ln -s "$LAPTOP/private" site/link
    cat >compose.yaml <<END
services:
  web: {$idle, user: "1000", volumes: ["./app.conf:/etc/app.conf"], deploy: {$quick, placement: {constraints: [node.labels.web==yes]}}}
  cdn: {$idle, volumes: ["./site/:/www:ro"], deploy: {$quick, placement: {constraints: [node.role==manager]}}}
  app: {$idle, user: "2000", volumes: ["./site/uploads:/up"], deploy: {$quick, placement: {constraints: [node.role==manager]}}}
END
    docker node update --label-add web=yes worker1
    refused '`./site`: it is not empty, and git does not track it' dan deploy
    git init -q; git add -A
    has 'path ./site/uploads: data directory, stored in volume shop_dir-site.uploads' dan deploy --plan
    lacks project.files docker image ls
    dan deploy
    is '400 one' run_in shop_web 'stat -c %a /etc/app.conf; cat /etc/app.conf'
    run_in shop_app 'echo cat >/up/photo'
    is 'hello cat' run_in shop_cdn '/www/run; cat /www/uploads/photo; test -L /www/link -a ! -e /www/link'
    refused Read-only run_in shop_cdn 'touch /www/run'
    docker service create -d --name writer --restart-condition none --constraint node.role==manager --mount "type=image,source=$(files_of shop_cdn),target=/www" busybox true
    soon has 'was uploaded as read-only' docker service ps --no-trunc writer
    docker service rm writer
    lacks sha256 as eve docker service inspect -f '{{json .Spec.TaskTemplate.ContainerSpec.Mounts}}' shop_web
    has '"./app.conf:/etc/app.conf"' shoal stack history --show 1 shop
    shoal stack config >merged.yaml
    has 'path ./app.conf: files of the release (1 file, 4B), unchanged' dan deploy --plan -c merged.yaml

    # A colleague has other times, no git, and uploads of their own.
    in_project other; cp -r ../shop .; cd shop || exit; rm -rf .git
    echo dog >site/uploads/photo
    has 'Nothing has changed' dan deploy
    mv app.conf ../outside.conf
    refused '`./app.conf`: it is part of the release, but is missing here' dan deploy
    ln -s ../outside.conf app.conf
    refused 'outside of the project' dan deploy
    printf 'SQLite format 3\0' >site/notes
    refused '`notes` in it belongs to a local database' dan deploy --allow-read ..
    echo private >site/notes
    refused '`./site`: git does not track this path, and its content would replace' shoal deploy --allow-read ..
    rm site/notes

    # A change replaces only the tasks that mount it, and a rollback undoes it.
    local cdn one two; one=$(files_of shop_web); cdn=$(task_of shop_cdn)
    echo two >../outside.conf
    dan deploy --allow-read ..
    is two run_in shop_web 'cat /etc/app.conf'
    is "$cdn" task_of shop_cdn
    has 'changed uploaded files' shoal stack history shop
    two=$(files_of shop_web)
    dan stack rollback shop
    is one run_in shop_web 'cat /etc/app.conf'

    # A deployer puts other files behind the tag of these.
    echo one >../outside.conf; chmod 400 ../outside.conf
    sed "s|\"./app.conf:/etc/app.conf\"|{type: image, source: '${one%@*}@${two#*@}', target: /etc/app.conf}|" compose.yaml >forged.yaml
    dan deploy -c forged.yaml
    is two run_in shop_web 'cat /etc/app.conf'
    has '(1 file, 4B), changed' shoal deploy --allow-read ..
    is "$one" files_of shop_web

    # A copy that a deployer could write gets no more rights.
    sed 's|web: {|&cap_add: [SYS_ADMIN], |' compose.yaml >mighty.yaml
    refused 'deployers could write to the uploaded bind mount at `/etc/app.conf`' shoal deploy --allow-read .. -c mighty.yaml
    refused 'deployers could write' shoal deploy --allow-read .. -c mighty.yaml --ignore-existing-data
    sed -i 's|:/etc/app.conf|&:ro|' mighty.yaml
    shoal deploy --plan --allow-read .. -c mighty.yaml

    echo 'version: "3.9"' | cat - compose.yaml >for-docker.yaml
    refused 'use `shoal stack deploy`' docker stack deploy --resolve-image never -c for-docker.yaml shop
    is "$cdn" task_of shop_cdn

    # Docker's client keeps the mount, and another node gets the files.
    update --label-add seen=yes shop_web
    docker node update --label-add web=yes manager1
    host kill worker1
    docker node rm --force worker1
    soon is one within shop_web cat /etc/app.conf

    # Copies that nobody has written to go with their tasks.
    has files.shop-site docker volume ls -q
    shoal stack rm -d shop
    soon is shop_dir-site.uploads docker volume ls -q
}

# The stack's name is one that no image can have.
returning() {
    in_project blog
    mkdir pages; echo one >pages/index
    # The suggested fix can be pasted into the file, also if the path comes from a variable.
    echo "services: {app: {$idle, volumes: ['\${PAGES}:/pages']}}" >compose.yaml
    PAGES=./pages refused 'x-paths: {./pages: files}' shoal stack deploy Blog
    echo "services: {app: {$idle, volumes: ['./pages:/pages'], deploy: {$quick}}}" >compose.yaml
    git init -q; git add -A
    docker node update --availability pause worker1
    shoal stack deploy Blog
    create filler --replicas 2 --constraint node.role==manager busybox sleep 1000
    docker node update --availability active worker1

    # The emptier node gets no task, because the other one has what was written.
    run_in Blog_app 'echo post >/pages/new'
    shoal svc scale Blog_app=0
    shoal svc scale Blog_app=1
    is post run_in Blog_app 'cat /pages/new'
    shoal stack rm Blog
    soon has 'node `manager1` keeps modified copies of uploaded bind mounts' shoal status
    shoal volume prune -af
    echo two >pages/index
    refused 'has written `/pages/new`, which would be lost' shoal stack deploy Blog
    echo one >pages/index
    sed -i 's/{app: {/{web: {scale: 2, /' compose.yaml
    shoal stack deploy Blog
    is 'post post' within Blog_web cat /pages/new

    # The service is still none with data.
    docker node update --availability drain manager1
    soon is 'index index' on worker1 within Blog_web ls /pages
    soon refused "tasks on other nodes don't see those writes" shoal status
}

writing() {
    local server=$PWD/old copy
    in_project wiki
    mkdir conf; echo one >conf/settings; echo one >motd
    echo "services: {app: {image: busybox, command: sleep 1000, stop_signal: SIGCONT, stop_grace_period: 3s, volumes: ['./conf:/conf', './motd:/motd'], deploy: {$quick}}}" >compose.yaml
    git init -q; git add -A
    shoal deploy

    # Neither depth nor a file's old time hides a write.
    run_in wiki_app 'mkdir -p /conf/$(yes b/ | head -300 | tr -d "\n")'
    has 'has written `/conf/b`' shoal deploy --plan
    run_in wiki_app 'rm -r /conf/b; echo row >/conf/pages'
    run_in wiki_app 'cp -p /motd /before; echo edited >/motd; touch -r /before /motd'
    soon has 'was written to on node `manager1`' shoal svc explain wiki_app

    sed 's|:/motd|&:ro|' compose.yaml >read-only.yaml
    refused 'has written `/motd`, which would be lost' shoal deploy -c read-only.yaml
    chmod 600 motd
    refused 'has written `/motd`, which would be lost' shoal deploy
    echo two >motd
    has 'has written `/motd`. New tasks start without that data; it is kept in' shoal deploy --ignore-existing-data
    is 'two row' run_in wiki_app 'cat /motd /conf/pages'
    echo two >conf/settings
    refused 'has written `/conf/pages`, which would be lost' shoal deploy
    cp -r conf renamed; git add renamed
    sed 's|./conf:|./renamed:|' compose.yaml >renamed.yaml
    refused 'the mount now has a different source' shoal deploy -c renamed.yaml
    echo 'x-paths: {./conf: data}' >>compose.yaml
    refused 'wiki_dir-conf`, deploy, and scale them up again' shoal deploy

    # The fix that the error suggests.
    # shellcheck disable=SC2154 # The last check has set it.
    copy=$(grep -o 'files\.wiki-conf-[0-9a-f]*' <<<"$got")
    shoal svc scale wiki_app=0
    shoal volume adopt --node manager1 --from "$copy" wiki_dir-conf
    shoal deploy
    shoal svc scale wiki_app=1
    is 'one row' run_in wiki_app 'cat /conf/settings /conf/pages'
    refused 'without the data in `wiki_dir-conf`' shoal stack rollback --include app wiki
    copy=$(docker volume ls -qf name=files.wiki-motd -f dangling=true)
    is edited docker run --rm -v "$copy:/kept" busybox cat /kept/content

    # A stack with Swarm's defaults keeps its bind until the data is adopted.
    mkdir -p "$server/db"; cd "$server" || exit
    echo "services: {db: {$idle, volumes: ['./db:/db'], deploy: {$quick}}}" >compose.yaml
    echo 'x-dialect: swarm' >compose.override.yaml
    has 'a relative bind mount is a path on the server' shoal deploy
    run_in old_db 'echo row >/db/rows'
    in_project old; cp "$server/compose.yaml" .
    echo 'x-dialect: compose' >>compose.yaml
    refused "shoal volume adopt --node manager1 --from $server/db old_dir-db" shoal deploy
    shoal svc scale old_db=0
    shoal volume adopt --node manager1 --from "$server/db" old_dir-db
    shoal deploy
    shoal svc scale old_db=1
    is row run_in old_db 'cat /db/rows'

    # Such a stack is a new one after its removal, and still does not start without that data.
    in_project again
    echo "services: {db: {$idle, volumes: ['./db:/db'], deploy: {$quick}}}" >compose.yaml
    echo 'x-dialect: swarm' >compose.override.yaml
    inside manager1 mkdir -p "$PWD/db"
    shoal deploy
    run_in again_db 'echo row >/db/rows'
    shoal stack rm again
    rm compose.override.yaml
    refused "shoal volume adopt again_dir-db --node manager1 --from $PWD/db" shoal deploy
    # A deployer learns only of a directory that its stack may bind.
    open_port
    invite ada --role deployer --stack again
    shoal stack allow again --image busybox
    lacks 'has data' as ada shoal deploy --plan
    shoal stack allow again --bind "$PWD/db"
    refused "$PWD/db has data" as ada shoal deploy
    shoal volume adopt again_dir-db --node manager1 --from "$PWD/db"
    shoal deploy
    is row run_in again_db 'cat /db/rows'

    # A data directory survives a prune, and gets no files from git unnoticed.
    shoal stack rm again
    soon is '' docker ps -aqf name=again_db
    shoal volume create unused
    shoal volume create --label shoal.project-path=./db renamed
    soon has unused shoal volume prune -af
    shoal volume inspect renamed
    shoal deploy
    is row run_in again_db 'cat /db/rows'
    mkdir db; echo table >db/schema; git init -q; git add db
    refused 'git tracks files in it' shoal deploy

    # So does one with a name of its own, in a volume that was there before and has no labels.
    in_project named
    shoal volume create earlier
    echo 'services: {db: {image: busybox, command: sleep 1000, stop_signal: KILL, volumes: ["./db:/db"]}}
volumes: {dir-db: {name: earlier}}' >compose.yaml
    shoal deploy
    run_in named_db 'echo row >/db/rows'
    shoal stack rm named
    soon is '' docker ps -aqf name=named_db
    shoal volume create unused
    soon has unused shoal volume prune -af
    shoal deploy
    is row run_in named_db 'cat /db/rows'
}

"$1"
