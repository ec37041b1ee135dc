//! Security options, namespaces, and the daemon's defaults for them.

use crate::harness::on_host::{play, play_with_restart};
use crate::harness::script;

const PROFILE: &str = r#"echo '{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [
    {"names": ["mkdir", "mkdirat", "close_range"], "action": "SCMP_ACT_ERRNO", "errnoRet": 28,
     "excludes": {"caps": ["CAP_SYS_TIME"]}}]}' > profile.json"#;

#[test]
fn root_security_options_change_what_they_name() {
    play(&format!("{PROFILE}{steps}", steps = script!("security.sh", "security_options")));
}

#[test]
fn root_only_shareable_ipc_can_be_joined() {
    play(script!("security.sh", "shareable_ipc"));
}

#[test]
fn root_daemon_defaults_apply_unless_the_container_objects() {
    let flags = "--seccomp-profile DIR/profile.json --no-new-privileges --init --default-ulimit nofile=77 \
                 --default-shm-size 1m --default-ipc-mode shareable --default-cgroupns-mode host";
    play_with_restart(PROFILE, flags, script!("security.sh", "daemon_defaults"));
}
