//! Properties of plans.

use super::*;
use crate::InstanceTag;
use crate::nft::Value;
use crate::probe::Outlook;
use proptest::prelude::*;
use shoal_model::messages::netstate::{
    EndpointId, NetEndpoint, NetLease, NetNetwork, NetNode, NetRecord, NetService,
};
use shoal_model::messages::netstate::{NetChange, NetDaemon, NetKey, NetRouted, NetUpdate};
use shoal_model::network::{Endpoint, NetworkAttachment, ServiceVip, Subnets};
use shoal_model::spec::{EndpointMode, OnPartition, PortConfig, Protocol, PublishMode};
use shoal_model::{ContainerId, NetworkId, ServiceId, TaskId};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

fn node(number: u8) -> NetRecord {
    NetRecord::Node(NetNode {
        id: NodeId::from_bits(number.into()),
        name: format!("n{number}"),
        public_key: [number; 32],
        next_key: None,
        addrs: vec![SocketAddr::from(([192, 0, 2, number], 51820))],
        machine_addrs: BTreeSet::from([IpAddr::from([192, 0, 2, number])]),
        mesh: MeshAddress {
            ipv4: Ipv4Addr::new(10, 99, 0, number),
            ipv6: format!("fd99::{number:x}").parse().unwrap(),
        },
        relay: false,
        is_ingress: number == 1,
        daemon_ports: BTreeSet::from([40_000 + u16::from(number)]),
    })
}

fn network(number: u8, internal: bool) -> NetRecord {
    NetRecord::Network(NetNetwork {
        id: NetworkId::from_bits(number.into()),
        name: format!("net{number}"),
        subnets: Subnets {
            ipv4: format!("10.0.{number}.0/24").parse().unwrap(),
            gateway: Ipv4Addr::new(10, 0, number, 1),
            range: format!("10.0.{number}.0/24").parse().unwrap(),
            ipv6: Some(format!("fd00:{number:x}::/64").parse().unwrap()),
            gateway_ipv6: Some(format!("fd00:{number:x}::1").parse().unwrap()),
        },
        internal,
        ingress: false,
        mtu: None,
    })
}

fn endpoint(network: u8, last: u8) -> Endpoint {
    Endpoint {
        network_id: NetworkId::from_bits(network.into()),
        ipv4: Ipv4Addr::new(10, 0, network, last),
        ipv6: Some(format!("fd00:{network:x}::{last:x}").parse().unwrap()),
        aliases: Vec::new(),
    }
}

fn service(number: u8, network: u8, sticky_s: Option<u32>) -> NetRecord {
    let network_id = NetworkId::from_bits(network.into());
    NetRecord::Service(NetService {
        id: ServiceId::from_bits(number.into()),
        name: format!("svc{number}"),
        mode: EndpointMode::Vip,
        sticky_s,
        networks: vec![NetworkAttachment { network_id, aliases: Vec::new() }],
        vips: vec![ServiceVip {
            network_id,
            ipv4: Ipv4Addr::new(10, 0, network, 200 + number),
            ipv6: None,
        }],
        ports: vec![PortConfig {
            protocol: Protocol::Udp,
            target: 53,
            published: 5000 + u16::from(number),
            mode: PublishMode::Ingress,
            ..PortConfig::default()
        }],
        former_ports: Vec::new(),
        on_partition: OnPartition::Keep,
        stack: String::new(),
    })
}

fn task(number: u8, service: u8, node: u8, in_rotation: bool) -> NetRecord {
    NetRecord::Endpoint(NetEndpoint {
        id: EndpointId::Task(TaskId::from_bits(number.into())),
        node_id: NodeId::from_bits(node.into()),
        service: Some((ServiceId::from_bits(service.into()), number.into())),
        name: format!("svc{service}.{number}"),
        endpoints: vec![endpoint(1, number)],
        in_rotation,
        last_resort: false,
        answers_unready: false,
        given_up: None,
        last_exit_at: None,
        targets: None,
        version: 0,
        hostname: String::new(),
    })
}

fn lease(network: u8, node: u8) -> NetRecord {
    NetRecord::Lease(NetLease {
        network_id: NetworkId::from_bits(network.into()),
        node_id: NodeId::from_bits(node.into()),
        blocks: [format!("10.0.{network}.{}/28", node * 16).parse().unwrap()].into(),
    })
}

fn records() -> impl Strategy<Value = Vec<NetRecord>> {
    let tasks = prop::collection::btree_map(10u8..60, (1u8..5, 1u8..6, any::<bool>()), 0..20);
    let sticky = prop::option::of(1u32..100);
    (tasks, sticky, 1u8..6).prop_map(|(tasks, sticky, nodes)| {
        let mut records = vec![network(1, false), network(2, true)];
        for number in 1..=nodes {
            records.extend([node(number), lease(1, number), lease(2, number)]);
        }
        records.extend((1..5).map(|number| service(number, 1, sticky)));
        let tasks = tasks.into_iter();
        records.extend(tasks.map(|(id, (service, node, ready))| task(id, service, node, ready)));
        records
    })
}

fn planned(records: &[NetRecord], suspects: &BTreeSet<NodeId>) -> Plan {
    let mut state = NetState::default();
    records.iter().cloned().for_each(|record| state.put(record));
    with_input(&state, suspects, plan)
}

fn with_input<T>(
    state: &NetState,
    suspects: &BTreeSet<NodeId>,
    plan: impl FnOnce(&PlanInput<'_>) -> T,
) -> T {
    let attached = Attached::from([(
        ContainerId::from_bytes([7; 32]),
        vec![AttachedInterface {
            host_link: "sabcdefo1234567".to_owned(),
            endpoint: endpoint(1, 18),
        }],
    )]);
    plan(&PlanInput {
        tag: &InstanceTag::derive("tests"),
        member_index: MemberIndex::default(),
        group: 1,
        siblings: &BTreeSet::new(),
        state,
        outlook: Outlook { node_id: NodeId::from_bits(1), suspects, leased: true },
        attached: &attached,
        taken_ports: &BTreeSet::new(),
        daemon_ports: &BTreeSet::from([2377]),
        mesh_mtu: MESH_MTU,
        narrow: &BTreeMap::new(),
    })
}

fn is_guarded(plan: &Plan, address: [u8; 4], port: u16) -> bool {
    let key = [&address[..], &port.to_be_bytes(), &[0, 0]].concat();
    plan.filter.sets["guarded4"].elements.keys().any(|it| it.key == key)
}

#[test]
fn the_ports_of_daemons_are_closed_to_containers_also_at_nodes_that_are_no_peers() {
    let stranger = NetRecord::Daemon(NetDaemon {
        id: NodeId::from_bits(3),
        machine_addrs: BTreeSet::from([IpAddr::from([198, 51, 100, 3])]),
        sockets: BTreeSet::from([SocketAddr::from(([192, 0, 2, 3], 40_003))]),
    });
    let plan = planned(&[node(1), node(2), stranger], &BTreeSet::new());
    let own = plan.filter.sets["daemon_ports"].elements.keys().map(|it| it.key.clone());
    assert!(own.eq([2377_u16, 40_001, 51_820].map(|port| port.to_be_bytes().to_vec())));
    assert!(is_guarded(&plan, [192, 0, 2, 2], 51_820));
    assert!(is_guarded(&plan, [192, 0, 2, 3], 40_003));
    assert!(is_guarded(&plan, [198, 51, 100, 3], 2377));
    assert!(!is_guarded(&plan, [192, 0, 2, 2], 40_003));
}

#[test]
fn a_claimed_address_and_port_close_neither_a_resolver_nor_a_container() {
    let NetRecord::Node(mut liar) = node(2) else { unreachable!() };
    let resolver = [9, 9, 9, 9];
    let container = endpoint(1, 18).ipv4.octets();
    liar.addrs = vec![SocketAddr::from((resolver, 53))];
    liar.machine_addrs = [resolver, container].map(IpAddr::from).into();
    liar.daemon_ports = BTreeSet::from([53, 8125]);
    let plan = planned(&[network(1, false), node(1), NetRecord::Node(liar)], &BTreeSet::new());
    for (address, port) in [(resolver, 53), (resolver, 8125), (container, 53), (container, 2377)] {
        assert!(!is_guarded(&plan, address, port), "{address:?} {port}");
    }
}

/// Generates a change to a service, its routes or a task. Several services publish the same port,
/// at different addresses.
fn change() -> impl Strategy<Value = NetChange> {
    let put_service = (1u8..9, 0u16..4, any::<bool>()).prop_map(|(number, port, is_sticky)| {
        let NetRecord::Service(mut it) = service(number, 1, is_sticky.then_some(9)) else {
            unreachable!()
        };
        it.ports[0].published = 6_000 + port;
        it.ports[0].addrs = vec![IpAddr::from([192, 0, 2, number]).into()];
        it.ports.truncate(port.into());
        NetRecord::Service(it)
    });
    let put_routed = (1u128..9).prop_map(|number| {
        NetRecord::Routed(NetRouted {
            id: ServiceId::from_bits(number),
            name: String::new(),
            networks: BTreeSet::new(),
            canaries: BTreeSet::new(),
            canary_percent: 0,
            ports: (number > 1).then(|| BTreeSet::from([80])),
            moved_ports: Default::default(),
            outdated_versions: Default::default(),
        })
    });
    let put_task = (10u8..60, 1u8..9, 1u8..6, any::<bool>())
        .prop_map(|(id, service, node, ready)| task(id, service, node, ready));
    let key = prop_oneof![
        (1u128..9).prop_map(|id| NetKey::Service(ServiceId::from_bits(id))),
        (1u128..9).prop_map(|id| NetKey::Routed(ServiceId::from_bits(id))),
        (10u128..60).prop_map(|id| NetKey::Endpoint(EndpointId::Task(TaskId::from_bits(id)))),
    ];
    let record = prop_oneof![put_service, put_routed, put_task];
    prop_oneof![3 => record.prop_map(NetChange::Put), 1 => key.prop_map(NetChange::Remove)]
}

#[test]
fn under_a_leader_that_names_no_ports_routed_tasks_stay_open_to_all_nodes() {
    for (ports, any_port, named) in [(None, 1, 0), (Some(BTreeSet::from([80, 81])), 0, 2)] {
        let routed = NetRecord::Routed(NetRouted {
            id: ServiceId::from_bits(1),
            name: String::new(),
            networks: BTreeSet::new(),
            canaries: BTreeSet::new(),
            canary_percent: 0,
            ports,
            moved_ports: Default::default(),
            outdated_versions: Default::default(),
        });
        let records =
            [node(1), network(1, false), service(1, 1, None), task(10, 1, 1, true), routed];
        let sets = planned(&records, &BTreeSet::new()).filter.sets;
        let sizes = ["routed_any_port4", "routed_ports4"].map(|set| sets[set].elements.len());
        assert_eq!(sizes, [any_port, named]);
    }
}

#[test]
fn a_new_task_is_planned_with_its_own_service_only_and_a_new_node_with_all() {
    let mut before = NetState::default();
    let records = [node(1), network(1, false), service(1, 1, None), service(2, 1, None)];
    let tasks = [task(10, 1, 1, true), task(11, 2, 1, true)];
    records.into_iter().chain(tasks).for_each(|record| before.put(record));
    let mut after = before.clone();
    after.put(task(12, 1, 1, true));
    let parts = after.changed_parts(&before).unwrap();
    assert_eq!(parts.map(|part| (part.services.len(), part.endpoints.len())), [(1, 1), (1, 2)]);
    after.put(node(2));
    assert_eq!(after.changed_parts(&before), None);
}

/// A virtual IP must add no rule, and no element that jumps to a chain, because each of those makes
/// the kernel validate the whole table.
#[test]
fn a_service_with_a_virtual_address_is_only_elements_that_lead_to_no_chain() {
    let NetRecord::Service(mut web) = service(1, 1, None) else { unreachable!() };
    web.ports.clear();
    let planned_with = |tasks: u8| {
        let mut state = NetState::default();
        let records = [node(1), network(1, false), NetRecord::Service(web.clone())];
        let tasks = (0..tasks).map(|number| task(10 + number, 1, 2, true));
        records.into_iter().chain(tasks).for_each(|record| state.put(record));
        with_input(&state, &BTreeSet::new(), plan_services).filter
    };
    for tasks in [0, 1, 2, 16] {
        let filter = planned_with(tasks);
        let elements = Vec::from_iter(filter.sets.values().flat_map(|set| set.elements.values()));
        assert_eq!((filter.chains.len(), elements.len()), (0, 1 + usize::from(tasks)));
        assert!(elements.iter().all(|value| matches!(value, None | Some(Value::Data(_)))));
    }
    assert_eq!(planned_with(17).chains.len(), 1);
}

proptest! {
    #[test]
    fn planning_what_has_changed_gives_what_planning_everything_does(
        records in records(),
        updates in prop::collection::vec(prop::collection::vec(change(), 0..4), 1..12),
    ) {
        let (mut state, suspects) = (NetState::default(), BTreeSet::from([NodeId::from_bits(2)]));
        records.into_iter().for_each(|record| state.put(record));
        let mut followed = with_input(&state, &suspects, plan);
        for changes in updates {
            let before = state.clone();
            let update = NetUpdate { complete: false, version: state.version, changes, more: false };
            state.take(update, true);
            let parts = state.changed_parts(&before).unwrap();
            let [old, new] = parts.map(|part| with_input(&part, &suspects, plan_services));
            let whole = with_input(&state, &suspects, plan);
            prop_assert_eq!(
                new.flow_targets.forgotten_since(Some(&old.flow_targets)),
                whole.flow_targets.forgotten_since(Some(&followed.flow_targets))
            );
            // A set whose definition changes can't be changed in place, and the caller then applies
            // the whole plan.
            let in_place = |from: &crate::nft::Model, to| {
                from.changes_to(to, crate::nft::FAMILY_INET, "t").is_some()
            };
            let is_in_place = in_place(&old.filter, &new.filter);
            prop_assert_eq!(is_in_place, in_place(&followed.filter, &whole.filter));
            if !is_in_place {
                followed = whole;
                continue;
            }
            followed.flow_targets.follow(&old.flow_targets, &new.flow_targets);
            followed.filter.follow(&old.filter, new.filter);
            prop_assert_eq!(&followed, &whole);
        }
    }

    #[test]
    fn the_same_input_in_any_order_gives_the_same_plan(
        records in records(),
        suspect in 2u128..6,
        turn in 0usize..40,
    ) {
        let suspects = BTreeSet::from([NodeId::from_bits(suspect)]);
        let first = planned(&records, &suspects);
        let mut turned = records.clone();
        let places = turned.len();
        turned.rotate_left(turn % places);
        turned.reverse();
        prop_assert_eq!(&first, &planned(&turned, &suspects));
        let nothing = first.filter.changes_to(&first.filter, crate::nft::FAMILY_INET, "t");
        prop_assert!(nothing.is_some_and(|batch| batch.is_empty()));
        prop_assert!(first.flow_targets.forgotten_since(Some(&first.flow_targets)).is_empty());
    }

    #[test]
    fn no_set_names_a_chain_that_is_not_there(records in records()) {
        let plan = planned(&records, &BTreeSet::new());
        for (name, set) in &plan.filter.sets {
            for value in set.elements.values().flatten() {
                if let Value::Goto(chain) | Value::Jump(chain) = value {
                    prop_assert!(plan.filter.chains.contains_key(chain), "{name} leads to {chain}");
                }
            }
        }
    }

    #[test]
    fn every_change_of_tasks_is_a_change_of_elements_and_chains(
        before in records(),
        after in records(),
    ) {
        let none = BTreeSet::new();
        let (before, after) = (planned(&before, &none), planned(&after, &none));
        // The filter can be changed in place unless a set's definition changes, which only a
        // service's stickiness causes.
        let changes = before.filter.changes_to(&after.filter, crate::nft::FAMILY_INET, "t");
        let same = before.filter.sets.iter().all(|(name, set)| {
            after.filter.sets.get(name).is_none_or(|now| now.definition == set.definition)
        });
        prop_assert_eq!(changes.is_some(), same);
    }
}
