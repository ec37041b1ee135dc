//! The proxy process: its privileges, the failures that it survives, and when it holds its ports.

use std::path::Path;

#[test]
fn root_the_proxy_has_no_privileges_and_outlives_crashes_and_daemons() {
    play("life");
}

fn play(name: &str) {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("it/ingress/proxy_process");
    let read = |name| std::fs::read_to_string(dir.join(format!("{name}.sh"))).unwrap();
    crate::harness::host_script::play(&["prelude", name].map(read).concat());
}

mod long {
    use super::*;

    #[test]
    fn root_the_owner_of_a_port_that_routes_need_is_named() {
        play("ports");
    }

    #[test]
    fn root_an_upgrade_of_the_proxy_fails_no_request() {
        play("upgrade");
    }

    #[test]
    fn root_a_hung_proxy_is_replaced_and_none_outlives_its_socket() {
        play("hang");
    }
}
