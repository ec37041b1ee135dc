//! Simplifies a schedule that fails, so that only the cause of the failure is left.

use super::schedule::{
    Action, ClusterShape, Event, Readiness, Schedule, ServiceOperation, ServiceShape,
};
use crate::program::Quality;

/// Deletes events and features, one at a time, for as long as `still_fails` is true of the result.
pub fn shrink(mut schedule: Schedule, mut still_fails: impl FnMut(&Schedule) -> bool) -> Schedule {
    // After a success, the candidates that have just been rejected are tried last.
    let mut position = 0;
    loop {
        let candidates = simpler(&schedule);
        let mut order = (0..candidates.len()).map(|offset| (position + offset) % candidates.len());
        let Some(found) = order.find(|index| still_fails(&candidates[*index])) else {
            return schedule;
        };
        (position, schedule) = (found, candidates[found].clone());
    }
}

/// All schedules that are simpler by one step.
fn simpler(schedule: &Schedule) -> Vec<Schedule> {
    let mut all = Vec::new();
    let mut add = |change: &dyn Fn(&mut Schedule)| {
        let mut candidate = schedule.clone();
        change(&mut candidate);
        if candidate != *schedule && is_fair(&candidate) && !all.contains(&candidate) {
            all.push(candidate);
        }
    };
    for index in 0..schedule.events.len() {
        add(&|it| {
            it.events.remove(index);
        });
        add(&|it| delete_but_keep_wait(&mut it.events, index));
    }
    for index in (0..schedule.services.len()).filter(|_| schedule.services.len() > 1) {
        add(&|it| delete_service(it, index));
    }
    add(&|it| it.cluster = ClusterShape { managers: 1, ..it.cluster });
    add(&|it| it.cluster = ClusterShape { workers: it.cluster.workers.min(2), ..it.cluster });
    for index in 0..schedule.services.len() {
        for simplify in SIMPLIFICATIONS {
            add(&|it| simplify(&mut it.services[index], ServiceShape::default()));
        }
    }
    for index in 0..schedule.events.len() {
        add(&|it| it.events[index].on = None);
        add(&|it| it.events[index].after_ms = 0);
    }
    all
}

/// Functions that each remove one feature from a service. The second argument is a service without
/// features.
const SIMPLIFICATIONS: [fn(&mut ServiceShape, ServiceShape); 16] = [
    |it, _| it.global = false,
    |it, _| it.replicas = it.replicas.saturating_sub(1).max(1),
    |it, _| it.start_first = false,
    |it, _| it.fenced = false,
    |it, _| it.volume = false,
    |it, _| it.port = false,
    |it, _| it.request_ms = 0,
    |it, _| it.start_ms = 0,
    |it, _| (it.route, it.request_ms) = (false, 0),
    |it, _| it.readiness = Readiness::Unchecked,
    |it, plain| it.parallelism = plain.parallelism,
    |it, _| it.delay_ms = 0,
    |it, plain| it.monitor_ms = plain.monitor_ms,
    |it, _| it.rolls_back = false,
    |it, plain| it.stop_ms = plain.stop_ms,
    |it, _| it.node_timeout_ms = None,
];

fn delete_but_keep_wait(events: &mut Vec<Event>, index: usize) {
    let deleted = events.remove(index);
    if let Some(next) = events.get_mut(index).filter(|next| next.on.is_none()) {
        (next.on, next.after_ms) = (deleted.on, deleted.after_ms + next.after_ms);
    }
}

fn delete_service(schedule: &mut Schedule, deleted: usize) {
    schedule.services.remove(deleted);
    schedule.events.retain_mut(|event| {
        let Action::Service(index, _) = &mut event.action else { return true };
        let is_kept = *index != deleted;
        *index -= usize::from(*index > deleted);
        is_kept
    });
}

/// Whether Shoal can detect every unresponsive program in the schedule, and every canary is on a
/// service that allows one. Otherwise the schedule would fail for that reason alone.
fn is_fair(schedule: &Schedule) -> bool {
    use ServiceOperation::{Canary, Update};
    schedule.services.iter().enumerate().all(|(index, shape)| {
        let unready = [Update, Canary].map(|it| Action::Service(index, it(Quality::NeverReady)));
        let gets_unready = schedule.events.iter().any(|event| unready.contains(&event.action));
        let is_canary =
            |it: &Event| matches!(it.action, Action::Service(of, Canary(_)) if of == index);
        (shape.awaits_answer() || (shape.start_ms == 0 && !gets_unready))
            && (shape.allows_canary() || !schedule.events.iter().any(is_canary))
    })
}

#[cfg(test)]
mod tests {
    use super::super::draw::draw;
    use super::*;

    #[test]
    fn only_what_the_failure_needs_is_left() {
        let is_fault = |event: &Event| matches!(event.action, Action::Fault(..));
        let fails = |it: &Schedule| {
            it.events.iter().any(is_fault) && it.services.iter().any(|service| service.fenced)
        };
        let failing = Vec::from_iter((0..100).map(draw).filter(fails));
        assert!(failing.iter().any(|it| it.services.len() == 2 && it.events.len() > 3));
        for schedule in failing {
            let Schedule { cluster, services, events, .. } = shrink(schedule, fails);
            assert_eq!((cluster.managers, cluster.workers), (1, 2));
            assert_eq!(services, [ServiceShape { fenced: true, ..ServiceShape::default() }]);
            assert!(matches!(
                *events,
                [Event { on: None, after_ms: 0, action: Action::Fault(..) }]
            ));
        }
    }
}
