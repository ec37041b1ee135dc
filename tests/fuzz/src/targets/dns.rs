//! Fuzzes the containers' DNS resolver. An input's two parts are a container's packet and the reply
//! of an upstream server.

use super::target::{Target, first_parts, joined};
use shoal_model::messages::netstate::EndpointId;
use shoal_model::network::Subnets;
use shoal_model::{NetworkId, ServiceId, TaskId};
use shoal_overlay_net::dns::{
    Addresses, DnsKey, DnsMember, DnsNames, DnsNetwork, DnsTable, NameOwner, OfflineResolver,
};
use simple_dns::Packet;
use std::sync::LazyLock;

pub(super) const TARGET: Target = Target {
    name: "dns",
    run,
    seeds,
    words: "\n~~~\n \x03web \x03www \x05tasks \x04back \x07in-addr\x04arpa \x03ip6\x04arpa \x010",
};

/// An OPT record that offers 1,232 bytes.
const EDNS: &[u8] = b"\0\0\x29\x04\xd0\0\0\x80\0\0\0";

/// The bit `Z` in the fourth byte of a header.
const RESERVED_FLAG: u8 = 0x40;

static RESOLVER: LazyLock<OfflineResolver> = LazyLock::new(|| OfflineResolver::new(&table()));

fn run(input: &[u8]) {
    let [question, upstream] = first_parts(input);
    let Some(mut answer) = RESOLVER.answer(question, upstream) else { return };
    assert_eq!(answer[..2], question[..2], "the id");
    assert_eq!(RESOLVER.answer(&answer, &[]), None, "two resolvers would never stop answering");
    let has_additional_records = question[10..12] != [0, 0];
    assert!(answer.len() <= if has_additional_records { 4_096 } else { 512 });
    if answer != upstream {
        // A forwarder passes unknown flags on (RFC 5625, section 4.1), even when it truncates an
        // answer. The DNS library rejects them, so clear the reserved flag before parsing.
        answer[3] &= !upstream.get(3).map_or(0, |flags| flags & RESERVED_FLAG);
        let packet = Packet::parse(&answer);
        // The DNS library reads fewer types and classes than a client may ask for, so the answer
        // must parse only if the question does.
        assert!(packet.is_ok() || Packet::parse(question).is_err(), "{packet:?}");
    }
}

/// The service `web` in the network `back`, with more tasks than fit into a small answer.
fn table() -> DnsTable {
    let ipv4 = "10.0.0.0/24".parse().expect("a subnet");
    let gateway = [10, 0, 0, 1].into();
    let ipv6 = "fd00::/64".parse().ok();
    let subnets = Subnets { ipv4, gateway, range: ipv4, ipv6, gateway_ipv6: None };
    let at = |host: u8| {
        let ipv4 = [10, 0, 0, host].into();
        Addresses { ipv4, ipv6: subnets.ipv6_of(ipv4) }
    };
    let member = |slot: u8| DnsMember {
        id: EndpointId::Task(TaskId::from_bits(slot.into())),
        slot: slot.into(),
        name: format!("web.{slot}"),
        aliases: Vec::new(),
        addresses: at(10 + slot),
        in_rotation: slot != 2,
    };
    let names = DnsNames {
        name: "web".to_owned(),
        aliases: vec!["www".to_owned()],
        vip: Some(at(2)),
        members: (1..40).map(member).collect(),
    };
    let network = DnsNetwork { name: "back".to_owned(), nameless: false, internal: false, subnets };
    let network_id = NetworkId::from_bits(1);
    let key = DnsKey { network_id, owner: NameOwner::Service(ServiceId::from_bits(1)) };
    DnsTable {
        networks: [(network_id, network)].into(),
        names: [(key, names)].into(),
        ..DnsTable::default()
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let reverse_ipv6 = format!("2.{}d.f.ip6.arpa", "0.".repeat(29));
    let names =
        ["Web", "tasks.web.back", "web.1", "11.0.0.10.in-addr.arpa", "a.test", &reverse_ipv6];
    let mut seeds = Vec::new();
    for name in names {
        let mut question = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\0".to_vec();
        for label in name.split('.') {
            question.push(label.len() as u8);
            question.extend(label.bytes());
        }
        question.extend(b"\0\0\xff\0\x01");
        let mut upstream = [&question[..], &[0; 500]].concat();
        upstream[2] |= 0x80;
        seeds.push(joined(&[&question, &upstream]));
        question[11] = 1;
        seeds.push([&question, EDNS].concat());
    }
    seeds
}
