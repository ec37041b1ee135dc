//! Several members in one network namespace.

use crate::harness::host_script::play_on;
use crate::harness::{TestCluster, script, with_hosts};

const MEMBERS: &str = script!("side_by_side.sh", "prepare_members");

/// Runs a script on one host, where the daemon `0` has the image.
async fn play(test: &TestCluster, script: &str) {
    let socket = test.cluster().host("manager1").unwrap().socket();
    play_on(test, &format!("ln -s {} 0.sock{MEMBERS}{script}", socket.display())).await;
}

#[test]
fn root_a_member_with_a_managers_host_name_works_but_gets_none_of_its_tasks() {
    let script = script!("side_by_side.sh", "same_host_name");
    with_hosts(1, 0, &[], async |test| play(test, script).await);
}

#[test]
fn root_the_proxy_of_a_later_member_reaches_tasks_here_and_on_another_host() {
    with_hosts(1, 1, &[], async |test| {
        let [here, far] = ["manager1", "worker1"].map(|name| test.cluster().host(name).unwrap());
        let places = format!("here={}; ln -s {} 4.sock\n", here.address, far.socket().display());
        let script = script!("side_by_side.sh", "proxy_of_a_later_member");
        play(test, &format!("{places}{script}")).await;
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_members_on_neighbouring_ports_form_a_cluster_with_another_host() {
        with_hosts(1, 1, &[], async |test| {
            let [here, far] = ["manager1", "worker1"].map(|it| test.cluster().host(it).unwrap());
            let places = format!(
                "here={}; far={}; ln -s {} 4.sock\n",
                here.address,
                far.address,
                far.socket().display()
            );
            let script = script!("side_by_side.sh", "neighbouring_ports");
            play(test, &(places + script)).await;
        });
    }

    #[test]
    fn root_a_sibling_takes_the_published_ports_of_a_killed_member_over() {
        let script = script!("side_by_side.sh", "ports_of_a_killed_member");
        with_hosts(1, 0, &[], async |test| play(test, script).await);
    }

    #[test]
    fn root_a_new_cluster_clears_away_the_tunnel_of_a_killed_member() {
        let script = script!("side_by_side.sh", "tunnel_of_a_killed_member");
        with_hosts(1, 0, &[], async |test| play(test, script).await);
    }
}

mod long {
    use super::*;

    #[test]
    fn root_seven_members_share_a_network_namespace() {
        let script = script!("side_by_side.sh", "seven_members");
        with_hosts(1, 0, &[], async |test| play(test, script).await);
    }
}
