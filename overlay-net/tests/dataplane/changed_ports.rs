//! Tests of published ports during an update that changes them. Task 1 runs the old version of the
//! service.

use super::fixture::{ask, ask_udp, endpoint, port};
use super::{Web, spread};
use shoal_model::TaskId;
use shoal_model::messages::netstate::{EndpointId, NetEndpoint, TaskTargets};
use shoal_model::spec::{PortConfig, Protocol};
use std::net::IpAddr;

const ENTRIES: [&str; 4] = ["192.168.77.1", "192.168.77.2", "fd77::1", "fd77::2"];

fn both(published: u16, target: u16) -> Vec<PortConfig> {
    [Protocol::Tcp, Protocol::Udp].map(|protocol| port(protocol, published, target)).into()
}

impl Web {
    /// Makes a task keep the port mapping `80:8080`, whichever ports its service publishes.
    fn keep_old_ports(&mut self, number: u128, addresses: [IpAddr; 2]) {
        let task = self.state.endpoints[&EndpointId::Task(TaskId::from_bits(number))].clone();
        let ports = [Protocol::Tcp, Protocol::Udp].map(|protocol| ((protocol, 80), 8080));
        let targets = Some(TaskTargets { addresses: addresses.into(), ports: ports.into() });
        self.state.endpoints.insert(NetEndpoint { targets, ..task });
    }

    fn updating(ports: Vec<PortConfig>, former_ports: Vec<PortConfig>) -> Self {
        let mut web = Self::new();
        web.backends[1].serve(9090, "new");
        web.keep_old_ports(1, [web.backends[0].ip(), web.backends[0].ip6()]);
        web.change_service(|service| (service.ports, service.former_ports) = (ports, former_ports));
        web.apply();
        web
    }
}

#[test]
fn each_task_gets_the_connections_of_a_port_at_its_own_target() {
    let mut web = Web::updating(both(80, 9090), Vec::new());
    let client = web.outsider();
    for entry in ENTRIES.map(|entry| entry.parse::<IpAddr>().unwrap()) {
        for ask in [ask, ask_udp] {
            let answers = spread(|| ask(&client, entry, 80).unwrap().0, 30);
            assert!(answers.keys().eq(["new", "web-1"]), "{entry}: {answers:?}");
        }
    }
    assert!(web.hosts[0].space.sh("nft list ruleset").contains("9090"));
    web.change_service(|service| service.sticky_s = Some(60));
    web.apply();
    for entry in ENTRIES.map(|entry| entry.parse::<IpAddr>().unwrap()) {
        let (name, _) = ask(&client, entry, 80).unwrap();
        assert!(name == "new" || name == "web-1", "{entry}: {name}");
    }
    assert!(web.hosts[0].space.sh("nft list ruleset").contains("9090"));
}

#[test]
fn a_former_port_leads_only_to_old_tasks_and_a_new_port_only_to_new_ones() {
    let web = Web::updating(both(81, 9090), both(80, 8080));
    let client = web.outsider();
    for entry in ENTRIES.map(|entry| entry.parse::<IpAddr>().unwrap()) {
        for (port, name) in [(80, "web-1"), (81, "new")] {
            for ask in [ask, ask_udp] {
                let answers = spread(|| ask(&client, entry, port).unwrap().0, 10);
                assert!(answers.keys().eq([name]), "{entry}:{port}: {answers:?}");
            }
        }
    }
}

#[test]
fn a_sticky_port_takes_backends_whose_addresses_in_two_networks_end_alike() {
    let mut web = Web::new();
    let twin = endpoint(2, 2, 2);
    let old = web.hosts[1].attach(9, std::slice::from_ref(&twin), &web.state);
    old.serve(8080, "old");
    let service = web.state.services.values().next().unwrap();
    web.state.endpoints.insert(super::fixture::task(3, service, 2, &[twin]));
    web.keep_old_ports(3, [old.ip(), old.ip6()]);
    web.change_service(|service| service.sticky_s = Some(60));
    web.set_rotation(1, false);
    let client = web.outsider();
    let entries = ENTRIES.map(|entry| entry.parse::<IpAddr>().unwrap());
    for entry in entries {
        ask(&client, entry, 80).unwrap();
    }
    web.set_rotation(2, false);
    for entry in entries {
        assert_eq!(ask(&client, entry, 80).unwrap().0, "old");
    }
}
