//! The wire format that running netd processes expect. The greeting never changes, and the rest
//! changes only with a new `PROTOCOL_VERSION`.

use super::*;
use crate::dns::{
    Addresses, DnsChange, DnsKey, DnsMember, DnsNames, DnsNetwork, DnsOptions, DnsService,
    NameOwner,
};
use shoal_model::messages::netstate::EndpointId;
use shoal_model::network::Subnets;
use shoal_model::spec::Protocol;
use std::fmt::Debug;

const ZERO_ID: &[u8] = &[16, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);

#[track_caller]
fn check<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T, parts: &[&[u8]]) {
    let body = parts.concat();
    assert_eq!(
        to_bytes(&value).unwrap(),
        [&[body.len() as u8 + 1, 0, 0, 0, 1], &body[..]].concat()
    );
    assert_eq!(plain::decode::<T>(&body).unwrap(), value);
}

#[test]
fn the_greeting_keeps_its_bytes() {
    check(Hello { protocol: 2, version: "0.1.0".into() }, &[b"\x02\x050.1.0"]);
    check(
        Welcome { protocol: 2, version: "0.1.0".into(), pid: 300 },
        &[b"\x02\x050.1.0\xfb\x2c\x01"],
    );
}

#[test]
fn device_and_port_messages_keep_their_bytes() {
    assert_eq!(PROTOCOL_VERSION, 2);
    let node = NodeId::default();
    let endpoint = Some((ADDRESS, 80).into());
    let allowed = BTreeSet::from(["10.0.0.0/8".parse().unwrap()]);
    let endpoint_bytes = &[1, 0, 10, 0, 0, 1, 80];
    let allowed_bytes = &[1, 0, 10, 0, 0, 0, 8];
    let port = HostPort { protocol: Protocol::Udp, port: 53 };
    check(NetdRequest::Ports([(port, allowed.clone())].into()), &[&[10, 1, 1, 53], allowed_bytes]);
    check(NetdReply::TakenPorts([port].into()), &[&[4, 1, 1, 53]]);
    let spec = DeviceSpec { name: "w".into(), private_key: Redacted([7; 32]), port: 2, mtu: 3 };
    check(NetdRequest::Device(spec), &[b"\0\x01w", &[7; 32], &[2, 3]]);
    let peer = DevicePeer {
        public_key: [7; 32],
        next_key: None,
        endpoint,
        allowed,
        keepalive_s: Some(25),
    };
    let update = PeerUpdate { complete: true, set: [(node, peer)].into(), remove: [].into() };
    check(
        NetdRequest::Peers(update),
        &[&[1, 1, 1], ZERO_ID, &[7; 32], &[0], endpoint_bytes, allowed_bytes, &[1, 25, 0]],
    );
    let peer = DevicePeerStatus {
        public_key: [7; 32],
        endpoint,
        handshake_age_ms: Some(2),
        rx_bytes: 3,
        tx_bytes: 4,
    };
    let status = DeviceStatus { peers: [(node, peer)].into(), drops: [("d".into(), 5)].into() };
    check(
        NetdReply::Status(status),
        &[&[2, 1], ZERO_ID, &[7; 32], endpoint_bytes, &[1, 2, 3, 4, 1, 1, b'd', 5]],
    );
    check(NetdRequest::DeviceStatus, &[&[2]]);
    check(NetdRequest::RemoveDevice, &[&[3]]);
    check(NetdRequest::Responder(Some(ADDRESS)), &[&[9, 1, 10, 0, 0, 1]]);
    check(Frame { number: 5, body: NetdRequest::Stop }, &[&[5, 11]]);
    check(NetdReply::Done, &[&[0]]);
    check(NetdReply::Device(DeviceInfo { port: 2 }), &[&[1, 2]]);
    check(
        NetdReply::Refused(Refusal { reason: "r".into(), errno: Some(2) }),
        &[b"\x06\x01r\x01\x04"],
    );
}

#[test]
fn resolver_messages_keep_their_bytes() {
    let id = ContainerId::from_bytes([0; 32]);
    let options =
        DnsOptions { nameservers: vec![ADDRESS.into()], search: vec!["s".into()], options: vec![] };
    let container = DnsContainer { id, netns: "/".into(), networks: vec![], options };
    check(
        NetdRequest::DnsOpen(container),
        &[&[5, 64], &[b'0'; 64], &[1, b'/', 0, 1, 0, 10, 0, 0, 1, 1, 1, b's', 0]],
    );
    check(NetdRequest::DnsClose(id), &[&[6, 64], &[b'0'; 64]]);
    check(NetdRequest::DnsStack(id, "s".into()), &[&[15, 64], &[b'0'; 64], b"\x01s"]);
    let hostnames = [(EndpointId::Task(Default::default()), "h".into())].into();
    let changes = vec![(Default::default(), Some(DnsService { stack: "s".into(), hostnames }))];
    check(
        NetdRequest::DnsServices(DnsServiceUpdate { complete: true, changes }),
        &[&[14, 1, 1], ZERO_ID, b"\x01\x01s\x01\0", ZERO_ID, b"\x01h"],
    );
    check(NetdRequest::DnsContainers, &[&[7]]);
    check(NetdRequest::DnsCounters, &[&[8]]);
    check(NetdReply::DnsContainers(vec![]), &[&[3, 0]]);
    let counters = DnsCounters {
        answered: 1,
        empty: 2,
        unknown: 3,
        forwarded: 4,
        failed: 5,
        refused: 6,
        malformed: 7,
    };
    check(NetdReply::DnsCounters(counters), &[&[5, 1, 2, 3, 4, 5, 6, 7]]);
}

#[test]
fn name_tables_keep_their_bytes() {
    let update =
        |change| NetdRequest::DnsTable(DnsUpdate { complete: true, changes: vec![change] });
    let [ipv4, range] = ["10.0.0.0/8", "10.0.0.0/9"].map(|text| text.parse().unwrap());
    let subnets = Subnets { ipv4, gateway: ADDRESS, range, ipv6: None, gateway_ipv6: None };
    let network = DnsNetwork { name: "n".into(), nameless: true, internal: false, subnets };
    let bytes = [1, 1, b'n', 1, 0, 10, 0, 0, 0, 8, 10, 0, 0, 1, 10, 0, 0, 0, 9, 0, 0];
    check(
        update(DnsChange::Network(Default::default(), Some(network))),
        &[&[4, 1, 1, 0], ZERO_ID, &bytes],
    );
    let key =
        DnsKey { network_id: Default::default(), owner: NameOwner::Service(Default::default()) };
    let member = DnsMember {
        id: EndpointId::Task(Default::default()),
        slot: 2,
        name: "m".into(),
        aliases: vec![],
        addresses: Addresses { ipv4: ADDRESS, ipv6: None },
        in_rotation: true,
    };
    let names =
        DnsNames { name: "n".into(), aliases: vec!["a".into()], vip: None, members: vec![member] };
    let head = [1, 1, b'n', 1, 1, b'a', 0, 1, 0];
    let tail = [2, 1, b'm', 0, 10, 0, 0, 1, 0, 1];
    check(
        update(DnsChange::Names(key, Some(names))),
        &[&[4, 1, 1, 1], ZERO_ID, &[0], ZERO_ID, &head, ZERO_ID, &tail],
    );
}

#[test]
fn local_messages_keep_their_bytes() {
    let place = crate::dns::LocalPlace {
        network: "n".into(),
        internal: true,
        names: vec!["a".into()],
        addresses: vec![ADDRESS.into()],
        links: vec![("l".into(), "t".into())],
    };
    let names = LocalNames {
        netns: "/".into(),
        nameservers: Vec::new(),
        host_resolv_conf: "r".into(),
        places: vec![place],
    };
    let proxies = vec![(Protocol::Udp, (ADDRESS, 1).into(), (ADDRESS, 2).into())];
    let id = ContainerId::from_bytes([0; 32]);
    let id_bytes = &[&[64][..], &[b'0'; 64]].concat();
    let address = &[0, 10, 0, 0, 1];
    check(
        NetdRequest::Local(id, LocalNeeds { names: Some(names), proxies }),
        &[
            &[12],
            id_bytes,
            b"\x01\x01/\0\x01r\x01\x01n\x01\x01\x01a\x01",
            address,
            b"\x01\x01l\x01t\x01\x01",
            address,
            &[1],
            address,
            &[2],
        ],
    );
    check(NetdRequest::LocalOnly(vec![id]), &[&[13, 1], id_bytes]);
}
