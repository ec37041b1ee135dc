//! The flags of `run`, each observed in the kernel from inside a container.

mod devices;
mod limits;
mod mounts;
mod names;
mod remap;
mod security;

use crate::harness::on_host::play;
use crate::harness::script;

#[test]
fn root_inspected_host_config_makes_the_same_container() {
    play(script!("flags.sh", "inspected_host_config"));
}

#[test]
fn root_only_a_layer_with_rm_is_volatile_and_it_survives_a_restart() {
    play(script!("flags.sh", "volatile_layer"));
}
