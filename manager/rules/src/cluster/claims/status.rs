//! Size limits for a task's status.

use shoal_model::primitives::error::printable_bytes;
use shoal_model::spec::PortConfig;
use shoal_model::spec::lifecycle::{ANONYMOUS_VOLUMES_MAX, AnonymousVolume, Lifecycle};
use shoal_model::task::priority::MemoryKill;
use shoal_model::task::{
    ContainerStatus, EXITS_KEPT_MAX, ExitRecord, NESTED_VOLUMES_MAX, NestedVolume,
};
use shoal_model::{Task, TaskState, TaskStatus, Timestamp};
use shoal_store::bounds::STATUS_TEXT_BYTES_MAX;
use std::collections::BTreeSet;
use std::time::Duration;

/// How far a node's clock may be ahead before its timestamps are clamped.
const CLOCK_LEAD_MAX: Duration = Duration::from_secs(24 * 3_600);

/// Maximum number of ports in a status beyond those that the task declares. One port may be bound
/// to several addresses.
const EXTRA_PORTS_MAX: usize = 64;

const VOLUME_PATH_BYTES_MAX: usize = 256;
const ANONYMOUS_NAME_DIGITS: usize = 64;

/// Returns the status without its invalid parts, or `None` if it reports a state that only managers
/// may set.
pub(super) fn bounded(reported: TaskStatus, task: &Task, now: Timestamp) -> Option<TaskStatus> {
    let TaskStatus {
        state,
        at,
        message,
        err,
        ready,
        restarts,
        exits,
        container,
        ports,
        refusals: _,
        pulled_bytes,
        nested_volumes,
        awaits_port,
        listening_ports,
        anonymous_volumes,
        memory_kill,
        proof,
        is_unkillable,
    } = reported;
    let time = |at: Timestamp| at.min(now.plus(CLOCK_LEAD_MAX)).max(Timestamp(0));
    let text = |text: &str| printable_bytes(text, STATUS_TEXT_BYTES_MAX);
    let exit = |ExitRecord { container_id, at, exit_code, reason, cause }| ExitRecord {
        container_id,
        at: time(at),
        exit_code,
        reason: text(&reason),
        cause,
    };
    let older_exits = exits.len().saturating_sub(EXITS_KEPT_MAX);
    (TaskState::Assigned..=TaskState::Rejected).contains(&state).then(|| TaskStatus {
        state,
        at: time(at),
        message: text(&message),
        err: text(&err),
        ready,
        restarts,
        exits: exits.into_iter().skip(older_exits).map(exit).collect(),
        memory_kill: memory_kill
            .map(|MemoryKill { at, shortage }| MemoryKill { at: time(at), shortage }),
        container: container.inspect(
            |ContainerStatus { container_id: _, pid: _, exit_code: _, has_volumes: _ }| (),
        ),
        ports: ports.into_iter().take(task.ports.len() + EXTRA_PORTS_MAX).map(port).collect(),
        // Discard any reported refusals, because only the scheduler may set them.
        refusals: Vec::new(),
        pulled_bytes,
        awaits_port: awaits_port && !ready,
        listening_ports: own_targets(listening_ports, task),
        proof,
        is_unkillable: is_unkillable && !ready && !state.is_terminal(),
        nested_volumes: (nested_volumes.into_iter().take(NESTED_VOLUMES_MAX))
            .filter_map(|reported| nested_volume(reported, task))
            .collect(),
        anonymous_volumes: (anonymous_volumes.into_iter().take(ANONYMOUS_VOLUMES_MAX))
            .filter_map(|reported| anonymous_volume(reported, task))
            .collect(),
    })
}

/// Returns the reported ports that the task publishes, sorted and without duplicates.
fn own_targets(reported: Vec<u16>, task: &Task) -> Vec<u16> {
    task.tcp_targets().intersection(&BTreeSet::from_iter(reported)).copied().collect()
}

/// Validates a reported nested volume. Returns `None` if its name is not an anonymous volume's
/// name, or its path is not inside a named volume of the task.
fn nested_volume(NestedVolume { target, name }: NestedVolume, task: &Task) -> Option<NestedVolume> {
    let target = printable_bytes(&target, VOLUME_PATH_BYTES_MAX);
    let climbs = target.split('/').any(|part| part == "..");
    (is_anonymous(&name) && !climbs && task.spec.volume_around(&target).is_some())
        .then_some(NestedVolume { target, name })
}

/// Validates a reported anonymous volume. Returns `None` if its name is not an anonymous volume's
/// name, or the task's slot does not keep anonymous volumes.
fn anonymous_volume(reported: AnonymousVolume, task: &Task) -> Option<AnonymousVolume> {
    let AnonymousVolume { target, name, has_data } = reported;
    let target = printable_bytes(&target, VOLUME_PATH_BYTES_MAX);
    (is_anonymous(&name) && task.spec.lifecycle == Lifecycle::Compose).then_some(AnonymousVolume {
        target,
        name,
        has_data,
    })
}

fn is_anonymous(name: &str) -> bool {
    name.len() == ANONYMOUS_NAME_DIGITS && name.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// Keeps only the protocol, the port numbers and the mode of a reported port.
fn port(reported: PortConfig) -> PortConfig {
    let PortConfig { name: _, protocol, target, published, mode, addrs: _, allow: _ } = reported;
    let (name, addrs, allow) = Default::default();
    PortConfig { name, protocol, target, published, mode, addrs, allow }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::spec::{Protocol, PublishMode};
    use shoal_model::{TaskId, testing};

    #[test]
    fn a_node_reports_only_published_tcp_targets_as_listening() {
        let port = |protocol, target| PortConfig {
            protocol,
            target,
            mode: PublishMode::Ingress,
            ..PortConfig::default()
        };
        let ports = vec![port(Protocol::Tcp, 81), port(Protocol::Tcp, 80), port(Protocol::Udp, 53)];
        let task = Task { ports, ..testing::task(TaskId::from_bits(1)) };
        let listening_ports = vec![81, 53, 22, 80, 81];
        let reported = TaskStatus { listening_ports, ..testing::status(TaskState::Running) };
        assert_eq!(bounded(reported, &task, Timestamp(0)).unwrap().listening_ports, [80, 81]);
    }
}
