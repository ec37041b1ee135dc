//! An external CA, Raft's settings, and cluster networks that are not overlays.

use crate::harness::host_script::{play, play_on};
use crate::harness::{script, with_hosts};

const START: &str = script!("settings.sh", "start_daemon");

#[test]
fn root_an_external_ca_signs_for_a_root_whose_key_the_managers_lack() {
    with_hosts(1, 1, &[], async |test| {
        let worker = test.cluster().host("worker1").unwrap().socket();
        let script = script!("settings.sh", "external_authority");
        play_on(test, &format!("worker={}{START}{script}", worker.display())).await;
    });
}

#[test]
fn root_the_data_path_has_dockers_port_unless_docker_needs_it() {
    play(&[START, script!("settings.sh", "data_path_port")].concat());
}

#[test]
fn root_raft_settings_and_the_data_path_outlive_a_damaged_record() {
    play(&[START, script!("settings.sh", "damaged_record")].concat());
}

#[test]
fn root_each_node_makes_its_own_instance_of_a_bridge_of_the_cluster() {
    let script = script!("settings.sh", "bridge_of_the_cluster");
    let flags = "flags='--node-generic-resource gpu=one --node-generic-resource gpu=two'";
    play(&[flags, START, script].concat());
}

mod ci {
    use super::*;

    #[test]
    fn root_a_root_of_the_users_has_any_usual_kind_of_key() {
        with_hosts(1, 1, &[], async |test| {
            let [worker, beside] =
                ["worker1", "manager1"].map(|name| test.cluster().host(name).unwrap().socket());
            let script = script!("settings.sh", "kinds_of_root_keys");
            let sockets = format!("worker={} beside={}", worker.display(), beside.display());
            play_on(test, &[sockets.as_str(), START, script].concat()).await;
        });
    }
}
