//! Tests of the chain that virtual IPs share, and of switching a virtual IP to and from its own
//! chain.

use crate::fixture::{endpoint, inside, service, task, view};
use crate::{Web, put_in_rotation, vip};
use shoal_model::messages::netstate::NetRecord;
use std::collections::BTreeMap;
use std::net::{IpAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

/// The maximum number of backends of a virtual IP in the shared chain.
const SHARED_MAX: u8 = 16;

/// Adds the tasks 3 to `last` to the service. They have no containers.
fn add_tasks(web: &mut Web, last: u8) {
    let of = service(1, 1, Vec::new());
    for id in 3..=last {
        web.state.put(NetRecord::Endpoint(task(id, &of, 2, &[endpoint(1, 2, id)])));
    }
}

#[test]
fn each_of_few_or_many_backends_gets_the_same_share() {
    const FLOWS_EACH: u16 = 200;
    let mut web = Web::new();
    // Give the second host another address block, because the tasks may need more than its 16
    // addresses.
    let leased = web.state.leases.get_mut(&(endpoint(1, 2, 0).network_id, web.hosts[1].node.id));
    leased.unwrap().blocks.insert("10.0.1.48/28".parse().unwrap());
    let client = web.client(1, 1);
    for backends in [3, SHARED_MAX, SHARED_MAX + 1] {
        add_tasks(&mut web, backends);
        web.apply();
        let sent = inside(client.space.enter(), move || {
            let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
            for port in 1..=FLOWS_EACH * u16::from(backends) {
                socket.send_to(b"?", (vip()[0], 10_000 + port)).unwrap();
            }
        });
        sent.join().unwrap();
        let flows = format!("conntrack -L -p udp -d {}; conntrack -F", vip()[0]);
        let mut shares = BTreeMap::<String, u16>::new();
        for flow in web.hosts[0].space.sh(&flows).lines() {
            let backend = flow.split(' ').rfind(|word| word.starts_with("src=")).unwrap();
            *shares.entry(backend.to_owned()).or_default() += 1;
        }
        assert_eq!(shares.len(), usize::from(backends), "{shares:?}");
        // The tolerance of 85 flows is six standard deviations.
        assert!(shares.values().all(|share| share.abs_diff(FLOWS_EACH) < 85), "{shares:?}");
    }
}

#[test]
fn no_connection_is_lost_while_an_address_gets_and_loses_its_own_chain() {
    let mut web = Web::new();
    add_tasks(&mut web, SHARED_MAX + 1);
    let client = web.client(1, 1);
    let host = &web.hosts[0];
    // These rules count the packets that still have the virtual IP after NAT. They drop all of
    // the test's packets, so that each is a new connection.
    host.space.sh(&format!(
        "nft 'table ip witness {{ chain after {{ type filter hook prerouting priority 0; \
         ip daddr {} counter drop; udp dport 9 counter drop; }}; }}'",
        vip()[0]
    ));
    let (done, sent) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU32::new(0)));
    let flood = inside(client.space.enter(), {
        let (done, sent) = (Arc::clone(&done), Arc::clone(&sent));
        move || {
            let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
            while !done.load(Ordering::Relaxed) {
                socket.send_to(b"?", (vip()[0], 9)).unwrap();
                sent.fetch_add(1, Ordering::Relaxed);
            }
        }
    });
    for round in (0..).take_while(|round| *round < 200 || sent.load(Ordering::Relaxed) < 1_000) {
        // Toggle the first backend, which also shifts the positions of all other backends.
        put_in_rotation(&mut web.state, 1, round % 2 == 1);
        host.follow(&view(&web.state));
    }
    done.store(true, Ordering::Relaxed);
    flood.join().unwrap();
    assert_eq!(host.drops("refused"), 0);
    let counted = host.space.sh("nft list table ip witness");
    assert!(counted.contains(&format!("daddr {} counter packets 0 ", vip()[0])), "{counted}");
    assert!(!counted.contains("dport 9 counter packets 0 "), "{counted}");
}

#[test]
fn new_addresses_share_one_walk_over_the_connections_and_none_keeps_a_stale_flow() {
    let mut web = Web::new();
    let client = web.client(1, 1);
    let host = &web.hosts[0];
    // Insert a stale conntrack entry, as if the virtual IP of service 9 had earlier been a task's
    // address.
    host.space.sh("conntrack -I -p udp -s 10.0.1.21 -d 10.0.1.209 --sport 4000 --dport 53 -t 600");
    host.apply(&view(&web.state));
    let mut work = Vec::new();
    for id in 2..10 {
        let new = service(id, 1, Vec::new());
        let addresses = [IpAddr::V4(new.vips[0].ipv4), IpAddr::V6(new.vips[0].ipv6.unwrap())];
        let sent = inside(client.space.enter(), move || {
            let socket = UdpSocket::bind("[::]:0").unwrap();
            for address in addresses {
                socket.send_to(b"?", (address, 8080)).unwrap();
            }
        });
        sent.join().unwrap();
        web.state.put(NetRecord::Service(new));
        let report = host.follow(&view(&web.state));
        work.extend(report.connections_walked.then_some((id, report.connections_forgotten)));
    }
    assert_eq!(work, [(2, 0), (9, 1)]);
    assert_eq!(host.space.sh("conntrack -L -p udp; conntrack -L -f ipv6 -p udp"), "");
}
