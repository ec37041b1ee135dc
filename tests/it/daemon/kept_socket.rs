//! The API socket: mounted in a container across daemon restarts, and accessed by users without
//! permission.

use crate::harness::host_script::play;
use crate::harness::script;

const PRELUDE: &str = script!("kept_socket.sh", "define_helpers");

#[test]
fn root_mounted_sockets_work_after_a_restart_and_a_crash() {
    let script = script!("kept_socket.sh", "restart_and_crash");
    play(&format!("{PRELUDE}{script}"));
}

#[test]
fn root_socket_survives_its_supervisor_and_its_loss_is_reported() {
    let script = script!("kept_socket.sh", "lost_keeper");
    play(&format!("{PRELUDE}{script}"));
}

#[test]
fn root_refused_user_is_told_why() {
    play(script!("kept_socket.sh", "refused_user"));
}
