# shellcheck shell=dash
# The scripts of shutdown.rs.

# After its stop signal, `web` works for a second, and then asks `db`. Both note their ends in `stops`.
deploy() {
    cat >compose.yaml <<END
services:
  db:
    image: busybox
    volumes: ["$PWD:/notes"]
    command: [sh, -c, 'trap "echo db >>/notes/stops; exit" TERM; httpd -h /notes; touch /notes/db; sleep 999 & wait']
  web:
    image: busybox
    volumes: ["$PWD:/notes"]
    depends_on: [db]
    command: [sh, -c, 'trap "sleep 1; wget -qO- db/answer >>/notes/stops; echo web >>/notes/stops; exit" TERM; touch /notes/web; sleep 999 & wait']
END
    echo reached >answer
    rm -f db web stops
    shoal stack deploy --resolve-image never -c compose.yaml shop
    soon test -e db -a -e web
}

remove_and_deploy() {
    deploy
    shoal stack rm -d shop
    soon is '' shoal network ls -q -f label=com.docker.stack.namespace
    is 'reached web db' cat stops
    shoal stack rm shop
    deploy
}
