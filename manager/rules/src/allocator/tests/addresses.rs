//! Addresses of tasks, containers and services, and the blocks that nodes lease.

use super::fixture::{Fixture, NETWORK, attachment, network_spec, node_id};
use crate::allocator::{Addresses, AllocationError};
use proptest::prelude::*;
use shoal_model::network::NetworkAttachment;
use shoal_model::spec::EndpointMode;
use shoal_model::{NetworkId, ServiceSpec};
use shoal_store::is_reserved;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;

fn fixture(subnet: &str, nodes: u128) -> Fixture {
    let mut fixture = Fixture::new();
    for number in 1..=nodes {
        fixture.add_node(number, &[]);
    }
    let spec = network_spec("backend", Some(subnet));
    fixture.add_network(NETWORK, spec).unwrap();
    fixture
}

fn in_network() -> ServiceSpec {
    let mut spec = ServiceSpec { name: "web".to_owned(), ..ServiceSpec::default() };
    spec.task.networks = vec![NetworkAttachment { network_id: NETWORK, aliases: Vec::new() }];
    spec
}

#[test]
fn a_node_s_lease_starts_small_and_doubles() {
    let mut fixture = fixture("10.1.0.0/16", 2);
    for (containers, blocks) in
        [(1, &[28][..]), (14, &[28]), (15, &[28, 28]), (31, &[28, 28, 27]), (63, &[28, 28, 27, 26])]
    {
        while fixture.state.attachments().count() < containers {
            let number = fixture.state.attachments().count() as u64;
            fixture.attach(number, 1, None).unwrap();
        }
        assert_eq!(fixture.blocks(1), blocks, "{containers}");
    }
    fixture.attach(1_000, 2, None).unwrap();
    assert_eq!(fixture.blocks(2), [28], "the other node begins as the first did");
}

#[test]
fn the_search_for_a_virtual_address_takes_a_step_for_each_gap_and_not_for_each_service() {
    let mut fixture = fixture("10.1.0.0/16", 1);
    let add = |fixture: &mut Fixture, number: u128| {
        let spec = ServiceSpec { name: format!("s{number}"), ..in_network() };
        fixture.add_service(number, spec).unwrap().vips[0].ipv4
    };
    let given = Vec::from_iter((0..40).map(|number| add(&mut fixture, number)));
    assert_eq!(fixture.state.vip_stretches(NETWORK).count(), 1);
    fixture.remove_service(20);
    assert_eq!(fixture.state.vip_stretches(NETWORK).count(), 2);
    assert_eq!(add(&mut fixture, 40), given[20]);
    assert_eq!(add(&mut fixture, 41).to_bits(), given[39].to_bits() - 1);
    assert_eq!(fixture.state.vip_stretches(NETWORK).count(), 1);
}

#[test]
fn two_hundred_nodes_share_254_hosts() {
    let mut fixture = fixture("10.1.0.0/24", 200);
    for node in 1..=200 {
        fixture.attach(node as u64, node, None).unwrap();
    }
    let leased = fixture.state.leases_in(NETWORK).count();
    assert_eq!(leased, 200, "every node has a lease");
    // One node can allocate all remaining addresses, regardless of which nodes had leased them.
    for number in 201..=253 {
        fixture.attach(number, 77, None).unwrap();
    }
    let refused = fixture.attach(254, 3, None).unwrap_err();
    assert_eq!(
        refused.to_string(),
        "network `backend` (10.1.0.0/24): all 253 addresses are in use or reserved: 253 by tasks and containers on \
         200 nodes, 0 as virtual IPs of services, 0 in leases of nodes that have left; remove some, or create \
         a larger network"
    );
    let refused = fixture.add_service(1, in_network()).unwrap_err();
    assert!(matches!(refused, AllocationError::Exhausted { .. }), "{refused}");
    fixture.detach(9);
    let free = fixture.attach(254, 3, None).unwrap();
    assert!(fixture.state.endpoint_at(NETWORK, free).is_some());
    fixture.detach(10);
    let vip = fixture.add_service(1, in_network()).unwrap().vips[0].ipv4;
    assert_eq!(fixture.state.block_of(NETWORK, vip), None);
}

#[test]
fn many_nodes_get_their_addresses_in_few_passes() {
    let mut fixture = fixture("10.1.0.0/24", 200);
    let mut waiting: Vec<u64> = (1..=253).collect();
    let place = [NetworkAttachment { network_id: NETWORK, aliases: Vec::new() }];
    let mut passes = 0;
    while !waiting.is_empty() {
        let mut addresses = Addresses::new(&fixture.state);
        let mut made = Vec::new();
        waiting.retain(|&number| {
            let node = u128::from(number % 200) + 1;
            match addresses.endpoints(&place, node_id(node), number.into()) {
                Ok(endpoints) => {
                    made.push(attachment(number, node, endpoints));
                    false
                }
                Err(AllocationError::Moving { .. }) => true,
                Err(err) => panic!("{err}"),
            }
        });
        let mut actions = addresses.into_actions();
        actions.extend(made);
        fixture.apply(actions);
        passes += 1;
        assert!(passes < 10, "{} wait", waiting.len());
    }
}

#[test]
fn virtual_addresses_come_from_the_top_and_need_no_lease() {
    let mut fixture = fixture("10.1.0.0/24", 1);
    fixture.attach(1, 1, None).unwrap();
    let vip = |fixture: &mut Fixture, number: u128| {
        let mut spec = in_network();
        spec.name = format!("s{number}");
        fixture.add_service(number, spec).unwrap().vips[0].ipv4.to_string()
    };
    assert_eq!(vip(&mut fixture, 1), "10.1.0.254");
    assert_eq!(vip(&mut fixture, 2), "10.1.0.253");
    fixture.remove_service(1);
    assert_eq!(vip(&mut fixture, 3), "10.1.0.254");
    let mut by_name = in_network();
    by_name.endpoint.mode = EndpointMode::DnsRoundRobin;
    by_name.name = "dns".to_owned();
    assert!(fixture.add_service(4, by_name).unwrap().vips.is_empty());
}

#[test]
fn a_fixed_address_is_honoured_or_refused_with_the_holder_s_name() {
    let mut fixture = fixture("10.1.0.0/24", 3);
    let address = |text: &str| Some(text.parse::<Ipv4Addr>().unwrap());
    fixture.attach(1, 1, None).unwrap();
    fixture.attach(2, 2, address("10.1.0.77")).unwrap();
    fixture.add_service(1, in_network()).unwrap();
    let refused = |fixture: &mut Fixture, text: &str| {
        let refused = fixture.attach(9, 3, address(text));
        refused.unwrap_err().to_string()
    };
    for (text, reason) in [
        ("10.1.0.77", "is in use by container `c2`"),
        ("10.1.0.254", "is in use by service `web`"),
        ("10.1.0.1", "gateway or broadcast"),
        ("10.1.1.5", "not in the network's subnet 10.1.0.0/24"),
    ] {
        let told = refused(&mut fixture, text);
        assert!(told.contains(reason), "{told}");
    }
    // Request an address that is leased to node 1 but unused. Another node can take it.
    let used = fixture.state.endpoints_in(NETWORK, "10.1.0.0/28".parse().unwrap());
    let used: BTreeSet<_> = used.map(|(address, _)| address).collect();
    let network = fixture.state.network(NETWORK).unwrap();
    let unused = (0..16)
        .map(|host| Ipv4Addr::new(10, 1, 0, host))
        .find(|it| !used.contains(it) && !is_reserved(network, *it));
    fixture.attach(3, 3, unused).unwrap();
    assert_eq!(fixture.blocks(3), [32]);
    fixture.attach(4, 3, unused).unwrap_err();
}

#[test]
fn a_node_that_has_left_keeps_its_blocks_until_its_lease_is_gone() {
    let mut fixture = fixture("10.1.0.0/28", 2);
    let first = fixture.attach(1, 1, None).unwrap();
    fixture.remove_node(1);
    let refused = fixture.attach(2, 2, Some(first)).unwrap_err().to_string();
    assert!(refused.contains("a node that has left"), "{refused}");
    let mut given = 0;
    let refused = loop {
        match fixture.attach(100 + given, 2, None) {
            Ok(address) => assert_ne!(address, first),
            Err(err) => break err,
        }
        given += 1;
    };
    match refused {
        AllocationError::Exhausted { resting, usable, .. } => {
            assert_eq!((resting, usable), (4, 13));
        }
        other => panic!("{other}"),
    }
    assert_eq!(given, 11, "four addresses rest, two of them were nobody's to have");
}

#[test]
fn a_request_that_fails_gives_back_what_it_got() {
    let fixture = fixture("10.1.0.0/24", 1);
    let place = |id: NetworkId| NetworkAttachment { network_id: id, aliases: Vec::new() };
    let places = [place(NETWORK), place(NetworkId::from_bits(99))];
    let mut addresses = Addresses::new(&fixture.state);
    for seed in 0..1_000 {
        let refused = addresses.endpoints(&places, node_id(1), seed).unwrap_err();
        assert_eq!(refused, AllocationError::NoNetwork(NetworkId::from_bits(99)));
    }
    assert!(addresses.endpoints(&places[..1], node_id(1), 5).is_ok());
}

/// An operation on a network.
#[derive(Debug, Clone)]
enum Event {
    Attach { node: u128 },
    Fixed { node: u128, host: u8 },
    Detach { nth: usize },
    Service,
    EndService { nth: usize },
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let event = prop_oneof![
        6 => (1..9_u128).prop_map(|node| Event::Attach { node }),
        1 => (1..9_u128, 0..32_u8).prop_map(|(node, host)| Event::Fixed { node, host }),
        3 => any::<usize>().prop_map(|nth| Event::Detach { nth }),
        1 => Just(Event::Service),
        1 => any::<usize>().prop_map(|nth| Event::EndService { nth }),
    ];
    prop::collection::vec(event, 1..120)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// For any requests in any order: nothing is allocated twice (the invariants check every step),
    /// and allocation succeeds while any address is free.
    #[test]
    fn nothing_is_given_twice_and_nothing_is_wasted(events in events()) {
        let mut fixture = fixture("10.1.0.0/27", 8);
        let usable = 32 - 3;
        let (mut containers, mut services) = (Vec::new(), Vec::new());
        for (number, event) in (1_u64..).zip(events) {
            let full = containers.len() + services.len() == usable;
            match event {
                Event::Attach { node } => match fixture.attach(number, node, None) {
                    Ok(_) => containers.push(number),
                    Err(AllocationError::Exhausted { .. }) => prop_assert!(full),
                    Err(err) => panic!("{err}"),
                },
                Event::Fixed { node, host } => {
                    let address = Ipv4Addr::new(10, 1, 0, host);
                    let free = fixture.state.endpoint_at(NETWORK, address).is_none()
                        && fixture.state.vip_at(NETWORK, address).is_none()
                        && !is_reserved(fixture.state.network(NETWORK).unwrap(), address);
                    let given = fixture.attach(number, node, Some(address));
                    prop_assert_eq!(given.is_ok(), free);
                    if free {
                        containers.push(number);
                    }
                }
                Event::Detach { nth } if !containers.is_empty() => {
                    fixture.detach(containers.swap_remove(nth % containers.len()));
                }
                Event::Service => {
                    let mut spec = in_network();
                    spec.name = format!("s{number}");
                    match fixture.add_service(number.into(), spec) {
                        Ok(_) => services.push(number),
                        Err(AllocationError::Exhausted { .. }) => prop_assert!(full),
                        Err(err) => panic!("{err}"),
                    }
                }
                Event::EndService { nth } if !services.is_empty() => {
                    fixture.remove_service(services.swap_remove(nth % services.len()).into());
                }
                Event::Detach { .. } | Event::EndService { .. } => {}
            }
        }
    }
}
