//! The node resources that services get: networks, devices, privileges and generic resources.

use crate::harness::host_script::play;
use crate::harness::script;

const START: &str = script!("hardware.sh", "start_cluster");

#[test]
fn root_services_get_devices_privileges_and_networks_of_their_node() {
    play(&[START, script!("hardware.sh", "devices_and_privileges")].concat());
}

#[test]
fn root_a_unit_of_a_generic_resource_belongs_to_one_task() {
    let flags = "flags='--node-generic-resource gpu=one --node-generic-resource gpu=/dev/kmsg \
                 --node-generic-resource seat=3'";
    let script = script!("hardware.sh", "generic_resources");
    play(&[flags, START, script].concat());
}

#[test]
fn root_the_ingress_network_and_the_data_path_port_can_be_chosen() {
    play(&[START, script!("hardware.sh", "chosen_ingress")].concat());
}
