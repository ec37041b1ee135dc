//! The plan of a round. Its random choices depend only on the seed, never on the cluster's state.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use shoal_guarantees::{Behavior, FailureAction, Mode, Order, Rollout, Service, Version};
use std::fmt;
use std::ops::Range;
use std::time::Duration;

pub(super) const WORKERS: [&str; 2] = ["worker1", "worker2"];

/// One round. Its times count from the moment at which the first version serves in all slots.
pub(super) struct Plan {
    /// The name of the service. Each round has its own, and so its own volumes.
    pub(super) name: String,
    /// The service as it is created.
    pub(super) service: Service,
    /// In the order of their times.
    pub(super) operations: Vec<(Duration, Operation)>,
    /// Each with its beginning and its end. Faults that could hit the same host don't overlap.
    pub(super) faults: Vec<(Range<Duration>, Fault)>,
}

/// What the user does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Update(Version),
    ScaleUp(u64),
    ScaleDown(u64),
    Pause,
    Rollback,
    Drain(&'static str),
    /// The machine joins again as a new node when the faults are over.
    Remove(&'static str),
}

/// What goes wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// The leader's daemon is killed.
    LeaderDies,
    /// The daemons of the leader and of another manager are killed.
    QuorumIsLost,
    Worker(&'static str, WorkerFault),
}

/// What goes wrong on a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WorkerFault {
    Cut,
    PowerOff,
    StopDaemon,
    KillDaemon,
    FreezeDaemon,
}

impl Plan {
    pub(super) fn draw(seed: u64) -> Self {
        let mut dice = Dice(StdRng::seed_from_u64(seed));
        let service = dice.service();
        let operations = dice.operations(service.mode);
        Self { name: format!("web{seed}"), service, operations, faults: dice.faults() }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Service { mode, order, parallelism, failure_action, .. } = self.service;
        write!(f, "{mode:?}, {order:?}, parallelism {parallelism}, {failure_action:?} on failure")?;
        f.write_str(if self.service.is_fenced { ", fenced" } else { "" })?;
        f.write_str(if self.service.has_volume { ", with a volume" } else { "" })?;
        for (at, operation) in &self.operations {
            write!(f, "; {at:.1?} {operation:?}")?;
        }
        self.faults.iter().try_for_each(|(time, fault)| write!(f, "; {time:.1?} {fault:?}"))
    }
}

impl Fault {
    /// The worker that it hits, or `None` if it hits managers.
    const fn worker(self) -> Option<&'static str> {
        match self {
            Self::LeaderDies | Self::QuorumIsLost => None,
            Self::Worker(name, _) => Some(name),
        }
    }
}

struct Dice(StdRng);

impl Dice {
    /// A choice that is listed twice is twice as likely.
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.0.random_range(0..choices.len())]
    }

    fn time(&mut self, milliseconds: Range<u64>) -> Duration {
        Duration::from_millis(self.0.random_range(milliseconds))
    }

    fn service(&mut self) -> Service {
        let replicas = self.pick(&[1, 1, 2, 2, 3]);
        Service {
            mode: if self.0.random_ratio(1, 5) { Mode::Global } else { Mode::Replicated(replicas) },
            // Start-first is chosen more often, because fencing and volumes turn it into
            // stop-first.
            order: self.pick(&[Order::StopFirst, Order::StartFirst, Order::StartFirst]),
            parallelism: self.pick(&[1, 1, 1, 2]),
            failure_action: self.pick(&[
                FailureAction::Pause,
                FailureAction::Rollback,
                FailureAction::Rollback,
            ]),
            is_fenced: self.0.random_ratio(1, 4),
            has_volume: self.0.random_ratio(1, 4),
            version: Version { number: 1, behavior: Behavior::Good },
            rollout: Rollout::None,
        }
    }

    fn operations(&mut self, mode: Mode) -> Vec<(Duration, Operation)> {
        let at = self.time(0..2_000);
        let first = self.operation(mode, None);
        let mut operations = vec![(at, first)];
        if self.0.random() {
            operations.push((at + self.time(0..8_000), self.operation(mode, Some(first))));
        }
        operations
    }

    fn operation(&mut self, mode: Mode, earlier: Option<Operation>) -> Operation {
        use Behavior::{Crashes, Good, NeverReady};
        let number = if earlier.is_some() { 3 } else { 2 };
        let updates = [Good, Good, Crashes, Crashes, NeverReady]
            .map(|behavior| Operation::Update(Version { number, behavior }));
        let mut choices = Vec::from(updates);
        let worker = match earlier {
            Some(Operation::Drain(taken) | Operation::Remove(taken)) => {
                WORKERS[usize::from(taken == WORKERS[0])]
            }
            _ => self.pick(&WORKERS),
        };
        choices.extend([Operation::Drain(worker), Operation::Drain(worker)]);
        choices.push(Operation::Remove(worker));
        if let Some(Operation::Update(_)) = earlier {
            choices.extend([Operation::Pause, Operation::Rollback].repeat(2));
        }
        let is_scaled = matches!(earlier, Some(Operation::ScaleUp(_) | Operation::ScaleDown(_)));
        if let (Mode::Replicated(replicas), false) = (mode, is_scaled) {
            choices.push(Operation::ScaleUp(replicas + 1));
            choices.extend((replicas > 1).then_some(Operation::ScaleDown(replicas - 1)));
        }
        self.pick(&choices)
    }

    fn faults(&mut self) -> Vec<(Range<Duration>, Fault)> {
        let mut faults: Vec<(Range<Duration>, Fault)> = Vec::new();
        for _ in 0..self.0.random_range(1..=2) {
            let fault = self.fault();
            let rival = faults.iter().find(|(_, other)| other.worker() == fault.worker());
            let start = rival.map_or(Duration::ZERO, |(time, _)| time.end) + self.time(1..8_000);
            // A fault ends around the node timeout, outlasts the monitor window, or ends around the
            // fence timeout.
            let (shortest, longest) = self.pick(&[(500, 5_000), (6_000, 12_000), (12_000, 20_000)]);
            faults.push((start..start + self.time(shortest..longest), fault));
        }
        faults
    }

    fn fault(&mut self) -> Fault {
        use WorkerFault::{Cut, FreezeDaemon, KillDaemon, PowerOff, StopDaemon};
        if self.0.random_ratio(1, 3) {
            return self.pick(&[Fault::LeaderDies, Fault::QuorumIsLost]);
        }
        let kind = self.pick(&[Cut, Cut, PowerOff, PowerOff, StopDaemon, KillDaemon, FreezeDaemon]);
        Fault::Worker(self.pick(&WORKERS), kind)
    }
}
