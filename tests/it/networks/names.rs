//! The names that stacks rely on: the host names of tasks, and the services of the own stack.

use crate::harness::with_cluster;
use crate::networks::redis::root_of;

/// A member is healthy only once it has a leader, so all must find each other before any is healthy.
const ETCD: &str = r#"
services:
  etcd:
    image: etcd
    hostname: "member-{{.Task.Slot}}"
    command: /usr/bin/etcd
    stop_signal: SIGKILL
    environment:
      ETCD_NAME: "member-{{.Task.Slot}}"
      ETCD_DATA_DIR: /tmp/data
      ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: "http://member-{{.Task.Slot}}:2380"
      ETCD_ADVERTISE_CLIENT_URLS: "http://member-{{.Task.Slot}}:2379"
      ETCD_INITIAL_CLUSTER: member-1=http://member-1:2380,member-2=http://member-2:2380,member-3=http://member-3:2380
    deploy:
      replicas: 3
      labels: { shoal.readiness: "http:2379/health", shoal.readiness.interval: 200ms }
  client:
    image: busybox
    command: sleep 600
    stop_signal: SIGKILL
"#;

/// Two stacks are made of this file. The shared network sorts before their own.
const TWIN: &str = r#"
x-server: &server
  image: busybox
  stop_signal: SIGKILL
  environment: { NAME: "{{.Service.Name}}" }
  command: [sh, -c, "echo $$NAME >/tmp/index.html; exec httpd -f -h /tmp"]
services:
  db: { <<: *server, networks: [common, default] }
  cache: { <<: *server, networks: ["${CACHE_IN}"] }
  app: { <<: *server, networks: [common, default], hostname: db }
networks:
  common: { external: true }
"#;

#[test]
fn root_three_members_of_etcd_find_each_other_by_host_name_before_they_are_ready() {
    with_cluster(1, 1, async |test| {
        std::fs::write(test.dir().join("etcd.tar"), root_of(&["/usr/bin/etcd"])).unwrap();
        std::fs::write(test.dir().join("etcd.yml"), ETCD).unwrap();
        let script = r#"
            docker import etcd.tar etcd
            docker stack deploy --resolve-image never -c etcd.yml kv
            is_ready() { docker service ls --format '{{.Name}} {{.Replicas}}' | grep -q 'kv_etcd 3/3'; }
            ask() { shoal svc exec kv_client wget -qO- --post-data "$2" "http://$1"; }
            soon is_ready
            soon ask member-1:2379/v3/kv/put '{"key": "YQ==", "value": "c2hvYWw="}'
            ask member-3:2379/v3/kv/range '{"key": "YQ=="}' | grep c2hvYWw=
        "#;
        test.shoal_script(script).await;
    });
}

#[test]
fn root_a_name_leads_to_the_own_stack_and_never_to_a_host_name_instead() {
    with_cluster(1, 0, async |test| {
        std::fs::write(test.dir().join("twin.yml"), TWIN).unwrap();
        let script = r#"
            docker network create -d overlay common
            CACHE_IN=common docker stack deploy --resolve-image never -c twin.yml blog
            CACHE_IN=default docker stack deploy --resolve-image never -c twin.yml shop
            for name in shop_db shop_cache blog_db blog_cache; do
                soon shoal svc exec shop_app wget -qO- http://$name
            done
            for name in shop_cache blog_app; do soon shoal svc exec $name true; done
            for pair in shop_cache:db shop_app:cache blog_cache:db blog_app:cache; do
                from=${pair%:*} name=${pair#*:}
                seen=$(shoal svc exec $from sh -c "for n in \$(seq 20); do wget -qO- http://$name; done")
                test "$(echo "$seen" | uniq)" = ${from%_*}_$name || { echo "$pair: $seen"; false; }
            done
        "#;
        test.shoal_script(script).await;
    });
}
