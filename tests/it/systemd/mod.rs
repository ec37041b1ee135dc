//! Debian machines with systemd as process 1. Each test is a script in this directory; `lib.sh` has
//! its functions.

use crate::harness::{portable_program, shoal_program};
use std::process::{Command, Stdio};

#[test]
fn root_install_and_uninstall_change_only_what_is_needed() {
    play("install");
}

fn play(script: &str) {
    let script = format!("{}/it/systemd/{script}.sh", env!("CARGO_MANIFEST_DIR"));
    let mut command = Command::new("timeout");
    command.args(["900", "bash", &script]).env("SHOAL", shoal_program()).stdin(Stdio::null());
    command.env("SHOAL_PORTABLE", portable_program());
    command.env("XTASK", shoal_program().with_file_name("xtask"));
    let output = command.output().unwrap();
    println!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

mod ci {
    use super::*;

    #[test]
    fn root_a_label_leads_no_machine_command_to_another_machine() {
        play("wrong_machine");
    }

    #[test]
    fn root_all_requests_to_a_machine_share_one_login() {
        play("logins");
    }

    #[test]
    fn root_a_context_goes_on_through_another_manager_of_the_same_cluster() {
        play("managers");
    }

    #[test]
    fn root_a_server_gets_only_the_binary_that_the_release_has_signed() {
        play("release");
    }

    #[test]
    fn root_only_a_shutdown_stops_containers_and_it_does_so_cleanly() {
        play("shutdown");
    }

    #[test]
    fn root_networkd_and_resolved_work_beside_shoal() {
        play("neighbours");
    }

    #[test]
    fn root_nodes_and_published_ports_work_behind_ufw() {
        play("ufw");
    }

    #[test]
    fn root_a_dead_machine_is_replaced_and_no_database_starts_empty() {
        play("replace");
    }
}

mod long {
    use super::*;

    #[test]
    fn root_three_machines_form_a_cluster_are_upgraded_and_removed() {
        play("cluster");
    }

    #[test]
    fn root_the_same_command_finishes_the_job_after_a_failure() {
        play("faults");
    }

    #[test]
    fn root_nodes_and_published_ports_work_behind_firewalld() {
        play("firewalld");
    }

    #[test]
    fn root_nodes_and_published_ports_work_behind_nftables_conf() {
        play("nftables");
    }

    #[test]
    fn root_no_request_fails_while_five_machines_reboot() {
        play("reboots");
    }

    #[test]
    fn root_reboots_take_one_member_of_a_replica_group_at_a_time() {
        play("replica_group");
    }

    #[test]
    fn root_no_new_connection_fails_while_all_ingress_nodes_reboot() {
        play("ingress");
    }

    #[test]
    fn root_machine_commands_survive_being_killed() {
        play("kills");
    }

    #[test]
    fn root_a_dead_and_a_live_manager_are_replaced_with_their_data() {
        play("replace_managers");
    }
}
