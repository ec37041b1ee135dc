//! Device rules, directories of devices, and CDI.

use crate::harness::on_host::{play, play_with_restart};
use crate::harness::script;

#[test]
fn root_device_rules_open_only_what_they_name() {
    play(script!("devices.sh", "device_rules"));
}

#[test]
fn root_cdi_devices_bring_nodes_mounts_variables_and_hooks() {
    let files = script!("devices.sh", "write_cdi_specs");
    play_with_restart(files, "--cdi-spec-dir DIR/cdi", script!("devices.sh", "use_cdi_devices"));
}
