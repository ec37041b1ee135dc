//! The tasks of one service, and load balancing among them.
//!
//! While two versions run, the outcomes of their requests decide whether the release is kept. A
//! client that could target one version could make it look bad, by sending it requests that would
//! fail in both. So the version is drawn at random, and a request counts for release analysis only
//! if that draw alone chose its version.

use crate::locality::{Locality, Outcome};
use crate::meter::KnownPaths;
use crate::task::{Lease, Task};
use parking_lot::Mutex;
use shoal_model::route::proxy::{Backend, Backends};
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// A service that has had no request for this long counts as idle, and its updates don't wait for
/// further requests.
const QUIET_AFTER: Duration = Duration::from_secs(10);

/// The indexes of the versions in [`Members::groups`].
const OLD: usize = 0;
const NEW: usize = 1;
/// The index in `Service::turns` of the round-robin counter for [`Members::local`], after those of
/// the two groups.
const LOCAL: usize = 2;

/// The tasks of one service. This value lives for as long as the service is in the state, so a
/// request that is waiting for a task sees new tasks.
#[derive(Default)]
pub(crate) struct Service {
    members: watch::Sender<Members>,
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
    /// The tasks of the old version, and those of the new one. Without a release, all are new.
    groups: [Vec<Arc<Task>>; 2],
    /// The tasks on this node, if they may be preferred to others.
    local: Vec<Arc<Task>>,
    /// The last tasks of a version that was removed, which may still [linger](Task::lingers).
    last: Vec<Arc<Task>>,
}

impl Members {
    fn has_two_versions(&self) -> bool {
        self.groups.iter().all(|tasks| !tasks.is_empty())
    }

    /// Marks the lease as [watched](Lease::is_watched) if two versions run.
    fn watched(&self, mut lease: Lease) -> Lease {
        lease.is_watched = self.has_two_versions();
        lease
    }

    /// Chooses at random between a task of the old version and one of the new. A canary gets its
    /// configured percentage; otherwise every task gets an equal share.
    fn draw(&self, old: &Arc<Task>, new: &Arc<Task>) -> Lease {
        let (share, whole) = match self.source.canary_percent {
            0 if new.is_backed_up() && new.active() > old.active() => return old.lease(),
            0 => (self.groups[NEW].len(), self.source.tasks.len()),
            percent => (usize::from(percent), 100),
        };
        let mut lease = if random_below(whole) < share { new } else { old }.lease();
        lease.is_evaluated = true;
        lease
    }
}

/// The tasks on this node that may be preferred. There are none while two versions run, or if all
/// tasks are on this node.
fn preferable(groups: &[Vec<Arc<Task>>; 2]) -> Vec<Arc<Task>> {
    let all = || groups.iter().flatten();
    let has_choice = groups.iter().any(Vec::is_empty) && all().any(|task| !task.is_local);
    all().filter(|task| has_choice && task.is_local).cloned().collect()
}

/// Returns a number that no client can predict: a counter, hashed with a secret key. The `rand`
/// crate is not used, because in a static binary it opens `/dev/urandom`, which the proxy is not
/// allowed to do.
fn random_below(bound: usize) -> usize {
    static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    static DRAWS: AtomicUsize = AtomicUsize::new(0);
    KEY.hash_one(DRAWS.fetch_add(1, Relaxed)) as usize % bound
}

fn is_among(task: &Arc<Task>, tasks: &[Arc<Task>]) -> bool {
    tasks.iter().any(|other| Arc::ptr_eq(task, other))
}

impl Service {
    /// Updates the tasks, and returns those that were removed. After this call, a removed task is
    /// chosen only while it lingers.
    pub(crate) fn update(&self, backends: &Backends) -> Vec<Arc<Task>> {
        if self.members.borrow().source == *backends {
            return Vec::new();
        }
        let mut old: HashMap<_, _> =
            self.tasks().into_iter().map(|task| ((task.id, task.address), task)).collect();
        // The counters are reset when a canary begins, because the counts of two versions are
        // comparable only if they start at the same time.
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
            let has_canary = backends.canary_percent > 0;
            let is_new = if has_canary { backend.is_canary } else { !backend.is_outdated };
            groups[if is_new { NEW } else { OLD }].push(task);
        }
        let local = preferable(&groups);
        *self.locality.lock() = Locality::default();
        let left = Vec::from_iter(old.into_values());
        let last = self.linger(&left, backends);
        self.members.send_replace(Members { source: backends.clone(), groups, local, last });
        left.iter().for_each(|task| task.remove());
        left
    }

    /// If `left` contains the last tasks of one of two versions, lets them linger to serve their
    /// version's files, unless the service has had no recent client who could need those files.
    /// Returns all lingering tasks.
    fn linger(&self, left: &[Arc<Task>], staying: &Backends) -> Vec<Arc<Task>> {
        let members = self.members.borrow();
        if members.has_two_versions() && !staying.tasks.is_empty() && self.is_visited() {
            for task in left {
                if staying.tasks.iter().all(|other| other.version != task.version) {
                    task.lingers_since.get_or_init(tokio::time::Instant::now);
                }
            }
        }
        members.last.iter().chain(left).filter(|task| task.lingers()).cloned().collect()
    }

    pub(crate) fn tasks(&self) -> Vec<Arc<Task>> {
        self.members.borrow().groups.concat()
    }

    /// Notes that a client's request is on its way to a task.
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

    /// Chooses the task that the `sticky` token identifies. Otherwise chooses a version and then
    /// its next task, which may be a local one. Tasks in `tried` are excluded, and tasks that were
    /// recently unreachable at `port` come last.
    pub(crate) fn choose(
        &self,
        port: u16,
        sticky: Option<&[u8]>,
        tried: &[Arc<Task>],
    ) -> Option<Lease> {
        // The lease is taken while `members` is borrowed, so code that removes the task afterwards
        // is sure to see the lease.
        let members = self.members.borrow();
        let all = || members.groups.iter().flatten().filter(|task| !is_among(task, tried));
        if let Some(token) = sticky
            && let Some(task) =
                all().find(|task| task.token.as_bytes() == token && !task.is_avoided(port))
        {
            return Some(members.watched(task.lease()));
        }
        let next = |group| self.next_of(&members, group, port, tried);
        let prefers_local =
            !members.local.is_empty() && self.locality.lock().prefers_local(Instant::now());
        let local = if prefers_local { next(LOCAL) } else { None };
        let candidates = if local.is_some() { (None, local) } else { (next(OLD), next(NEW)) };
        let mut lease = match candidates {
            (Some(old), Some(new)) => members.draw(old, new),
            (old, new) => old.or(new).or_else(|| all().next())?.lease(),
        };
        lease.is_evaluated =
            (lease.is_evaluated && tried.is_empty()) || !members.has_two_versions();
        Some(members.watched(lease))
    }

    /// Chooses a task of the version that `task` does not run, if one can be reached.
    pub(crate) fn choose_other_version(
        &self,
        task: &Task,
        port: u16,
        tried: &[Arc<Task>],
    ) -> Option<Lease> {
        let members = self.members.borrow();
        // The other group is found by version, because `task` may have been removed from its group
        // since it was chosen, and may even have been the last task of its version.
        let is_other = |group: &usize| {
            members.groups[*group].iter().all(|other| other.version != task.version)
        };
        let mut others = [NEW, OLD].into_iter().filter(is_other);
        let lingering = members
            .last
            .iter()
            .find(|last| last.lingers() && last.version != task.version && !is_among(last, tried));
        let serving = others.find_map(|group| self.next_of(&members, group, port, tried));
        serving.or(lingering).map(|task| members.watched(task.lease()))
    }

    /// Whether there may be another version that has a file which `task` lacks.
    pub(crate) fn may_have_other_version(&self, task: &Task) -> bool {
        let members = self.members.borrow();
        members.has_two_versions()
            || task.is_removed()
            || members.last.iter().any(|it| it.lingers())
    }

    /// Returns the less busy of a group's next two tasks in round-robin order.
    fn next_of<'a>(
        &self,
        members: &'a Members,
        group: usize,
        port: u16,
        tried: &[Arc<Task>],
    ) -> Option<&'a Arc<Task>> {
        let tasks = members.groups.get(group).unwrap_or(&members.local);
        if tasks.is_empty() {
            return None;
        }
        let (before, after) = tasks.split_at(self.turns[group].fetch_add(1, Relaxed) % tasks.len());
        let in_turn = after.iter().chain(before);
        let usable = in_turn.filter(|task| !is_among(task, tried) && !task.is_avoided(port));
        usable.take(2).min_by_key(|task| task.active())
    }

    /// Chooses a task for a request that can't be retried. A task that may still be starting is
    /// avoided if another task can take the request.
    pub(crate) fn choose_for_one_try(
        &self,
        port: u16,
        sticky: Option<&[u8]>,
        tried: &[Arc<Task>],
    ) -> Option<Lease> {
        let mut first = self.choose(port, sticky, tried)?;
        if !first.task.seems_starting() {
            // While non-retryable requests avoid a starting task of the new version, they must not
            // count for the old version's release analysis either.
            let members = self.members.borrow();
            let is_new_spared = members.has_two_versions()
                && members.groups[NEW].iter().any(|task| task.seems_starting());
            first.is_evaluated &= !is_new_spared;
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

    /// Returns backends with these task ids. Task 2 is the canary, and task 3 runs on this node.
    fn backends(ids: &[u128]) -> Backends {
        let backend = |id: &u128| Backend {
            task_id: TaskId::from_bits(*id),
            addr: [127, 0, 0, 1].into(),
            is_canary: *id == 2,
            version: 1,
            moved_port: None,
            is_outdated: false,
            node_id: None,
            is_local: *id == 3,
        };
        let canary_percent = if ids.contains(&2) { 10 } else { 0 };
        Backends { tasks: ids.iter().map(backend).collect(), canary_percent }
    }

    /// Returns a service in mid-update, in which task 1 is to replace task 0, together with both
    /// tasks.
    fn updating() -> (Service, [Arc<Task>; 2]) {
        let service = Service::default();
        service.update(&backends(&[0]));
        let mut both = backends(&[0, 1]);
        both.tasks[0].is_outdated = true;
        both.tasks[1].version = 2;
        service.update(&both);
        let tasks = [0, 1].map(|at| Arc::clone(&service.tasks()[at]));
        (service, tasks)
    }

    fn shares(service: &Service, sticky: Option<&[u8]>) -> [usize; 3] {
        let chosen: Vec<_> =
            (0..100).map(|_| service.choose(80, sticky, &[]).unwrap().task.id).collect();
        [0, 1, 2].map(|id| chosen.iter().filter(|it| **it == TaskId::from_bits(id)).count())
    }

    #[test]
    fn a_task_is_held_only_while_a_response_waits_for_its_client() {
        let (service, [_, new]) = updating();
        let mut lease = service.choose(80, Some(new.token.as_bytes()), &[]).unwrap();
        for is_unread in [false, true, true, false, true] {
            lease.set_unread(is_unread);
            assert_eq!(new.is_held(), is_unread);
        }
        drop(lease);
        assert!(!new.is_held());
    }

    #[test]
    fn a_request_that_can_not_be_repeated_spares_a_task_until_it_has_started() {
        let (service, [old, new]) = updating();
        let answer = |status| new.evaluate(new.meter.begin(None), status);
        let gets_some = |tried: &[Arc<Task>]| {
            (0..100).any(|_| service.choose_for_one_try(80, None, tried).unwrap().task.id == new.id)
        };
        answer(hyper::StatusCode::BAD_GATEWAY);
        assert!(!gets_some(&[]));
        assert!((0..100).all(|_| !service.choose_for_one_try(80, None, &[]).unwrap().is_evaluated));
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
        let of_canary: usize = (0..100).map(|_| shares(&service, None)[2]).sum();
        assert!((800..1200).contains(&of_canary), "{of_canary}");
        assert_eq!(shares(&service, sticky), [0, 100, 0]);
        let busy = tasks[0].lease();
        assert_eq!(shares(&service, None)[0], 0);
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
    fn neither_turns_nor_load_tell_which_version_is_next() {
        let (service, [old, new]) = updating();
        let _busy = Vec::from_iter((0..50).map(|_| old.lease()));
        let is_new = || usize::from(service.choose(80, None, &[]).unwrap().task.id == new.id);
        let mut pairs = [0; 4];
        (0..4000).for_each(|_| pairs[2 * is_new() + is_new()] += 1);
        assert!(pairs.iter().all(|count| (800..1200).contains(count)), "{pairs:?}");
    }

    #[test]
    fn a_request_is_evaluated_only_if_chance_alone_has_chosen_its_version() {
        let (service, [old, new]) = updating();
        let is_evaluated = |sticky: Option<&str>, tried: &[Arc<Task>]| {
            service.choose(80, sticky.map(str::as_bytes), tried).unwrap().is_evaluated
        };
        assert!(is_evaluated(None, &[]));
        assert!(is_evaluated(Some("of a task that is gone"), &[]));
        assert!(!is_evaluated(Some(new.token.as_str()), &[]));
        assert!(!is_evaluated(Some(old.token.as_str()), &[]));
        assert!(!is_evaluated(None, std::slice::from_ref(&old)));
        assert!(!service.choose_other_version(&old, 80, &[]).unwrap().is_evaluated);
        let open = new.lease();
        assert!(!is_evaluated(None, &[]));
        drop(open);
        new.avoid(80, Duration::from_secs(600));
        assert!(!is_evaluated(None, &[]));
    }

    #[test]
    fn a_task_of_a_new_version_that_has_answered_keeps_its_share_despite_some_open_requests() {
        let (service, [_, new]) = updating();
        let mut open = vec![new.lease()];
        assert_eq!(shares(&service, None), [100, 0, 0]);
        new.evaluate(new.meter.begin(None), hyper::StatusCode::OK);
        assert!(shares(&service, None)[1] >= 20);
        open.extend((0..48).map(|_| new.lease()));
        assert_eq!(shares(&service, None), [100, 0, 0]);
    }

    #[test]
    fn a_closed_port_does_not_turn_requests_away_from_another() {
        let service = Service::default();
        service.update(&backends(&[0, 1]));
        service.tasks()[0].avoid(81, Duration::from_secs(600));
        assert!(shares(&service, None)[0] >= 45);
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_task_of_a_version_stays_a_moment_for_the_files_of_its_pages() {
        for is_visited in [true, false] {
            let (service, [old, new]) = updating();
            if is_visited {
                service.visit();
            }
            let mut only_new = backends(&[1]);
            only_new.tasks[0].version = 2;
            service.update(&only_new);
            let is_asked = || {
                service.may_have_other_version(&new)
                    && service.choose_other_version(&new, 80, &[]).is_some()
            };
            assert_eq!(shares(&service, Some(old.token.as_bytes())), [0, 100, 0]);
            assert_eq!([is_asked(), old.is_awaited()], [is_visited; 2]);
            tokio::time::advance(Duration::from_secs(3)).await;
            assert_eq!([is_asked(), old.is_awaited()], [false; 2]);
        }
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
