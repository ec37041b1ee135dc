//! Input from real clients is parsed and preserved; output matches Docker's types.

use super::{cluster, container_in, container_out, local_out, node, service, service_spec, task};
use crate::body::{BodyPath, Dialect, Typed};
use crate::error::ApiResult;
use bollard_stubs::models as docker;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use shoal_engine::info::{Endpoint, NetworkSettings, PublishedPort};
use shoal_engine::{ContainerConfig, ContainerInfo, ContainerState, ContainerStatus, NetworkMode};
use shoal_model::cluster::node::{ManagerStatus, NodeDescription};
use shoal_model::cluster::{JoinSecret, Redacted, RootCa};
use shoal_model::control::{NodeView, ServiceView};
use shoal_model::network::NetworkAttachment;
use shoal_model::network::NetworkSpec;
use shoal_model::service::{UpdateState, UpdateStatus};
use shoal_model::spec::{
    Healthcheck, Mount, MountKind, OnPartition, PortConfig, PublishMode, UpdateOrder,
};
use shoal_model::task::{ContainerStatus as TaskContainer, ExitCause, ExitRecord};
use shoal_model::{
    Availability, Cluster, ClusterSpec, ContainerId, Meta, NetworkId, Node, NodeRole, Service,
    ServiceMode, ServiceSpec, Task, TaskState, TaskStatus, Timestamp, Version, testing,
};
use shoal_wire::docker::labels::HasSettings as _;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(serde::Deserialize)]
struct Sent {
    client: String,
    command: String,
    path: String,
    body: Value,
}

/// Returns request bodies recorded from docker 20.10 and 28, each with the command that sent it.
fn sent() -> Vec<Sent> {
    serde_json::from_str(include_str!("../../fixtures/docker-client-requests.json")).unwrap()
}

/// Decodes a body, and converts it with `convert`.
pub(super) fn read<T: DeserializeOwned, U>(
    body: &Value,
    convert: impl FnOnce(T, &BodyPath) -> ApiResult<U>,
) -> ApiResult<U> {
    let Typed(value, at) = Typed::of(body.clone(), Dialect::Docker(Default::default()))?;
    convert(value, &at)
}

/// A spec as Docker's clients get it.
fn for_docker(spec: &ServiceSpec) -> Value {
    let mut written = service_spec::write(spec);
    written.settings_to_labels();
    super::task_spec::add_healthcheck_alias(&mut written.task_template);
    json!(written)
}

/// The networks of the cluster.
fn known_networks() -> Vec<(NetworkId, NetworkSpec)> {
    ["front", "back"]
        .into_iter()
        .zip(1..)
        .map(|(name, bits)| {
            (
                NetworkId::from_bits(bits),
                NetworkSpec { name: name.to_owned(), ..NetworkSpec::default() },
            )
        })
        .collect()
}

fn service_spec(body: &Value) -> ServiceSpec {
    read(body, service_spec::read)
        .and_then(|read| read.resolve(&known_networks()))
        .unwrap_or_else(|err| panic!("{err}: {body}"))
}

fn refusal(body: &Value) -> String {
    read(body, service_spec::read)
        .and_then(|read| read.resolve(&known_networks()))
        .unwrap_err()
        .to_string()
}

/// Returns the non-empty leaves of `part` that are missing from `whole`.
fn missing(path: &str, part: &Value, whole: &Value) -> Vec<String> {
    match part {
        Value::Object(map) => map
            .iter()
            .flat_map(|(key, value)| missing(&format!("{path}.{key}"), value, &whole[key]))
            .collect(),
        Value::Array(items) => items
            .iter()
            .enumerate()
            .flat_map(|(index, value)| missing(&format!("{path}[{index}]"), value, &whole[index]))
            .collect(),
        Value::Null => Vec::new(),
        Value::Bool(false) => Vec::new(),
        Value::String(text) if text.is_empty() => Vec::new(),
        Value::Number(number) if number.as_f64() == Some(0.0) => Vec::new(),
        leaf if same(leaf, whole) => Vec::new(),
        leaf => vec![format!("{path}: {leaf} became {whole}")],
    }
}

fn same(a: &Value, b: &Value) -> bool {
    a == b || (a.as_f64().is_some() && a.as_f64() == b.as_f64())
}

/// Asserts that every field in `written` exists in Docker's type `T`, with a matching JSON type.
pub(super) fn conforms<T: DeserializeOwned + Serialize>(written: &impl Serialize) {
    let written = &without_second_names(&json!(written));
    let typed: T = serde_json::from_value(written.clone())
        .unwrap_or_else(|err| panic!("{}: {err}: {written}", std::any::type_name::<T>()));
    let again = serde_json::to_value(typed).unwrap();
    assert_eq!(missing("", written, &again), Vec::<String>::new());
}

/// Removes `Healthcheck`, which the schema does not know, from each object that also has the alias
/// `HealthCheck`.
fn without_second_names(written: &Value) -> Value {
    match written {
        Value::Object(map) => map
            .iter()
            .filter(|(key, _)| *key != "Healthcheck" || !map.contains_key("HealthCheck"))
            .map(|(key, value)| (key.clone(), without_second_names(value)))
            .collect(),
        Value::Array(items) => items.iter().map(without_second_names).collect(),
        leaf => leaf.clone(),
    }
}

#[test]
fn what_docker_clients_send_is_accepted() {
    for sent in sent() {
        let result = match sent.path.as_str() {
            "/containers/create" => read(&sent.body, container_in::container_config).map(drop),
            "/containers/c/update" => read(&sent.body, container_in::container_update).map(drop),
            "/containers/c/exec" => read(&sent.body, container_in::exec_config).map(drop),
            "/nodes/n1/update" => read(&sent.body, node::read_spec).map(drop),
            "/swarm/init" => read(&sent.body["Spec"], |spec, at| {
                cluster::read_spec(spec, &ClusterSpec::default(), at)
            })
            .map(|(spec, _)| spec)
            .map(|spec| assert_eq!(spec, ClusterSpec::default())),
            "/exec/e1/start" => Ok(()),
            _ => read(&sent.body, service_spec::read).map(drop),
        };
        if let Err(err) = result {
            panic!("{} `{}`: {err}", sent.client, sent.command);
        }
    }
}

#[test]
fn nothing_of_a_service_that_docker_sends_is_lost() {
    for sent in sent().iter().filter(|sent| sent.path.starts_with("/services/")) {
        let spec = service_spec(&sent.body);
        let written = for_docker(&spec);
        let lost = missing("", &sent.body, &written);
        assert_eq!(lost, Vec::<String>::new(), "{} `{}`", sent.client, sent.command);
        assert_eq!(service_spec(&written), spec);
    }
}

/// A service with every field set to a non-default value.
fn full_service() -> ServiceSpec {
    let sent = sent();
    let body = &sent.iter().find(|sent| sent.command.contains("--placement-pref")).unwrap().body;
    let mut spec = service_spec(body);
    spec.on_partition = Some(OnPartition::Stop);
    spec.down_limit_ms = Some(4_500);
    let affinity = |kind, label: Option<&str>| shoal_model::spec::placement::Affinity {
        kind,
        service: "db".to_owned(),
        label: label.map(str::to_owned),
        is_preference: label.is_some(),
    };
    spec.affinities = vec![
        affinity(shoal_model::spec::placement::AffinityKind::Near, Some("zone")),
        affinity(shoal_model::spec::placement::AffinityKind::Apart, None),
    ];
    (spec.auto_rebalance, spec.rebalance_after_ms) = (true, Some(90_000));
    spec.has_rollback = true;
    spec.update_deadline_ms = Some(0);
    spec.together = shoal_model::spec::placement::Together::Data;
    spec.drain_timeout_ms = Some(45_000);
    let probe =
        shoal_model::spec::probe::Probe { check: "tcp:1".into(), retries: 2, ..Default::default() };
    spec.task.liveness =
        Some(shoal_model::spec::probe::Probe { start_period_ms: 1_500, ..probe.clone() });
    spec.task.readiness = Some(probe);
    spec.task.container.privileged = true;
    spec.task.container.cloud_metadata = true;
    spec.task.container.devices = vec!["/dev/a".into(), "/dev/b:/dev/c".into()];
    spec.task.container.shm_size_bytes = 1 << 20;
    spec.rollback.order = UpdateOrder::StartFirst;
    spec.rollback.states_stop_first = false;
    spec.rollback.parallelism = 0;
    spec.update.max_failure_permille = 125;
    spec.task.resources.pids_limit = 7;
    spec.task.restart.window_ns = Some(1);
    let container = &mut spec.task.container;
    container.command = vec!["a".into()];
    container.groups = vec!["g".into()];
    (container.tty, container.open_stdin) = (true, true);
    container.read_only = true;
    container.no_new_privileges = true;
    container.oom_score_adj = -5;
    container.cap_drop = vec!["ALL".into()];
    container.stop_signal = "SIGINT".into();
    container.dns.search = vec!["s".into()];
    container.dns.options = vec!["o".into()];
    container.healthcheck = Some(Healthcheck {
        test: vec!["CMD".into(), "x".into()],
        interval_ns: 1,
        timeout_ns: 2,
        retries: 3,
        start_period_ns: 4,
        start_interval_ns: 5,
    });
    container.mounts = mounts_of_each_kind();
    spec.endpoint.ports[0].name = "web".into();
    spec.endpoint.sticky_s = Some(90);
    spec.endpoint.ports.push(PortConfig {
        target: 8080,
        published: 80,
        mode: PublishMode::Ingress,
        addrs: vec!["10.0.0.0/8".parse().unwrap(), "fd00::/8".parse().unwrap()],
        allow: vec!["192.168.1.1/32".parse().unwrap()],
        ..PortConfig::default()
    });
    // The order of the networks must be preserved, because it determines which network published
    // ports lead to.
    spec.task.networks = vec![
        NetworkAttachment { network_id: NetworkId::from_bits(2), aliases: vec!["db".into()] },
        NetworkAttachment { network_id: NetworkId::from_bits(1), aliases: Vec::new() },
    ];
    spec
}

fn mounts_of_each_kind() -> Vec<Mount> {
    let tmpfs = MountKind::Tmpfs { size_bytes: 4096, mode: 0o700 };
    let options = Default::default();
    vec![
        Mount {
            options: Default::default(),
            kind: MountKind::Bind { source: "/a".into(), propagation: "rshared".into() },
            target: "/b".into(),
            read_only: true,
        },
        Mount {
            options: Default::default(),
            kind: MountKind::Volume {
                name: "v".into(),
                driver: "local".into(),
                options: BTreeMap::from([("k".into(), "v".into())]),
                labels: BTreeMap::from([("l".into(), "m".into())]),
                no_copy: true,
            },
            target: "/c".into(),
            read_only: false,
        },
        Mount { options, kind: tmpfs, target: "/d".into(), read_only: false },
    ]
}

#[test]
fn a_whole_service_survives_read_modify_write() {
    let spec = full_service();
    let written = for_docker(&spec);
    conforms::<docker::ServiceSpec>(&written);
    assert_eq!(service_spec(&written), spec);
    // Simulate a client that reads the spec into Docker's types and sends it back. No setting may
    // be lost.
    let typed: docker::ServiceSpec = serde_json::from_value(written).unwrap();
    let sent_back = serde_json::to_value(typed).unwrap();
    assert_eq!(service_spec(&sent_back), spec);
    // Shoal's own client gets the Shoal-specific settings in fields rather than in labels.
    let in_fields = json!(service_spec::write(&spec));
    assert_eq!(in_fields["Labels"], json!(spec.labels));
    assert_eq!(service_spec(&in_fields), spec);
}

#[test]
fn an_order_and_an_action_stay_open_or_stated_when_a_client_writes_them_back() {
    for (order, action, is_stated) in [("", "", false), ("stop-first", "pause", true)] {
        let config = json!({"Order": order, "FailureAction": action});
        let task = json!({"ContainerSpec": {"Image": "a"}});
        let spec = service_spec(&json!({"TaskTemplate": task, "UpdateConfig": config}));
        assert_eq!([spec.update.states_stop_first, spec.update.states_pause], [is_stated; 2]);
        assert_eq!(service_spec(&for_docker(&spec)), spec);
    }
}

#[test]
fn absent_restart_settings_stay_absent() {
    let spec = service_spec(&json!({"TaskTemplate": {"ContainerSpec": {"Image": "a"}}}));
    assert_eq!(spec.task.restart.delay_ns, None);
    assert_eq!(spec.mode, ServiceMode::Replicated { replicas: 1 });
    assert_eq!(service_spec(&for_docker(&spec)), spec);
}

#[test]
fn what_is_not_understood_is_refused_by_name() {
    let with = |path: &[&str], value: Value| {
        let mut body = json!({"TaskTemplate": {"ContainerSpec": {"Image": "a"}}});
        let mut place = &mut body;
        for key in path {
            place = &mut place[*key];
        }
        *place = value;
        body
    };
    let container = ["TaskTemplate", "ContainerSpec"];
    for (body, expected) in [
        (
            with(&[container[0], container[1], "Secrets"], json!([{"SecretID": "x"}])),
            "invalid `TaskTemplate.ContainerSpec.Secrets[0].SecretID`: secret not found: x",
        ),
        (with(&["TaskTemplate", "Networks"], json!([{"Target": "n"}])), "network n not found"),
        (
            with(&["Mode"], json!({"Global": {}, "ReplicatedJob": {}})),
            "invalid `Mode.ReplicatedJob`: must specify only one service mode",
        ),
        (
            with(&["TaskTemplate", "Networks"], json!([{"Target": "none"}])),
            "invalid `TaskTemplate.Networks[0].Target`: network none cannot be used with services: use an internal network",
        ),
        (
            with(&["EndpointSpec"], json!({"Ports": [{"TargetPort": 70000}]})),
            "invalid `EndpointSpec.Ports[0].TargetPort`: 70000 is out of range",
        ),
        (
            with(&["EndpointSpec"], json!({"Ports": [{"TargetPort": 1, "Protocol": "sctp"}]})),
            "invalid `EndpointSpec.Ports[0].Protocol`: a service can't publish SCTP ports: \
             attach it to the network `host` and publish no ports",
        ),
        (
            with(&["TaskTemplate", "RestartPolicy"], json!({"Condition": "sometimes"})),
            "invalid `TaskTemplate.RestartPolicy.Condition`: `sometimes`: expected one of any, none, on-failure",
        ),
        (
            with(
                &[container[0], container[1], "Mounts"],
                json!([{"Type": "volume", "Target": "d"}]),
            ),
            "invalid `TaskTemplate.ContainerSpec.Mounts[0].Target`: `d` is not an absolute path",
        ),
        (
            with(&["UpdateConfig"], json!({"MaxFailureRatio": 1.5})),
            "invalid `UpdateConfig.MaxFailureRatio`: expected a ratio from 0 to 1",
        ),
        (
            with(&["Labels"], json!({"shoal.on-partition": "panic"})),
            "invalid `Labels.shoal.on-partition`: `panic`: expected stop or keep",
        ),
        (
            with(&["Labels"], json!({"shoal.sticky": "1500ms"})),
            "invalid `Labels.shoal.sticky`: `1500ms`: expected whole seconds, such as 30s or 10m",
        ),
        (
            with(&["Labels"], json!({"shoal.publish.80:80/tcp.addr": "10.0.0.0/8"})),
            "invalid `Labels.shoal.publish.80:80/tcp.addr`: the service publishes no such port, or the name ends in neither .addr nor .allow",
        ),
    ] {
        assert_eq!(refusal(&body), expected);
    }
}

#[test]
fn a_container_is_read_as_docker_means_it() {
    let sent = sent();
    let body = &sent.iter().find(|s| s.command.contains("-p 8080:80")).unwrap().body;
    let config = read(body, container_in::container_config).unwrap();
    assert_eq!(config.image, "busybox");
    assert_eq!(config.cmd.as_deref().unwrap(), ["sh", "-c", "echo hi"]);
    assert_eq!(config.entrypoint, None);
    assert_eq!(config.host.network_mode, NetworkMode::None);
    assert_eq!(config.host.resources.memory_bytes, 64 << 20);
    assert_eq!(config.host.resources.nano_cpus, 500_000_000);
    assert_eq!(
        config.host.restart_policy,
        shoal_engine::RestartPolicy::OnFailure { retries_max: 3 }
    );
    let port = "80/tcp".parse().unwrap();
    assert_eq!(config.host.port_bindings[&port][0].host_ports, (8080, 8080));
    assert_eq!(config.host.init, Some(true));
    assert_eq!(config.healthcheck.unwrap().test, ["CMD-SHELL", "true"]);
}

#[test]
fn what_a_container_can_not_have_is_refused_by_name() {
    for (body, expected) in [
        (
            json!({}),
            "invalid `Image`: config cannot be empty in order to create a container: no image specified",
        ),
        (json!({"Image": "a", "Tty": 1}), "invalid `Tty`: expected true or false, found a number"),
        (
            json!({"Image": "a", "HostConfig": {"RestartPolicy": {"Name": "maybe"}}}),
            "invalid `HostConfig.RestartPolicy.Name`: invalid restart policy: unknown policy 'maybe'; use one of no, \
             always, unless-stopped, on-failure",
        ),
        (
            json!({"Image": "a", "HostConfig": {"PortBindings": {"80/tcp": [{"HostPort": "x"}]}}}),
            "invalid `HostConfig.PortBindings.80/tcp[0].HostPort`: `x` is not a valid port or port range: invalid port specification",
        ),
        (
            json!({"Image": "a", "NetworkingConfig": {"EndpointsConfig": {"mine": {"IPAddress": "x"}}}}),
            "invalid `NetworkingConfig.EndpointsConfig.mine.IPAddress`: `x` is not an address",
        ),
    ] {
        let err = read(&body, container_in::container_config).unwrap_err();
        assert_eq!(err.to_string(), expected);
    }
}

pub(super) fn container() -> ContainerInfo {
    let sent = sent();
    let body = &sent.iter().find(|s| s.command.contains("-p 8080:80")).unwrap().body;
    let config: ContainerConfig = read(body, container_in::container_config).unwrap();
    ContainerInfo {
        id: ContainerId::from_bytes([7; 32]),
        name: "web".into(),
        created: Timestamp(1_000_000_000),
        image_id: "sha256:ab".into(),
        config: Arc::new(config),
        path: "sh".into(),
        args: vec!["-c".into(), "echo hi".into()],
        state: ContainerState {
            status: ContainerStatus::Running,
            pid: 42,
            exit_code: 0,
            error: String::new(),
            uncontrollable: false,
            oom_killed: false,
            memory_kill: None,
            interrupted: false,
            fenced: false,
            started_at: Some(Timestamp(2_000_000_000)),
            finished_at: None,
            health: None,
        },
        restart_count: 1,
        mounts: Arc::new(Vec::new()),
        network: NetworkSettings {
            endpoints: vec![Endpoint {
                network: "bridge".into(),
                address: Some([172, 17, 0, 2].into()),
                prefix_len: 16,
                gateway: Some([172, 17, 0, 1].into()),
                mac: "02:42:ac:11:00:02".into(),
                ..Endpoint::default()
            }],
            ports: vec![PublishedPort {
                container: "80/tcp".parse().unwrap(),
                host_ip: [0, 0, 0, 0].into(),
                host_port: 8080,
            }],
            sandbox: Some("/run/x".into()),
        },
        network_mode: NetworkMode::Bridge,
        log_path: Some("/l".into()),
        hostname_path: "/h".into(),
        hosts_path: "/o".into(),
        resolv_conf_path: "/r".into(),
        exec_ids: Vec::new(),
        upper_dir: "/u".into(),
    }
}

#[test]
fn containers_are_written_in_dockers_types() {
    let info = container();
    let row = json!(container_out::summary(&info, Timestamp(63_000_000_000), Default::default()));
    conforms::<docker::ContainerSummary>(&row);
    assert_eq!(row["Status"], "Up About a minute");
    assert_eq!(row["Ports"][0]["PublicPort"], 8080);
    let mut whole = json!(container_out::inspect(&info, crate::version::ApiVersion(51)));
    assert_eq!(whole["NetworkSettings"]["Ports"]["80/tcp"][0]["HostPort"], "8080");
    assert_eq!(whole["State"]["FinishedAt"], "0001-01-01T00:00:00Z");
    assert_eq!(whole["Config"]["Cmd"], json!(["sh", "-c", "echo hi"]));
    // These fields were removed in API 1.52, but older clients read them. Check that they are
    // present, and remove them before comparing with Docker's type.
    let network = whole["NetworkSettings"].as_object_mut().unwrap();
    for old in ["IPAddress", "IPPrefixLen", "Gateway", "MacAddress"] {
        assert!(network.remove(old).is_some(), "{old}");
    }
    conforms::<docker::ContainerInspectResponse>(&whole);
}

fn meta() -> Meta {
    Meta { version: Version(12), created_at: Timestamp(1), updated_at: Timestamp(2) }
}

#[test]
fn services_are_written_in_dockers_types() {
    let spec = full_service();
    let view = ServiceView {
        service: Service {
            meta: meta(),
            previous_spec: Some(Box::new(spec.clone())),
            update_status: Some(UpdateStatus {
                state: UpdateState::Paused,
                started_at: Timestamp(5),
                completed_at: Some(Timestamp(6)),
                message: "m".into(),
                held: false,
                awaits_start: false,
                canary: None,
                score: None,
            }),
            ..testing::service(shoal_model::ServiceId::from_bits(1), spec)
        },
        running_tasks: 2,
        completed_tasks: 0,
        crash_looping_tasks: 0,
        desired_tasks: 3,
    };
    let detail = service::ServiceDetail { status: true, defaults: true, shoal_fields: false };
    let mut written = json!(service::write(&view, detail));
    assert_eq!(written["ServiceStatus"]["DesiredTasks"], 3);
    assert_eq!(written["Version"]["Index"], 12);
    // Docker's API returns `PreviousSpec`, but Docker's own type lacks that field, so it is left
    // out of the check.
    written.as_object_mut().unwrap().remove("PreviousSpec").unwrap();
    conforms::<docker::Service>(&written);
}

#[test]
fn tasks_are_written_in_dockers_types() {
    let spec = full_service();
    assert_eq!(spec.endpoint.ports[0].mode, PublishMode::Host);
    let task = Task {
        meta: meta(),
        service_id: shoal_model::ServiceId::from_bits(2),
        service_name: "web".into(),
        slot: 3,
        node_id: Some(shoal_model::NodeId::from_bits(4)),
        spec: Arc::new(spec.task.clone()),
        ports: spec.endpoint.ports.clone(),
        on_partition: OnPartition::Stop,
        status: TaskStatus {
            state: TaskState::Running,
            at: Timestamp(9),
            message: "started".into(),
            container: Some(TaskContainer {
                container_id: ContainerId::from_bytes([1; 32]),
                pid: 4,
                exit_code: 0,
                has_volumes: false,
            }),
            exits: vec![ExitRecord {
                container_id: None,
                at: Timestamp(8),
                exit_code: 1,
                reason: "out of memory".into(),
                cause: ExitCause::OutOfMemory,
            }],
            restarts: 1,
            ready: true,
            ..TaskStatus::default()
        },
        ..testing::task(shoal_model::TaskId::from_bits(1))
    };
    let mut written = json!(task::write(&task, &BTreeMap::new()));
    let ours = written.as_object_mut().unwrap().remove("Shoal").unwrap();
    assert_eq!(ours["Exits"][0]["Reason"], "out of memory");
    conforms::<docker::Task>(&written);
    assert_eq!(written["Slot"], 3);
    assert_eq!(written["Status"]["ContainerStatus"]["ContainerID"], "01".repeat(32));
}

#[test]
fn nodes_are_written_and_read_in_dockers_types() {
    let view = NodeView {
        node: Node {
            meta: meta(),
            spec: shoal_model::NodeSpec {
                drain_timeout_ms: None,
                name: "n".into(),
                labels: BTreeMap::from([("a".into(), "b".into())]),
                role: NodeRole::Manager,
                availability: Availability::Drain,
            },
            description: Some(NodeDescription {
                hostname: "h".into(),
                os: "linux".into(),
                architecture: "amd64".into(),
                ..NodeDescription::default()
            }),
            role: NodeRole::Manager,
            manager: Some(ManagerStatus {
                raft_id: shoal_model::RaftNodeId(1),
                addr: ([127, 0, 0, 1], 2377).into(),
            }),
            ..testing::node(shoal_model::NodeId::from_bits(4))
        },
        leader: true,
        reachable: true,
        cluster_level: 1,
    };
    let mut written = json!(node::write(&view));
    // This field is Shoal-specific, so take it out before comparing with Docker's type.
    assert_eq!(written["MissingPrograms"].take(), json!(["btrfs"]));
    conforms::<docker::Node>(&written);
    assert_eq!(written["ManagerStatus"]["Leader"], true);
    assert_eq!(read(&written["Spec"], node::read_spec).unwrap(), view.node.spec);
}

#[test]
fn the_cluster_is_written_and_read_in_dockers_types() {
    let secret = || JoinSecret { secret: Redacted("s".into()), expires_at: None, uses_left: None };
    let cluster = Cluster {
        meta: meta(),
        root_ca: RootCa { certificate_der: vec![1; 100], key_der: Redacted(vec![2]) },
        worker_secret: secret(),
        manager_secret: secret(),
        last_raft_id: 1,
        ..testing::cluster(ClusterSpec {
            task_history_max: 7,
            snapshot_interval_entries: 5,
            heartbeat_period_ms: 250,
            lease_ms: 1_500,
            down_limit_ms: 4_000,
            node_cert_expiry_s: 7_200,
            labels: BTreeMap::from([("a".into(), "b".into())]),
            name: "default".into(),
            mesh_pool: "10.200.0.0/16".parse().unwrap(),
            key_rotation_s: 3_600,
            ..ClusterSpec::default()
        })
    };
    let written = json!(cluster::write(&cluster, false));
    conforms::<docker::Swarm>(&written);
    let read =
        read(&written["Spec"], |spec, at| cluster::read_spec(spec, &cluster.spec, at)).unwrap();
    assert_eq!(read, (cluster.spec.clone(), None));
    let pem = written["TLSInfo"]["TrustRoot"].as_str().unwrap();
    assert!(pem.lines().all(|line| line.len() <= 64), "{pem}");
}

#[test]
fn samples_and_events_are_written_in_dockers_types() {
    let sample = shoal_engine::info::ContainerStats {
        read: Timestamp(5),
        cpu_total_ns: 10,
        networks: vec![("eth0".into(), shoal_engine::info::InterfaceStats::default())],
        ..shoal_engine::info::ContainerStats::default()
    };
    let id = "ab".repeat(32).parse().unwrap();
    conforms::<docker::ContainerStatsResponse>(&super::stats_out::stats(
        (id, "n"),
        Some(&sample),
        None,
    ));
    let event = shoal_engine::Event::new(
        shoal_engine::EventType::Volume,
        "create",
        "v",
        Timestamp(1_500_000_000),
    );
    let written = json!(local_out::event(&event, Default::default()).unwrap());
    conforms::<docker::EventMessage>(&written);
    assert_eq!(written["time"], 1);
}
