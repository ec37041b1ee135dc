//! Tests with nodes that send false data, flood the manager, or are merely unusual.

use super::{Fixture, NODE, SERVICE, heartbeat, next, task};
use crate::dispatcher::writer::{Report, Writer};
use shoal_model::cluster::Trust;
use shoal_model::cluster::level;
use shoal_model::messages::session::{ManagerMessage, NodeMessage, NodeVolumes};
use shoal_model::network::{WireGuardBackend, WireGuardDescription};
use shoal_model::primitives::resources::GenericResource;
use shoal_model::spec::{PortConfig, Protocol, PublishMode};
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::task::{ExitCause, ExitRecord, Refusal, RefusalKind};
use shoal_model::{
    NodeDescription, NodeId, NodeState, NodeStatus, Resources, Service, TaskId, TaskState,
    TaskStatus, Timestamp, codec, testing,
};
use shoal_store::consensus::Consensus;
use shoal_transport::RpcStream;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::Ordering;
use std::time::Duration;

const OTHER: NodeId = NodeId::from_bits(2);
const TASK: TaskId = TaskId::from_bits(1);

fn described(hostname: &str, key: u8, next_key: Option<u8>) -> NodeDescription {
    NodeDescription {
        hostname: hostname.to_owned(),
        feature_level_max: level::FEATURE_LEVEL,
        wireguard: Some(WireGuardDescription {
            public_key: [key; 32],
            next_key: next_key.map(|key| [key; 32]),
            port: 4789,
            backend: WireGuardBackend::Kernel,
        }),
        ..NodeDescription::default()
    }
}

fn describe(description: NodeDescription) -> NodeMessage {
    NodeMessage::Describe { description: description.into(), volumes: NodeVolumes::default() }
}

fn addresses(count: u32) -> Vec<IpAddr> {
    (0..count).map(|number| Ipv4Addr::from_bits(0xc600_0000 + number).into()).collect()
}

/// Sends heartbeats on the sessions for long enough that the dispatcher checks the nodes'
/// descriptions again.
async fn live(streams: &mut [&mut RpcStream]) {
    for sequence in 0..6 {
        for stream in &mut *streams {
            stream.send(&NodeMessage::Heartbeat { sequence }).await.unwrap();
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

impl Fixture {
    async fn write(&self, action: StoreAction) {
        self.consensus.propose(vec![action]).await.unwrap();
    }

    async fn greet(&self, node_id: NodeId, description: NodeDescription) -> RpcStream {
        let mut stream = self.connect(node_id);
        let volumes = NodeVolumes::default();
        stream
            .send(&NodeMessage::Hello { description: description.into(), volumes })
            .await
            .unwrap();
        stream
    }

    /// Stores a description without the dispatcher's checks.
    async fn store(&self, node_id: NodeId, description: NodeDescription, addr: &str) {
        let status = NodeStatus { state: NodeState::Down, addr: addr.into(), message: "".into() };
        let description = Some(description.into());
        self.write(StoreAction::SetNodeStatus { node_id, status, description }).await;
    }

    fn stored(&self, node_id: NodeId) -> NodeDescription {
        self.store.view().node(node_id).unwrap().description.clone().unwrap()
    }

    async fn remove(&self, node_id: NodeId) {
        self.write(StoreAction::Remove { key: ObjectKey::Node(node_id), version: None }).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_huge_description_is_clipped_and_the_node_keeps_its_session() {
    let fixture = Fixture::new(2).await;
    let text = format!("\x1b]0;\u{9b}\u{202e}\n{}", "x".repeat(100_000));
    let many = || (0..5_000).map(|number| format!("key{number}"));
    let description = NodeDescription {
        os: text.clone(),
        architecture: text.clone(),
        engine_version: text.clone(),
        resources: Resources { nano_cpus: i64::MIN, memory_bytes: i64::MAX },
        engine_labels: many().map(|key| (key, "\x1b[2J".to_owned())).collect(),
        generic_resources: many().map(|key| (key, GenericResource::Discrete(u64::MAX))).collect(),
        local_addresses: addresses(500_000),
        local_networks: addresses(5_000).into_iter().map(Into::into).collect(),
        trust: Some(Trust { root_der: vec![1; 1 << 20], other_root_der: None }),
        control_addr: Some("224.0.0.251:5353".parse().unwrap()),
        corrections: vec![text.clone()],
        taken_ports: (1..=u16::MAX).map(|port| (shoal_model::spec::Protocol::Udp, port)).collect(),
        ..described(&text, 1, None)
    };
    let mut stream = fixture.greet(NODE, description).await;
    fixture.wait_for_state(NODE, NodeState::Ready).await;
    heartbeat(&mut stream, 1).await;
    let stored = fixture.stored(NODE);
    assert!(codec::encode(&stored).unwrap().len() < 64 << 10);
    let shown = format!("{stored:?}");
    assert!(!shown.contains("\\u{") && !shown.contains("\\n"), "{shown}");
    assert_eq!(stored.resources, Resources { nano_cpus: 0, memory_bytes: 1 << 50 });
    assert_eq!((stored.local_addresses, stored.control_addr), (addresses(256), None));
    assert!(stored.corrections[0].contains("host networks, host addresses"));
}

#[tokio::test(start_paused = true)]
async fn an_unusual_machine_is_stored_as_it_is_but_for_a_split_default_route() {
    let fixture = Fixture::new(2).await;
    let honest = NodeDescription {
        local_addresses: addresses(256),
        local_networks: vec!["10.0.0.0/8".parse().unwrap()],
        engine_labels: [("city".to_owned(), "Zürich".to_owned())].into(),
        control_addr: Some("127.0.0.1:443".parse().unwrap()),
        ..described("DB_1.example.org", 1, Some(2))
    };
    let mut with_vpn = honest.clone();
    with_vpn
        .local_networks
        .extend(["0.0.0.0/1", "128.0.0.0/1"].map(|it| it.parse::<ipnet::IpNet>().unwrap()));
    live(&mut [&mut fixture.greet(NODE, with_vpn).await]).await;
    assert_eq!(fixture.stored(NODE), honest);
}

#[tokio::test(start_paused = true)]
async fn a_wireguard_key_stays_with_its_node() {
    let fixture = Fixture::new(2).await;
    let victim = described("victim", 1, Some(2));
    fixture.store(NODE, victim.clone(), "").await;
    let mut liar = fixture.greet(OTHER, described("liar", 3, None)).await;
    for (key, next_key, expected) in [(3, 1, Some(3)), (3, 2, Some(3)), (1, 4, None), (2, 4, None)]
    {
        liar.send(&describe(described("liar", key, Some(next_key)))).await.unwrap();
        live(&mut [&mut liar]).await;
        let stored = fixture.stored(OTHER);
        let keys = stored.wireguard.map(|it| (it.public_key[0], it.next_key));
        assert_eq!(keys, expected.map(|key| (key, None)));
        assert!(stored.corrections[0].contains(&NODE.to_string()));
    }
    assert_eq!(fixture.stored(NODE), victim);
}

#[tokio::test(start_paused = true)]
async fn the_store_takes_no_stolen_key_or_name() {
    let fixture = Fixture::new(3).await;
    let victim = described("victim", 1, None);
    let third = NodeId::from_bits(3);
    fixture.store(NODE, victim, "").await;
    for stolen in [described("third", 4, Some(1)), described("Victim", 4, None)] {
        fixture.store(third, stolen, "elsewhere").await;
        assert_eq!(fixture.store.view().node(third).unwrap().description, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_host_name_stays_with_its_node_until_that_is_removed() {
    let fixture = Fixture::new(2).await;
    fixture.store(NODE, described("kiosk", 1, None), "192.0.2.1").await;
    let mut stream = fixture.greet(OTHER, described("worker", 2, None)).await;
    let id = NODE.to_string();
    let suffix = format!("{:.8}", OTHER.to_string());
    // The first letter of the fourth name is the Kelvin sign, which is `k` in lower case.
    for name in [id.as_str(), &id[..4], "KIOSK", "\u{212a}iosk", " kiosk", "kiosk"] {
        stream.send(&describe(described(name, 2, None))).await.unwrap();
        live(&mut [&mut stream]).await;
        let stored = fixture.stored(OTHER).hostname;
        assert!(stored.ends_with(&suffix) || stored == "-iosk", "{name} became {stored}");
    }
    assert!(fixture.stored(OTHER).corrections[0].contains(&format!("`shoal node rm {NODE}`")));
    fixture.remove(NODE).await;
    live(&mut [&mut stream]).await;
    assert_eq!(fixture.stored(OTHER), described("kiosk", 2, None));
}

#[tokio::test(start_paused = true)]
async fn the_second_node_of_a_name_gets_a_substitute_and_keeps_it_for_a_service() {
    let fixture = Fixture::new(2).await;
    let mut first = fixture.greet(NODE, described("debian", 1, None)).await;
    let mut second = fixture.greet(OTHER, described("debian", 2, None)).await;
    live(&mut [&mut first, &mut second]).await;
    let substitute = format!("debian-{:.8}", OTHER.to_string());
    assert_eq!([NODE, OTHER].map(|id| fixture.stored(id).hostname), ["debian", &substitute]);
    let mut service = Service::clone(fixture.store.view().service(SERVICE).unwrap());
    service.spec.task.placement.constraints.push(format!("node.hostname=={substitute}"));
    fixture.write(StoreAction::Update(Object::Service(service.into()))).await;
    fixture.remove(NODE).await;
    live(&mut [&mut second]).await;
    let stored = fixture.stored(OTHER);
    assert_eq!(stored.hostname, substitute);
    assert!(stored.corrections[0].contains("service `web` depends"), "{:?}", stored.corrections);
}

#[tokio::test(start_paused = true)]
async fn a_reinstalled_machine_gets_its_name_back() {
    let fixture = Fixture::new(2).await;
    fixture.store(NODE, described("db", 1, None), "10.0.0.1").await;
    live(&mut [&mut fixture.greet(OTHER, described("db", 2, None)).await]).await;
    assert_eq!(fixture.stored(OTHER), described("db", 2, None));
}

#[tokio::test(start_paused = true)]
async fn a_status_is_clipped_and_made_printable() {
    let fixture = Fixture::new(1).await;
    fixture.create([task(1, NODE)]).await;
    let (mut stream, _) = fixture.session(NODE).await;
    let text = format!("a\r\n\x1b[2J{}", "x".repeat(10_000));
    let at = Timestamp(i64::MIN);
    let cause = ExitCause::Program;
    let reason = text.clone();
    let port = PortConfig {
        name: text.clone(),
        protocol: Protocol::Tcp,
        target: 80,
        published: 80,
        mode: PublishMode::Host,
        addrs: addresses(100).into_iter().map(Into::into).collect(),
        allow: Vec::new(),
    };
    let refusal =
        Refusal { filter: RefusalKind::Address, reason: text.clone(), fix: text.clone(), nodes: 1 };
    let status = TaskStatus {
        at: Timestamp(i64::MAX),
        message: text.clone(),
        err: text,
        exits: vec![ExitRecord { container_id: None, at, exit_code: 1, reason, cause }; 100],
        ports: vec![port; 100],
        refusals: vec![refusal; 100],
        ..testing::status(TaskState::Running)
    };
    let statuses = vec![(TASK, status), (TASK, testing::status(TaskState::Orphaned))];
    stream.send(&NodeMessage::Statuses { batch: 1, statuses }).await.unwrap();
    while next(&mut stream).await != (ManagerMessage::StatusesAck { batch: 1 }) {}
    let stored = fixture.store.view().task(TASK).unwrap().status.clone();
    assert!(codec::encode(&stored).unwrap().len() < 32 << 10);
    assert!(stored.err.starts_with("a  \u{fffd}[2Jx") && !format!("{stored:?}").contains("\\u{"));
    assert_eq!((stored.state, stored.at.seconds()), (TaskState::Running, 24 * 3_600));
}

#[tokio::test(start_paused = true)]
async fn a_flood_over_many_sessions_writes_little_starves_nobody_and_its_last_word_counts() {
    let fixture = Fixture::new(2).await;
    let others_task = TaskId::from_bits(2);
    fixture.create([task(1, NODE), task(2, OTHER)]).await;
    let running = |message| TaskStatus { message, ..testing::status(TaskState::Running) };
    let text = |number: u64| format!("{number} {}", "x".repeat(4_000));
    let mut honest = fixture.greet(OTHER, described("honest", 2, None)).await;
    let mut flood = fixture.greet(NODE, described("flood", 1, None)).await;
    let before = fixture.consensus.bytes.load(Ordering::SeqCst);
    for number in 0..2_000 {
        if number % 100 == 0 {
            flood.send(&NodeMessage::Goodbye).await.unwrap();
            flood = fixture.greet(NODE, described("flood", 1, None)).await;
        }
        let mut description = described("flood", 1, None);
        description.engine_labels.insert("text".to_owned(), text(number));
        let statuses = vec![(TASK, running(text(number)))];
        let hold = NodeMessage::Hold { duration_ms: u64::MAX };
        for message in
            [describe(description), NodeMessage::Statuses { batch: number, statuses }, hold]
        {
            flood.send(&message).await.unwrap();
        }
    }
    let statuses = vec![(others_task, running(String::new()))];
    honest.send(&NodeMessage::Statuses { batch: 1, statuses }).await.unwrap();
    while next(&mut honest).await != (ManagerMessage::StatusesAck { batch: 1 }) {}
    live(&mut [&mut flood, &mut honest]).await;
    let written = fixture.consensus.bytes.load(Ordering::SeqCst) - before;
    assert!(written < 3 << 20, "{written} bytes of 16 MB");
    assert_eq!(fixture.stored(NODE).engine_labels["text"], text(1_999));
    assert_eq!(fixture.store.view().task(TASK).unwrap().status.message, text(1_999));
}

#[test]
fn the_queue_of_reports_is_bounded_in_bytes() {
    let (writer, _queue) = Writer::new();
    let names = vec!["x".repeat(1 << 20)];
    let actions = vec![StoreAction::SetVolumesMaterialized { node_id: NODE, names }];
    let is_queued = |_: &u32| writer.report(Report { actions: actions.clone(), ack: None });
    assert_eq!((0..100).take_while(is_queued).count(), 15);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_the_watchdog_revives_has_the_address_of_its_session() {
    let fixture = Fixture::new(1).await;
    let (mut stream, _) = fixture.session(NODE).await;
    live(&mut [&mut stream]).await;
    fixture.store(NODE, fixture.stored(NODE), "10.0.0.99").await;
    live(&mut [&mut stream]).await;
    let status = fixture.store.view().node(NODE).unwrap().status.clone();
    assert_eq!((status.state, status.addr.as_str()), (NodeState::Ready, "10.0.0.1"));
}
