//! The published ports that a new task must open before it is ready.
//!
//! Some published ports, such as a debugger's, may never be opened. So a task waits only for the
//! ports that its predecessor is known to listen on. See docs/reference/updates.md.

use crate::task::{in_rotation, is_lost};
use shoal_model::cluster::level;
use shoal_model::task::AwaitedPorts;
use shoal_model::{Service, Task, TaskState};
use shoal_store::State;
use std::collections::BTreeSet;

/// The maximum wait for the ports of a moved task while the old task is serving. It is well below
/// the time after which a drain stops the old task.
const MOVE_LIMIT_MS: u64 = 300_000;
/// The longest wait in a rollback, and in a move during which the old task does not serve.
const SHORT_LIMIT_MS: u64 = 60_000;

/// Returns the ports that the `new` task must open before it is ready. `None` for a first
/// deployment and after a failure.
pub(crate) fn awaited_ports(state: &State, service: &Service, new: &Task) -> Option<AwaitedPorts> {
    if state.feature_level() < level::V0_4 || new.of_job || new.tcp_targets().is_empty() {
        return None;
    }
    let listens = |old: &&Task| {
        old.status.state == TaskState::Running
            && !old.status.listening_ports.is_empty()
            && old.node_id.is_some_and(|node_id| !is_lost(state, node_id))
    };
    let is_older = |old: &Task| old.spec_version < new.spec_version;
    let in_slot = state.tasks_beside(new).filter(listens).max_by_key(|old| in_rotation(state, old));
    // If no old task is listening in this slot, as when an update fills an empty one, use a serving
    // old task from another slot.
    let old = in_slot.or_else(|| {
        new.monitor_ns?;
        let all = state.tasks_by_service(service.id).map(|task| &**task);
        all.filter(listens).find(|old| is_older(old) && in_rotation(state, old))
    })?;
    let old_stays = in_slot.is_some() && in_rotation(state, old) && service.starts_first();
    let is_rollback = service.update_status.as_ref().is_some_and(|it| it.state.is_rollback());
    // An update fails if its version never opens the ports. Every other wait just times out,
    // because a failure would have no fallback, and the old task may have opened a port that the
    // new one never will.
    let limit_ms = match (old_stays, is_older(old)) {
        (_, true) if !is_rollback && (old_stays || new.monitor_ns.is_some()) => None,
        (true, false) => Some(MOVE_LIMIT_MS),
        _ => Some(SHORT_LIMIT_MS),
    };
    let deadline_ms = service.spec.update_deadline_ms.filter(|ms| *ms > 0).unwrap_or(u64::MAX);
    let limit_ms = limit_ms.map(|ms| ms.min(deadline_ms / 2));
    let ports = counterparts(old, new);
    (!ports.is_empty()).then_some(AwaitedPorts { ports, needs_all: old_stays, limit_ms })
}

/// Returns the target ports of `new` that `old` listens on, or whose published port `old` serves.
fn counterparts(old: &Task, new: &Task) -> Vec<u16> {
    let listening = BTreeSet::from_iter(&old.status.listening_ports);
    let served = old.ingress_tcp_ports().filter(|port| listening.contains(&port.target));
    let served = BTreeSet::from_iter(served.map(|port| port.published));
    let awaited = new
        .ingress_tcp_ports()
        .filter(|port| served.contains(&port.published) || listening.contains(&port.target));
    BTreeSet::from_iter(awaited.map(|port| port.target)).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::service::UpdateStatus;
    use shoal_model::spec::{PortConfig, PublishMode, UpdateOrder};
    use shoal_model::store::command::{Command, Object, Outcome, StoreAction};
    use shoal_model::{NodeId, ServiceId, ServiceSpec, TaskId, TaskStatus, Timestamp, testing};

    /// A task with these published ports and targets.
    fn task(number: u128, ports: &[(u16, u16)], listening_ports: &[u16]) -> Task {
        let port = |&(published, target)| PortConfig {
            published,
            target,
            mode: PublishMode::Ingress,
            ..PortConfig::default()
        };
        let mut task = testing::task_of(TaskId::from_bits(number), &service());
        task.ports = ports.iter().map(port).collect();
        task.status.listening_ports = listening_ports.to_vec();
        Task { slot: 1, spec_version: 1, ..task }
    }

    fn service() -> Service {
        let mut spec = ServiceSpec { name: "web".to_owned(), ..ServiceSpec::default() };
        spec.update.order = UpdateOrder::StartFirst;
        testing::service(ServiceId::from_bits(1), spec)
    }

    #[test]
    fn a_task_awaits_the_counterparts_of_the_ports_that_the_old_one_listens_on() {
        let old = task(1, &[(80, 8080), (443, 8443), (9229, 9229)], &[8080, 8443]);
        let check = |new: &[(u16, u16)], expected: &[u16]| {
            assert_eq!(counterparts(&old, &task(2, new, &[])), expected, "{new:?}");
        };
        check(&[(80, 8080), (443, 8443), (9229, 9229)], &[8080, 8443]);
        check(&[(80, 9090)], &[9090]);
        check(&[(81, 8080), (82, 8080)], &[8080]);
        check(&[(9229, 9230), (90, 90)], &[]);
    }

    /// Sets up an update's new task beside a serving old task, and applies `change` to the service,
    /// the old task's status and the new task. Returns whether all ports are required, and the time
    /// limit in seconds.
    fn wait(change: fn(&mut Service, &mut TaskStatus, &mut Task)) -> Option<(bool, Option<u64>)> {
        let (mut service, node_id) = (service(), NodeId::from_bits(1));
        let mut old = task(1, &[(80, 8080)], &[]);
        let mut status = TaskStatus {
            ready: true,
            listening_ports: vec![8080],
            ..testing::status(TaskState::Running)
        };
        let mut new = Task { spec_version: 2, monitor_ns: Some(1), ..task(2, &[(80, 8080)], &[]) };
        let stored = service.clone();
        change(&mut service, &mut status, &mut new);
        // Without ports the task needs no network, so the store assigns it without addresses.
        old.ports.clear();
        let task_id = old.id;
        let assign = StoreAction::Assign {
            task_id,
            version: shoal_model::Version(1),
            node_id,
            new_volumes: Vec::new(),
            endpoints: Vec::new(),
        };
        let entries = [
            vec![
                StoreAction::RaiseFeatureLevel(level::V0_4),
                StoreAction::Create(Object::Node(Box::new(testing::ready_node(node_id)))),
                StoreAction::Create(Object::Service(Box::new(stored))),
                StoreAction::Create(Object::Task(Box::new(old))),
            ],
            vec![assign, StoreAction::SetTaskStatus { task_id, status: Box::new(status) }],
        ];
        let store = shoal_store::Store::new();
        for (actions, index) in entries.into_iter().zip(1..) {
            let outcome =
                store.apply(index, &Command { time: Timestamp(1), author: None, actions });
            assert!(matches!(outcome, Outcome::Applied { .. }), "{outcome:?}");
        }
        let awaited = awaited_ports(&store.view(), &service, &new)?;
        Some((awaited.needs_all, awaited.limit_ms.map(|ms| ms / 1_000)))
    }

    #[test]
    fn only_an_update_waits_for_its_ports_without_a_limit() {
        assert_eq!(wait(|_, _, _| {}), Some((true, None)));
        assert_eq!(wait(|_, _, new| new.spec_version = 1), Some((true, Some(300))));
        let rollback = wait(|service, _, _| {
            service.update_status = Some(UpdateStatus::rolling_back(Timestamp(1), String::new()));
        });
        assert_eq!(rollback, Some((true, Some(60))));
        let stop_first = wait(|service, _, _| service.spec.update.order = UpdateOrder::StopFirst);
        assert_eq!(stop_first, Some((false, None)));
        assert_eq!(wait(|_, _, new| new.slot = 2), Some((false, None)));
        let stopped_for_a_move = wait(|service, old, new| {
            (service.spec.update_deadline_ms, old.ready, new.spec_version) =
                (Some(20_000), false, 1);
        });
        assert_eq!(stopped_for_a_move, Some((false, Some(10))));
    }

    #[test]
    fn no_port_is_awaited_after_a_failure_for_a_new_replica_or_without_a_report() {
        assert_eq!(wait(|_, old, _| old.state = TaskState::Failed), None);
        assert_eq!(wait(|_, _, new| (new.slot, new.monitor_ns) = (2, None)), None);
        assert_eq!(wait(|_, old, _| old.listening_ports.clear()), None);
    }
}
