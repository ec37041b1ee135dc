//! The names that stacks rely on: the host names of tasks, and the names of services in the same
//! stack.

use crate::harness::{script, with_cluster};
use crate::networks::redis::root_of;

/// A stack file for etcd. A member is healthy only once it has a leader, so all must find each
/// other before any is healthy.
const ETCD: &str = r#"
version: "3.9"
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
version: "3.9"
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
        test.shoal_script(script!("names.sh", "etcd_members")).await;
    });
}

#[test]
fn root_a_name_leads_to_the_own_stack_and_never_to_a_host_name_instead() {
    with_cluster(1, 0, async |test| {
        std::fs::write(test.dir().join("twin.yml"), TWIN).unwrap();
        test.shoal_script(script!("names.sh", "twin_stacks")).await;
    });
}
