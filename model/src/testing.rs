//! Plain objects for tests and benchmarks. A test names only the fields that it cares about:
//! `Task { slot: 3, ..testing::task(id) }`. A new field then needs one line here and none in the
//! tests.
//!
//! This module is not behind a cargo feature, because a feature would make test builds compile
//! every crate a second time. Production code never calls the module, so the linker drops it from
//! the binary.

use crate::cluster::{JoinSecret, RootCa};
use crate::primitives::redacted::Redacted;
use crate::primitives::schedule::Runs;
use crate::service::history::History;
use crate::spec::OnPartition;
use crate::{
    Cluster, ClusterId, ClusterSpec, Meta, Node, NodeId, NodeRole, NodeSpec, NodeState, NodeStatus,
    Service, ServiceId, ServiceSpec, Task, TaskId, TaskState, TaskStatus,
};
use std::sync::Arc;

/// A cluster with an empty CA and empty secrets.
pub fn cluster(spec: ClusterSpec) -> Cluster {
    let secret =
        || JoinSecret { secret: Redacted(String::new()), expires_at: None, uses_left: None };
    Cluster {
        id: ClusterId::from_bits(1),
        meta: Meta::default(),
        spec,
        root_ca: RootCa { certificate_der: Vec::new(), key_der: Redacted(Vec::new()) },
        worker_secret: secret(),
        manager_secret: secret(),
        last_raft_id: 0,
        former_fence: None,
        slowdown: 1,
        former_managers: Vec::new(),
        single_use_tokens: Vec::new(),
        access_port: None,
        backup_policy: None,
        backups: Default::default(),
        restore_tests: Default::default(),
        audit: Default::default(),
        unlock_key: None,
        next_unlock_key: None,
        version_before_key: None,
        root_rotation: None,
    }
}

/// An unnamed worker that has never had a session.
pub fn node(id: NodeId) -> Node {
    Node {
        id,
        meta: Meta::default(),
        spec: NodeSpec::default(),
        description: None,
        status: NodeStatus::default(),
        role: NodeRole::Worker,
        manager: None,
        public_key_digest: [0; 32],
        mesh: None,
        hold_until: None,
        logs_replaced_at: Vec::new(),
        other_machines: Vec::new(),
        drained_at: None,
        is_unreachable: false,
        data: Default::default(),
    }
}

/// A [`node`] that is READY.
pub fn ready_node(id: NodeId) -> Node {
    Node { status: NodeStatus { state: NodeState::Ready, ..NodeStatus::default() }, ..node(id) }
}

/// A service that was never updated, without allocated addresses or ports.
pub fn service(id: ServiceId, spec: ServiceSpec) -> Service {
    Service {
        id,
        meta: Meta::default(),
        spec,
        previous_spec: None,
        spec_version: 1,
        update_status: None,
        vips: Vec::new(),
        ports: Vec::new(),
        pending_delete: false,
        rebalance: crate::spec::placement::Rebalance::default(),
        rerun_at: None,
        automation: Default::default(),
        history: History::default(),
        runs: Runs::default(),
        defaults: Default::default(),
        stack: Default::default(),
        may_share_volumes: false,
    }
}

/// The spec of a service that writes these volumes, each given by its name and its target.
pub fn mounting(name: &str, volumes: &[(&str, &str)]) -> ServiceSpec {
    let mount = |(name, target): &(&str, &str)| crate::spec::Mount {
        kind: crate::spec::MountKind::Volume {
            name: (*name).to_owned(),
            driver: String::new(),
            options: Default::default(),
            labels: Default::default(),
            no_copy: false,
        },
        target: (*target).to_owned(),
        read_only: false,
        options: Default::default(),
    };
    let mut spec = ServiceSpec { name: name.to_owned(), ..ServiceSpec::default() };
    spec.task.container.mounts = volumes.iter().map(mount).collect();
    spec
}

/// A PENDING task that should run, in slot 1 of service 1, `web`.
pub fn task(id: TaskId) -> Task {
    let spec = ServiceSpec { name: "web".to_owned(), ..ServiceSpec::default() };
    task_of(id, &service(ServiceId::from_bits(1), spec))
}

/// A PENDING task that should run, in slot 1 of `service`.
pub fn task_of(id: TaskId, service: &Service) -> Task {
    Task {
        id,
        meta: Meta::default(),
        service_id: service.id,
        service_name: service.spec.name.clone(),
        slot: 1,
        node_id: None,
        spec: Arc::new(service.spec.task.clone()),
        spec_version: service.spec_version,
        ports: service.ports.clone(),
        on_partition: OnPartition::Keep,
        desired: TaskState::Running,
        status: status(TaskState::Pending),
        volumes: Vec::new(),
        endpoints: Vec::new(),
        monitor_ns: None,
        not_before: None,
        of_job: service.spec.job.is_some(),
        named_resources: Vec::new(),
        advanced_at: None,
        routed: false,
        one_off: None,
        route_ports: Vec::new(),
        awaited_ports: None,
        probe_host: None,
        terms: Default::default(),
        version: 0,
        stack: service.stack.clone(),
        proof_times: None,
        skips_draining: false,
        is_given_up: false,
    }
}

/// Returns a status in which only the state is set.
pub fn status(state: TaskState) -> TaskStatus {
    TaskStatus { state, ..TaskStatus::default() }
}
