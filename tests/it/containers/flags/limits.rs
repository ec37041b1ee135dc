//! Resource limits, with cgroup v1 or v2.

use crate::harness::on_host::{play, play_with_restart};
use crate::harness::script;

#[test]
fn root_disk_throttles_are_set_changed_and_lifted() {
    play(script!("limits.sh", "disk_throttles"));
}

#[test]
fn root_limits_are_applied_or_discarded_with_a_warning() {
    play(script!("limits.sh", "applied_or_discarded"));
}

#[test]
fn root_real_time_comes_from_the_daemons_budget() {
    if !std::path::Path::new("/sys/fs/cgroup/cpu/cpu.rt_runtime_us").exists() {
        return play("refused 'does not support CPU real-time' inside true --cpu-rt-runtime 1000");
    }
    play_with_restart(
        "refused cpu.rt_runtime_us inside true --cpu-rt-runtime 1000",
        "--cpu-rt-runtime 5000",
        "is '500000 1000' inside 'cat /sys/fs/cgroup/cpu/cpu.rt_*' --cpu-rt-period 500000 --cpu-rt-runtime 1000",
    );
}

#[test]
fn root_fork_bomb_stays_inside_its_limit_and_can_be_removed() {
    play(script!("limits.sh", "fork_bomb"));
}

/// On a kernel without project quotas, this test can check only that the limit is refused.
#[test]
fn root_size_limits_hold_or_are_refused() {
    play(script!("limits.sh", "size_limits"));
}
