//! The tasks of one service, and the choice among them.

use crate::locality::{Locality, Outcome};
use crate::meter::KnownPaths;
use crate::task::{Lease, Task};
use parking_lot::Mutex;
use shoal_model::ingress::{Backend, Backends};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// A service that has had no request for this long is quiet, and its updates wait for none.
const QUIET_AFTER: Duration = Duration::from_secs(10);

/// The place of [`Members::local`] among the turns, after the two groups.
const LOCAL: usize = 2;

/// Lives for as long as the service is in the state, so a request that is held sees new tasks.
#[derive(Default)]
pub(crate) struct Service {
    members: watch::Sender<Members>,
    requests: AtomicUsize,
    turns: [AtomicUsize; 3],
    locality: Mutex<Locality>,
    pub(crate) known_paths: KnownPaths,
    visited_at: Mutex<Option<Instant>>,
}

/// Where a request is sent.
pub(crate) struct Target {
    pub(crate) service: Arc<Service>,
    pub(crate) port: u16,
}

#[derive(Default)]
struct Members {
    source: Backends,
    /// The usual tasks, and the canaries.
    groups: [Vec<Arc<Task>>; 2],
    /// The tasks on this node, if they may be preferred to others.
    local: Vec<Arc<Task>>,
}

/// Nothing is preferred beside a canary, which is promised an exact share.
fn preferable([usual, canaries]: &[Vec<Arc<Task>>; 2]) -> Vec<Arc<Task>> {
    let has_choice = canaries.is_empty() && usual.iter().any(|task| !task.is_local);
    usual.iter().filter(|task| has_choice && task.is_local).cloned().collect()
}

/// Spreads the canary's share evenly over every hundred requests.
fn is_for_canary(request: usize, percent: u8) -> bool {
    request % 100 * usize::from(percent) % 100 < usize::from(percent)
}

impl Service {
    /// Returns the tasks that have left. None of them is chosen after this call.
    pub(crate) fn update(&self, backends: &Backends) -> Vec<Arc<Task>> {
        if self.members.borrow().source == *backends {
            return Vec::new();
        }
        let mut old: HashMap<_, _> =
            self.tasks().into_iter().map(|task| ((task.id, task.address), task)).collect();
        // The counts of two versions compare only if they begin at the same time.
        if self.members.borrow().source.canary_percent == 0 && backends.canary_percent > 0 {
            old.values().for_each(|task| task.reset_counters());
        }
        let oldest_version = old.values().map(|task| task.version).min();
        let create = |backend: &Backend| {
            let task = Task::new(backend);
            if oldest_version.is_some_and(|oldest| oldest < backend.version) {
                task.released_at.get_or_init(tokio::time::Instant::now);
            }
            task
        };
        let mut groups = [Vec::new(), Vec::new()];
        for backend in &backends.tasks {
            let task = old.remove(&(backend.task_id, backend.addr));
            let task = task.unwrap_or_else(|| create(backend));
            *task.moved_port.lock() = backend.moved_port;
            groups[usize::from(backend.is_canary)].push(task);
        }
        let local = preferable(&groups);
        *self.locality.lock() = Locality::default();
        self.members.send_replace(Members { source: backends.clone(), groups, local });
        old.into_values().inspect(|task| task.remove()).collect()
    }

    pub(crate) fn tasks(&self) -> Vec<Arc<Task>> {
        self.members.borrow().groups.concat()
    }

    /// Notes that a visitor's request is on its way to a task.
    pub(crate) fn visit(&self) {
        *self.visited_at.lock() = Some(Instant::now());
    }

    /// Notes how a request to one of the tasks has ended.
    pub(crate) fn note(&self, outcome: Outcome) {
        self.locality.lock().note(outcome);
    }

    pub(crate) fn is_visited(&self) -> bool {
        self.visited_at.lock().is_some_and(|at| at.elapsed() < QUIET_AFTER)
    }

    /// Waits for the next change of the tasks.
    pub(crate) async fn changed(&self) {
        drop(self.members.subscribe().changed().await);
    }

    /// Chooses the task of the `sticky` token, or else the less busy of the next two in turn, which
    /// may be those on this node. Tasks that were `tried` are left out, and those that could not be
    /// reached at `port` lately come last.
    pub(crate) fn choose(
        &self,
        port: u16,
        sticky: Option<&[u8]>,
        tried: &[Arc<Task>],
    ) -> Option<Lease> {
        // The lease is taken while `members` is borrowed, so code that removes the task afterwards
        // is sure to see the lease.
        let members = self.members.borrow();
        let is_new = |task: &&Arc<Task>| !tried.iter().any(|other| Arc::ptr_eq(task, other));
        let all = || members.groups.iter().flatten().filter(is_new);
        if let Some(token) = sticky
            && let Some(task) =
                all().find(|task| task.token.as_bytes() == token && !task.is_avoided(port))
        {
            return Some(task.lease());
        }
        let first =
            is_for_canary(self.requests.fetch_add(1, Relaxed), members.source.canary_percent);
        let in_group = |group: usize| {
            let tasks = members.groups.get(group).unwrap_or(&members.local);
            let (before, after) =
                tasks.split_at(self.turns[group].fetch_add(1, Relaxed).checked_rem(tasks.len())?);
            let usable =
                after.iter().chain(before).filter(is_new).filter(|task| !task.is_avoided(port));
            let mut pair = usable.take(2).peekable();
            let in_turn = pair.next_if(|task| task.keeps_its_turn());
            in_turn.or_else(|| pair.min_by_key(|task| task.active()))
        };
        let prefers_local =
            !members.local.is_empty() && self.locality.lock().prefers_local(Instant::now());
        let order = [LOCAL, usize::from(first), usize::from(!first)];
        let chosen = order.into_iter().skip(usize::from(!prefers_local)).find_map(in_group);
        chosen.or_else(|| all().next()).map(Task::lease)
    }

    /// Chooses for a request that can't be repeated. Such a request is not spent on finding out
    /// whether a task is still starting, if another task can take it.
    pub(crate) fn choose_for_one_try(
        &self,
        port: u16,
        sticky: Option<&[u8]>,
        tried: &[Arc<Task>],
    ) -> Option<Lease> {
        let first = self.choose(port, sticky, tried)?;
        if !first.task.seems_starting() {
            return Some(first);
        }
        let mut left_out = self.tasks();
        left_out.retain(|task| task.seems_starting() || task.is_avoided(port));
        left_out.extend_from_slice(tried);
        self.choose(port, sticky, &left_out).or(Some(first))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::TaskId;

    /// Task 2 is the canary, and task 3 runs on this node.
    fn backends(ids: &[u128]) -> Backends {
        let backend = |id: &u128| Backend {
            task_id: TaskId::from_bits(*id),
            addr: [127, 0, 0, 1].into(),
            is_canary: *id == 2,
            version: 1,
            moved_port: None,
            node_id: None,
            is_local: *id == 3,
        };
        Backends { tasks: ids.iter().map(backend).collect(), canary_percent: 10 }
    }

    fn shares(service: &Service, sticky: Option<&[u8]>) -> [usize; 3] {
        let chosen: Vec<_> =
            (0..100).map(|_| service.choose(80, sticky, &[]).unwrap().task.id).collect();
        [0, 1, 2].map(|id| chosen.iter().filter(|it| **it == TaskId::from_bits(id)).count())
    }

    #[test]
    fn a_request_that_can_not_be_repeated_spares_a_task_until_it_has_started() {
        let service = Service::default();
        service.update(&backends(&[0]));
        let mut both = backends(&[0, 1]);
        both.tasks[1].version = 2;
        service.update(&both);
        let [old, new] = [0, 1].map(|at| Arc::clone(&service.tasks()[at]));
        let answer = |status| new.judge(new.meter.begin(None), status);
        let gets_some = |tried: &[Arc<Task>]| {
            (0..10).any(|_| service.choose_for_one_try(80, None, tried).unwrap().task.id == new.id)
        };
        answer(hyper::StatusCode::BAD_GATEWAY);
        assert!(!gets_some(&[]));
        assert!(gets_some(&[old]));
        answer(hyper::StatusCode::OK);
        assert!(gets_some(&[]));
    }

    #[test]
    fn requests_follow_weights_cookies_load_and_health() {
        let service = Service::default();
        service.update(&backends(&[0, 1, 2]));
        let tasks = service.tasks();
        let sticky = Some(tasks[1].token.as_bytes());
        assert_eq!(shares(&service, None), [45, 45, 10]);
        assert_eq!(shares(&service, sticky), [0, 100, 0]);
        let busy = tasks[0].lease();
        assert_eq!(shares(&service, None), [0, 90, 10]);
        drop(busy);
        tasks[1].avoid(80, Duration::from_secs(600));
        tasks[2].avoid(80, Duration::from_secs(600));
        assert_eq!(shares(&service, sticky), [100, 0, 0]);
        assert_eq!(service.choose(80, None, &tasks[..2]).unwrap().task.id, tasks[2].id);
        assert!(service.choose(80, None, &tasks).is_none());
    }

    #[test]
    fn a_task_on_this_node_is_preferred_only_if_others_exist_and_none_is_a_canary() {
        let preferable = |backends: &Backends| {
            let service = Service::default();
            service.update(backends);
            service.members.borrow().local.len()
        };
        assert_eq!(preferable(&backends(&[0, 3])), 1);
        assert_eq!(preferable(&backends(&[3])), 0);
        assert_eq!(preferable(&backends(&[0, 2, 3])), 0);
    }

    #[test]
    fn a_task_of_a_new_version_that_has_answered_keeps_its_turn_despite_some_open_requests() {
        let service = Service::default();
        let mut updating = backends(&[0, 1]);
        updating.tasks[1].version = 2;
        service.update(&backends(&[0]));
        service.update(&updating);
        let new = &service.tasks()[1];
        let mut open = vec![new.lease()];
        assert_eq!(shares(&service, None), [100, 0, 0]);
        new.judge(new.meter.begin(None), hyper::StatusCode::OK);
        assert!(shares(&service, None)[1] >= 45);
        open.extend((0..16).map(|_| new.lease()));
        assert_eq!(shares(&service, None), [100, 0, 0]);
    }

    #[test]
    fn a_closed_port_does_not_turn_requests_away_from_another() {
        let service = Service::default();
        service.update(&backends(&[0, 1]));
        service.tasks()[0].avoid(81, Duration::from_secs(600));
        assert!(shares(&service, None)[0] >= 45);
    }

    #[tokio::test]
    async fn a_removed_task_is_drained_when_its_last_request_ends() {
        let service = Service::default();
        service.update(&backends(&[0]));
        let lease = service.choose(80, None, &[]).unwrap();
        let removed = service.update(&backends(&[1]));
        assert_eq!(shares(&service, None), [0, 100, 0]);
        assert!(removed[0].is_awaited());
        drop(lease);
        assert!(!removed[0].is_awaited());
    }
}
