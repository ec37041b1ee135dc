//! Tests that networks are parsed as Docker's clients intend, and that the output matches Docker's
//! types.

use super::network_out::{self, Around};
use super::service_networks::{self, NamedNetwork};
use super::tests::read;
use super::{container_in, container_out, network_in, service, task};
use bollard_stubs::models as docker;
use serde_json::{Value, json};
use shoal_engine::NetworkMode;
use shoal_engine::info::Endpoint as ShownEndpoint;
use shoal_model::control::{NetworkView, NodeView, ServiceView};
use shoal_model::messages::netstate::{EndpointId, NetEndpoint};
use shoal_model::network::{
    AddressLease, Endpoint, IpamConfig, Network, NetworkSpec, ServiceVip, Subnets,
};
use shoal_model::spec::{PortConfig, PublishMode};
use shoal_model::{
    ContainerId, Meta, NetworkId, Node, NodeId, NodeSpec, NodeStatus, Service, ServiceId,
    ServiceSpec, TaskId, Timestamp, Version, testing,
};
use std::collections::{BTreeMap, BTreeSet};

#[test]
fn dockers_request_for_a_network_is_read_whole() {
    // The body that `docker network create -d overlay --attachable …` sends.
    let body = json!({
        "Name": "backend",
        "CheckDuplicate": true,
        "Driver": "overlay",
        "Scope": "",
        "EnableIPv4": true,
        "EnableIPv6": true,
        "IPAM": {
            "Driver": "default",
            "Options": {},
            "Config": [
                {"Subnet": "10.5.0.0/16", "IPRange": "10.5.1.0/24", "Gateway": "10.5.0.1"},
                {},
            ],
        },
        "Internal": true,
        "Attachable": true,
        "Ingress": false,
        "ConfigOnly": false,
        "ConfigFrom": null,
        "Options": {"com.docker.network.driver.mtu": "1400", "encrypted": ""},
        "Labels": {"a": "b"},
    });
    let spec = read(&body, network_in::network_spec).unwrap();
    assert_eq!(
        spec,
        NetworkSpec {
            local: None,
            name: "backend".into(),
            labels: BTreeMap::from([("a".into(), "b".into())]),
            attachable: true,
            internal: true,
            ingress: false,
            ipv6: true,
            mtu: Some(1400),
            ipam: vec![IpamConfig {
                subnet: "10.5.0.0/16".parse().unwrap(),
                gateway: Some("10.5.0.1".parse().unwrap()),
                ip_range: Some("10.5.1.0/24".parse().unwrap()),
            }],
            options: BTreeMap::from([
                ("com.docker.network.driver.mtu".into(), "1400".into()),
                ("encrypted".into(), String::new()),
            ]),
        }
    );
}

#[test]
fn what_a_network_can_not_be_is_refused_by_name() {
    let with = |name: &str, value: Value| {
        let mut body = json!({"Name": "n", "Driver": "overlay"});
        body[name] = value;
        body
    };
    for (body, expected) in [
        (with("Name", json!("")), "invalid `Name`: a name is required"),
        (with("Name", json!("host")), "operation is not permitted on predefined host network"),
        (
            with("Scope", json!("local")),
            "invalid `Scope`: `local`: an overlay network has the scope `swarm`",
        ),
        (
            with("EnableIPv4", json!(false)),
            "invalid `EnableIPv4`: IPv4 cannot be disabled in a Swarm scoped network",
        ),
        (
            with("ConfigOnly", json!(true)),
            "field `ConfigOnly` is not supported: a config-only network is always local: \
             omit the driver",
        ),
        (
            with("Options", json!({"mtu": "100"})),
            "invalid `Options.mtu`: `100`: expected a number from 1280 to 65000",
        ),
        (
            with("IPAM", json!({"Driver": "other"})),
            "invalid `IPAM.Driver`: `other`: only `default` is supported",
        ),
        (
            with("IPAM", json!({"Config": [{"Subnet": "10.5.0.7/16"}]})),
            "invalid `IPAM.Config[0].Subnet`: `10.5.0.7/16`: it should be 10.5.0.0/16",
        ),
        (
            with("IPAM", json!({"Config": [{"Gateway": "10.5.0.1"}]})),
            "invalid `IPAM.Config[0].Subnet`: a gateway or a range requires a subnet",
        ),
        (
            with(
                "IPAM",
                json!({"Config": [{"Subnet": "10.5.0.0/16", "AuxiliaryAddresses": {"a": "10.5.0.9"}}]}),
            ),
            "field `IPAM.Config[0].AuxiliaryAddresses` is not supported: reserved addresses are not supported: \
             use an IPRange",
        ),
    ] {
        let err = read(&body, network_in::network_spec).unwrap_err();
        assert_eq!(err.message(), expected);
    }
}

#[test]
fn networks_are_found_by_id_then_name_then_prefix() {
    let known: Vec<_> = [
        (NetworkId::from_bits(1), "front".to_owned()),
        (NetworkId::from_bits(2), "back".to_owned()),
        // This network's name equals the first network's id, to test the lookup order.
        (NetworkId::from_bits(3), NetworkId::from_bits(1).to_string()),
    ]
    .map(|(id, name)| (id, NetworkSpec { name, ..NetworkSpec::default() }))
    .into();
    let find = |text: &str| {
        let named =
            NamedNetwork { target: text.to_owned(), aliases: Vec::new(), options: BTreeMap::new() };
        let mut task = shoal_model::TaskSpec::default();
        service_networks::resolve(vec![named], &known, &mut task)
            .map(|()| task.networks[0].network_id)
    };
    let id = NetworkId::from_bits(1);
    assert_eq!(find("back"), Ok(NetworkId::from_bits(2)));
    assert_eq!(find(&id.to_string()), Ok(id));
    assert_eq!(find(&NetworkId::from_bits(2).to_string()), Ok(NetworkId::from_bits(2)));
    assert!(find("0000").unwrap_err().message().contains("ambiguous"));
    assert_eq!(find("nope").unwrap_err().message(), "network nope not found");
}

fn network() -> Network {
    Network {
        id: NetworkId::from_bits(9),
        meta: Meta { version: Version(3), created_at: Timestamp(1), updated_at: Timestamp(2) },
        stack: Default::default(),
        freed_vips: Vec::new(),
        spec: NetworkSpec {
            name: "backend".into(),
            attachable: true,
            options: BTreeMap::from([("encrypted".into(), String::new())]),
            labels: BTreeMap::from([("a".into(), "b".into())]),
            ..NetworkSpec::default()
        },
        subnets: Subnets {
            ipv4: "10.0.5.0/24".parse().unwrap(),
            gateway: "10.0.5.1".parse().unwrap(),
            range: "10.0.5.128/25".parse().unwrap(),
            ipv6: Some("fd00:5::/64".parse().unwrap()),
            gateway_ipv6: Some("fd00:5::1".parse().unwrap()),
        },
    }
}

fn place(last: u8) -> Endpoint {
    Endpoint {
        network_id: NetworkId::from_bits(9),
        ipv4: [10, 0, 5, last].into(),
        ipv6: Some(format!("fd00:5::{last:x}").parse().unwrap()),
        aliases: Vec::new(),
    }
}

fn node() -> NodeView {
    NodeView {
        node: Node {
            spec: NodeSpec { name: "host-a".into(), ..NodeSpec::default() },
            status: NodeStatus { addr: "192.0.2.1".into(), ..NodeStatus::default() },
            ..testing::node(NodeId::from_bits(4))
        },
        leader: false,
        reachable: true,
        cluster_level: 1,
    }
}

fn view() -> NetworkView {
    let end = |id, service, name: &str, last| NetEndpoint {
        id,
        node_id: NodeId::from_bits(4),
        service,
        name: name.into(),
        endpoints: vec![place(last)],
        in_rotation: true,
        last_resort: false,
        answers_unready: false,
        given_up: None,
        last_exit_at: None,
        targets: None,
        version: 0,
        hostname: String::new(),
    };
    NetworkView {
        network: network(),
        leases: vec![AddressLease {
            network_id: NetworkId::from_bits(9),
            node_id: NodeId::from_bits(4),
            meta: Meta::default(),
            blocks: BTreeSet::from(["10.0.5.128/28".parse().unwrap()]),
        }],
        services: vec![(
            ServiceId::from_bits(6),
            "web".into(),
            Some(ServiceVip {
                network_id: NetworkId::from_bits(9),
                ipv4: [10, 0, 5, 130].into(),
                ipv6: None,
            }),
        )],
        endpoints: vec![
            end(
                EndpointId::Task(TaskId::from_bits(7)),
                Some((ServiceId::from_bits(6), 3)),
                "web.3",
                131,
            ),
            end(EndpointId::Container(ContainerId::from_bytes([8; 32])), None, "alone", 132),
        ],
    }
}

#[test]
fn an_inspected_network_shows_who_is_in_it() {
    let nodes = [node()];
    let shown = ShownEndpoint {
        network: "backend".into(),
        network_id: NetworkId::from_bits(9).to_string(),
        address: Some([10, 0, 5, 132].into()),
        prefix_len: 24,
        ipv6: Some("fd00:5::84".parse().unwrap()),
        ipv6_prefix_len: 64,
        mac: "02:00:00:00:00:01".into(),
        ..ShownEndpoint::default()
    };
    let id = ContainerId::from_bytes([8; 32]);
    let around = Around {
        containers: vec![(id, "alone".into(), shown)],
        nodes: &nodes,
        ports: BTreeMap::from([(
            ServiceId::from_bits(6),
            vec![PortConfig {
                target: 8080,
                published: 80,
                mode: PublishMode::Ingress,
                ..PortConfig::default()
            }],
        )]),
        verbose: true,
    };
    let written = json!(network_out::inspect(&view(), &around));
    let mut as_docker = written.clone();
    // Docker's peers have no field `Blocks`, so it is removed before the check against Docker's
    // type.
    for peer in as_docker["Peers"].as_array_mut().unwrap() {
        peer.as_object_mut().unwrap().remove("Blocks").unwrap();
    }
    super::tests::conforms::<docker::NetworkInspect>(&as_docker);
    assert_eq!(written["IPAM"]["Config"][0]["IPRange"], "10.0.5.128/25");
    assert_eq!(written["IPAM"]["Config"][1]["Gateway"], "fd00:5::1");
    assert_eq!(
        written["Peers"],
        json!([{
            "Name": "host-a",
            "IP": "192.0.2.1",
            "Blocks": ["10.0.5.128/28", "fd00:5::80/124"],
        }])
    );
    let alone = &written["Containers"][id.to_string()];
    assert_eq!(alone["IPv4Address"], "10.0.5.132/24");
    assert_eq!(alone["IPv6Address"], "fd00:5::84/64");
    let web = &written["Services"]["web"];
    assert_eq!(web["VIP"], "10.0.5.130");
    assert_eq!(web["Ports"], json!(["Target: 8080, Publish: 80"]));
    assert_eq!(web["Tasks"][0]["EndpointIP"], "10.0.5.131");
    assert_eq!(web["Tasks"][0]["Info"]["Host IP"], "192.0.2.1");
    let name = web["Tasks"][0]["Name"].as_str().unwrap();
    assert!(name.starts_with("web.3."), "{name}");
    assert_eq!(
        written["Services"][""]["Tasks"][0]["EndpointID"], alone["EndpointID"],
        "the same endpoint has one id wherever it is shown"
    );
    let brief = json!(network_out::inspect(&view(), &Around::default()));
    assert!(brief.get("Services").is_none());
    super::tests::conforms::<docker::Network>(&network_out::summary(&network()));
}

#[test]
fn a_service_shows_its_virtual_addresses_and_the_ports_that_were_chosen() {
    let port = |published| PortConfig {
        target: 8080,
        published,
        mode: PublishMode::Ingress,
        ..PortConfig::default()
    };
    let mut spec = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
    spec.endpoint.ports = vec![port(0)];
    let service = Service {
        vips: vec![ServiceVip {
            network_id: NetworkId::from_bits(9),
            ipv4: [10, 0, 5, 130].into(),
            ipv6: Some("fd00:5::82".parse().unwrap()),
        }],
        ports: vec![port(30_000)],
        ..testing::service(ServiceId::from_bits(6), spec)
    };
    let view = ServiceView {
        service,
        running_tasks: 0,
        completed_tasks: 0,
        crash_looping_tasks: 0,
        desired_tasks: 0,
    };
    let written = json!(service::write(&view, service::ServiceDetail::default()));
    let endpoint = &written["Endpoint"];
    assert_eq!(endpoint["Ports"][0]["PublishedPort"], 30_000);
    assert!(endpoint["Spec"]["Ports"][0].get("PublishedPort").is_none());
    let addrs: Vec<_> = endpoint["VirtualIPs"]
        .as_array()
        .unwrap()
        .iter()
        .map(|vip| vip["Addr"].as_str().unwrap())
        .collect();
    assert_eq!(addrs, ["10.0.5.130/32", "fd00:5::82/128"]);
}

#[test]
fn a_task_shows_its_networks_with_their_prefixes() {
    let written = json!([task::attachment(&place(131), Some(&network()))]);
    assert_eq!(written[0]["Network"]["Spec"]["Name"], "backend");
    assert_eq!(written[0]["Addresses"], json!(["10.0.5.131/24", "fd00:5::83/64"]));
    // If the network is being removed, its subnet is unknown, so each address is written as a /32
    // or /128.
    let written = json!([task::attachment(&place(131), None)]);
    assert_eq!(written[0]["Addresses"], json!(["10.0.5.131/32", "fd00:5::83/128"]));
}

#[test]
fn a_container_names_networks_of_the_cluster_with_its_requests() {
    // The body that `docker run --network back --ip 10.0.5.9 --network-alias x --network front`
    // sends.
    let body = json!({
        "Image": "a",
        "HostConfig": {"NetworkMode": "back"},
        "NetworkingConfig": {"EndpointsConfig": {
            "front": {"IPAMConfig": null, "Aliases": null, "DriverOpts": null},
            "back": {"IPAMConfig": {"IPv4Address": "10.0.5.9"}, "Aliases": ["x"]},
        }},
    });
    let config = read(&body, container_in::container_config).unwrap();
    assert_eq!(config.host.network_mode, NetworkMode::Named("back".into()));
    let request = |network: &str, ipv4, aliases| shoal_engine::NetworkRequest {
        ipv4,
        aliases,
        ..shoal_engine::NetworkRequest::to(network)
    };
    assert_eq!(
        config.networks,
        [
            request("back", Some([10, 0, 5, 9].into()), vec!["x".to_owned()]),
            request("front", None, Vec::new()),
        ]
    );
}

#[test]
fn a_container_shows_its_places_in_networks() {
    let mut info = super::tests::container();
    info.network_mode = NetworkMode::Named("back".into());
    info.network.endpoints = vec![ShownEndpoint {
        network: "back".into(),
        network_id: NetworkId::from_bits(9).to_string(),
        address: Some([10, 0, 5, 9].into()),
        prefix_len: 24,
        gateway: Some([10, 0, 5, 1].into()),
        ipv6: Some("fd00:5::9".parse().unwrap()),
        ipv6_prefix_len: 64,
        ipv6_gateway: Some("fd00:5::1".parse().unwrap()),
        mac: "02:00:00:00:00:01".into(),
        aliases: vec!["x".into()],
        ..ShownEndpoint::default()
    }];
    let written = json!(container_out::inspect(&info, crate::version::ApiVersion(51)));
    let back = &written["NetworkSettings"]["Networks"]["back"];
    assert_eq!(back["NetworkID"], NetworkId::from_bits(9).to_string());
    assert_eq!(back["GlobalIPv6Address"], "fd00:5::9");
    assert_eq!(back["IPv6Gateway"], "fd00:5::1");
    assert_eq!(back["Aliases"], json!(["x"]));
    assert_eq!(back["EndpointID"].as_str().unwrap().len(), 64);
    assert_eq!(written["HostConfig"]["NetworkMode"], "back");
}
