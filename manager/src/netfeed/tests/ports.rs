//! Published ports while tasks of several versions run.

use super::world::{self, lease, network};
use super::{Fixture, task_key};
use shoal_model::spec::{PortConfig, PublishMode};
use shoal_model::{ServiceId, TaskState};

impl Fixture {
    /// Service 1 has `80:8080` and task 1 on node 1. Node 2 shares no network with it.
    fn publishing() -> Self {
        let mut fixture = Self::new(2);
        fixture.world.ok(vec![network(world::INGRESS)]);
        fixture.world.ok(vec![lease(world::INGRESS, 1)]);
        assert!(fixture.world.add_service(1, &[], false));
        assert!(fixture.world.publish(1, &[(80, 8080)]));
        assert!(fixture.world.add_task(1, 1, 1));
        assert!(fixture.world.report(1, TaskState::Running, true));
        fixture.open(2);
        fixture.settle(2);
        fixture
    }

    fn publishing_at_level_11() -> Self {
        let mut fixture = Self::publishing();
        fixture.world.raise_level();
        fixture
    }

    /// The former ports of a service, as node 2 gets them.
    fn former(&mut self, service: u128) -> Vec<PortConfig> {
        self.settle(2);
        self.assert_received(2);
        let record = self.received(2).services.get(&ServiceId::from_bits(service));
        record.map(|service| service.former_ports.clone()).unwrap_or_default()
    }

    fn former_numbers(&mut self, service: u128) -> Vec<u16> {
        self.former(service).iter().map(|port| port.published).collect()
    }

    /// The task's own published ports and targets, as node 2 gets them.
    fn targets(&mut self, task: u128) -> Option<Vec<(u16, u16)>> {
        self.settle(2);
        self.assert_received(2);
        let own = self.received(2).endpoints[&task_key(task)].targets.as_ref()?;
        Some(own.ports.iter().map(|((_, published), target)| (*published, *target)).collect())
    }
}

#[test]
fn a_task_keeps_its_targets_through_an_update_and_its_rollback() {
    let mut fixture = Fixture::publishing_at_level_11();
    assert_eq!(fixture.targets(1), None);
    assert!(fixture.world.publish(1, &[(80, 9090), (81, 9091)]));
    assert!(fixture.world.add_task(2, 1, 1));
    assert_eq!([fixture.targets(1), fixture.targets(2)], [Some(vec![(80, 8080)]), None]);
    assert_eq!(fixture.former(1), []);
    assert!(fixture.world.publish(1, &[(80, 8080)]));
    let new = Some(vec![(80, 9090), (81, 9091)]);
    assert_eq!([fixture.targets(1), fixture.targets(2)], [None, new]);
    assert_eq!(fixture.former_numbers(1), [81]);
}

#[test]
fn a_removed_port_is_served_until_its_last_task_is_to_stop() {
    let mut fixture = Fixture::publishing_at_level_11();
    assert!(fixture.world.publish(1, &[]));
    assert_eq!(fixture.former_numbers(1), [80]);
    assert!(fixture.world.want(1, TaskState::Shutdown));
    assert_eq!(fixture.former(1), []);
    // The stopping task keeps its targets, because its open connections still need a route to its
    // node.
    assert_eq!(fixture.targets(1), Some(vec![(80, 8080)]));
}

#[test]
fn a_former_port_yields_to_another_service_to_the_proxy_and_to_host_mode() {
    let mut fixture = Fixture::publishing_at_level_11();
    assert!(fixture.world.publish(1, &[(81, 8080)]));
    assert!(fixture.world.add_service(2, &[], false));
    let former = fixture.former(1);
    assert_eq!(former.len(), 1);

    assert!(fixture.world.set_routes(2, vec![world::route(2, None)]));
    assert_eq!(fixture.former(1), []);
    assert!(fixture.world.set_routes(2, Vec::new()));
    assert_eq!(fixture.former(1), former);

    assert!(fixture.world.publish(2, &[(80, 80)]));
    assert!(fixture.world.add_task(2, 2, 1));
    assert_eq!(fixture.former(1), []);
    assert!(fixture.world.publish(2, &[(82, 80)]));
    assert_eq!([fixture.former(1), fixture.former(2)], [[], []]);
    assert!(fixture.world.want(2, TaskState::Shutdown));
    assert_eq!(fixture.former(1), former);

    let on_host = PortConfig { mode: PublishMode::Host, ..former[0].clone() };
    assert!(fixture.world.set_ports(1, vec![on_host]));
    assert_eq!(fixture.former(1), []);
}

#[test]
fn a_former_port_keeps_the_restriction_of_the_last_spec_that_had_it() {
    let mut fixture = Fixture::publishing_at_level_11();
    let open = fixture.received(2).services[&ServiceId::from_bits(1)].ports[0].clone();
    let restricted = vec![PortConfig { allow: vec!["192.0.2.0/24".parse().unwrap()], ..open }];
    assert!(fixture.world.set_ports(1, restricted.clone()));
    assert!(fixture.world.publish(1, &[]));
    assert_eq!(fixture.former(1), restricted);
}

#[test]
fn tasks_keep_their_own_ports_only_once_all_nodes_know_how() {
    let mut fixture = Fixture::publishing();
    assert!(fixture.world.publish(1, &[(81, 9090)]));
    assert_eq!((fixture.targets(1), fixture.former_numbers(1)), (None, vec![]));
    fixture.world.raise_level();
    assert!(fixture.world.add_service(2, &[], false));
    assert_eq!((fixture.targets(1), fixture.former_numbers(1)), (Some(vec![(80, 8080)]), vec![80]));
}
