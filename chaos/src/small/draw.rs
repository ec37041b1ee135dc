//! Generates a random schedule from a seed.
//!
//! Each seed uses only a few features and kinds of faults, so that they interact often.

use super::schedule::{
    Action, ClusterShape, Event, FaultKind, NodeChoice, NodeOperation, Readiness, Schedule,
    ServiceOperation, ServiceShape, Trigger,
};
use crate::program::Quality;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

const WORKERS: [NodeChoice; 5] = [
    NodeChoice::OldestTask,
    NodeChoice::NewestTask,
    NodeChoice::IdleWorker,
    NodeChoice::OfTrigger,
    NodeChoice::SameWorker,
];

/// The schedule of a seed.
pub fn draw(seed: u64) -> Schedule {
    let mut dice = Dice(StdRng::seed_from_u64(seed));
    let cluster = ClusterShape {
        managers: dice.pick(&[1, 1, 3]),
        workers: dice.pick(&[2, 2, 3]),
        fence_timeout_ms: dice.pick(&[5_000, 5_000, 15_000]),
    };
    let services = Vec::from_iter((0..dice.pick(&[1, 1, 1, 2])).map(|_| dice.service()));
    let faults = Vec::from_iter((0..dice.pick(&[1, 2, 3])).map(|_| dice.pick(FaultKind::ALL)));
    let length = dice.0.random_range(2..=6);
    let mut events: Vec<Event> = Vec::new();
    while events.len() < length {
        let actions =
            if dice.chance(0.45) { vec![dice.fault(&faults)] } else { dice.operations(&services) };
        for action in actions {
            let on = events.last().and_then(|previous| dice.trigger(previous.action));
            let longest = if on.is_some() { [0, 0, 50, 1_500] } else { [50, 1_000, 3_000, 6_000] };
            let longest = dice.pick(&longest);
            events.push(Event { on, after_ms: dice.0.random_range(0..=longest), action });
        }
    }
    Schedule { about: String::new(), violates: Vec::new(), seed, cluster, services, events }
}

struct Dice(StdRng);

impl Dice {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.0.random_range(0..choices.len())]
    }

    fn chance(&mut self, probability: f64) -> bool {
        self.0.random_bool(probability)
    }

    fn service(&mut self) -> ServiceShape {
        use Readiness::{HealthCheck, Probe, Unchecked};
        let (global, route) = (self.chance(0.15), self.chance(0.55));
        let mut shape = ServiceShape {
            global,
            replicas: if global { 1 } else { self.pick(&[1, 1, 2, 3]) },
            start_first: self.chance(0.5),
            fenced: self.chance(0.25),
            volume: !global && self.chance(0.15),
            port: self.chance(0.25),
            route,
            request_ms: if route { self.pick(&[0, 1_000, 2_500, 6_000]) } else { 0 },
            readiness: self.pick(&[Unchecked, Probe, HealthCheck]),
            parallelism: self.pick(&[1, 1, 1, 2, 0]),
            delay_ms: self.pick(&[0, 0, 1_500]),
            monitor_ms: self.pick(&[2_000, 3_000, 5_000]),
            rolls_back: self.chance(0.6),
            start_ms: 0,
            stop_ms: self.pick(&[20, 100, 1_000, 3_000]),
            node_timeout_ms: self.chance(0.1).then(|| self.pick(&[8_000, 30_000])),
        };
        if !global && self.chance(0.1) {
            // Three replicas with a volume each form a replica group.
            (shape.replicas, shape.volume) = (3, true);
        }
        if shape.awaits_answer() {
            shape.start_ms = self.pick(&[0, 300, 3_000]);
        }
        shape
    }

    fn fault(&mut self, kinds: &[FaultKind]) -> Action {
        let kind = self.pick(kinds);
        let hits_manager = match kind {
            FaultKind::FailedSync => true,
            FaultKind::TaskCrash | FaultKind::TaskHang | FaultKind::BrokenMesh => false,
            _ => self.chance(0.35),
        };
        let managers = [NodeChoice::Leader, NodeChoice::Leader, NodeChoice::Follower];
        let node = self.pick(if hits_manager { &managers } else { &WORKERS });
        // Choose among durations that are shorter than a lease, about as long as the node timeout,
        // and longer than the fence timeout.
        let (shortest, longest) = match kind {
            FaultKind::TaskCrash => (0, 0),
            FaultKind::TaskHang => (500, 4_000),
            _ => self.pick(&[(100, 2_000), (2_500, 4_000), (4_000, 9_000), (9_000, 25_000)]),
        };
        Action::Fault(kind, node, self.0.random_range(shortest..=longest))
    }

    /// Returns a random operation, followed by any operations that make sense only after it.
    fn operations(&mut self, services: &[ServiceShape]) -> Vec<Action> {
        use ServiceOperation::{Canary, EndCanary, Pause, Resume, Rollback, Scale, Tune, Update};
        let index = self.0.random_range(0..services.len());
        let shape = &services[index];
        let unready = if shape.awaits_answer() { Quality::NeverReady } else { Quality::Crashes };
        let quality = self.pick(&[Quality::Good, Quality::Good, Quality::Crashes, unready]);
        let node = |choice, operation| Action::Node(choice, operation);
        let operations = match self.0.random_range(0..20) {
            0 | 1 => return vec![node(self.pick(&WORKERS), NodeOperation::Drain)],
            2 => {
                let drain = node(self.pick(&WORKERS), NodeOperation::Drain);
                return vec![drain, node(NodeChoice::SameWorker, NodeOperation::Activate)];
            }
            3 => {
                let removal = self.pick(&[NodeOperation::Remove, NodeOperation::ForceRemove]);
                return vec![node(NodeChoice::SameWorker, removal)];
            }
            4 => return vec![Action::HeartbeatMs(self.pick(&[2_000, 5_000]))],
            5..=7 if !shape.global => vec![Scale(self.0.random_range(0..=3))],
            8 => {
                vec![Tune { parallelism: self.pick(&[0, 1, 2]), delay_ms: self.pick(&[0, 1_000]) }]
            }
            9 => vec![Update(quality), Pause],
            10 => vec![Update(quality), Pause, Resume],
            11 => vec![Update(quality), Rollback],
            12..=16 if shape.allows_canary() => vec![Canary(quality), EndCanary],
            _ => vec![Update(quality)],
        };
        operations.into_iter().map(|operation| Action::Service(index, operation)).collect()
    }

    /// A trigger that is likely to follow from the previous action, or none.
    fn trigger(&mut self, previous: Action) -> Option<Trigger> {
        use Trigger::{
            LeaderChanged, NodeDown, NodeReady, TaskReady, TaskSignalled, TaskStarted, TaskUnwanted,
        };
        let likely: &[Trigger] = match previous {
            Action::Service(_, ServiceOperation::Update(_) | ServiceOperation::Rollback)
            | Action::Node(_, NodeOperation::Drain) => {
                &[TaskStarted, TaskReady, TaskUnwanted, TaskSignalled]
            }
            Action::Service(_, ServiceOperation::Canary(_))
            | Action::Fault(FaultKind::TaskCrash, ..) => &[TaskStarted, TaskReady],
            Action::Fault(_, NodeChoice::Leader, _) => &[LeaderChanged],
            Action::Fault(FaultKind::TaskHang | FaultKind::Restart | FaultKind::BrokenMesh, ..)
            | Action::Fault(_, NodeChoice::Follower, _) => return None,
            Action::Fault(_, _, 3_000..) => &[NodeDown, NodeDown, NodeReady, NodeReady, TaskReady],
            _ => return None,
        };
        self.chance(0.7).then(|| self.pick(likely))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_schedule_is_read_back_unchanged() {
        for schedule in (0..200).map(draw) {
            assert_eq!(schedule.to_string().parse::<Schedule>().unwrap(), schedule);
        }
    }
}
