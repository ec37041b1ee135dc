//! Runs the daemons of a small cluster, and begins and ends their faults.

use super::schedule::{ClusterShape, FaultKind};
use crate::hosts::Hosts;
use crate::node;
use crate::wires::USER;
use crate::world::World;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use std::time::Duration;

/// The faults during which a node has no daemon.
const WITHOUT_DAEMON: [FaultKind; 3] = [FaultKind::Kill, FaultKind::Restart, FaultKind::PowerLoss];

/// The faults that have begun and not ended.
#[derive(Debug, Default)]
pub(super) struct ActiveFaults(Vec<(FaultKind, u64, Duration)>);

impl ActiveFaults {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the node has a fault of one of these kinds.
    pub(super) fn has(&self, node: u64, kinds: &[FaultKind]) -> bool {
        self.0.iter().any(|(kind, hit, _)| *hit == node && kinds.contains(kind))
    }

    /// Whether the node's daemon is gone or frozen.
    pub(super) fn is_halted(&self, node: u64) -> bool {
        self.has(node, &WITHOUT_DAEMON) || self.has(node, &[FaultKind::Pause])
    }

    /// Whether packets from `from` to `to` are blocked. A machine without power does not even close
    /// its streams. The simulated users can always reach every node.
    pub(super) fn is_cut(&self, from: u64, to: u64) -> bool {
        use FaultKind::{InboundPartition, OutboundPartition, Partition, PowerLoss};
        from != USER
            && to != USER
            && (self.has(from, &[Partition, OutboundPartition, PowerLoss])
                || self.has(to, &[Partition, InboundPartition]))
    }
}

pub(super) struct Injector {
    pub(super) hosts: Hosts,
    pub(super) faults: ActiveFaults,
    world: World,
    cluster: ClusterShape,
    random: StdRng,
}

impl Injector {
    /// Starts the daemons of all nodes.
    pub(super) fn new(world: World, cluster: ClusterShape) -> Self {
        let (hosts, random) =
            (Hosts::new(world.fresh_seed()), StdRng::seed_from_u64(world.fresh_seed()));
        let mut injector = Self { hosts, faults: ActiveFaults::default(), world, cluster, random };
        (1..=cluster.nodes()).for_each(|node| injector.start_daemon(node));
        injector
    }

    /// Ends the faults whose time is over, and runs the hosts for one step.
    pub(super) fn step(&mut self, step: Duration) {
        let now = self.hosts.now();
        while let Some(index) = self.faults.0.iter().position(|(.., until)| *until <= now) {
            let (kind, node, _) = self.faults.0.remove(index);
            self.end(kind, node);
        }
        let faults = &self.faults;
        let is_paused = |node| faults.has(node, &[FaultKind::Pause]);
        self.hosts.step(step, |from, to| faults.is_cut(from, to), is_paused);
    }

    /// Starts a fault. Returns false if it had nothing to affect.
    pub(super) fn begin(&mut self, kind: FaultKind, node: u64, length: Duration) -> bool {
        let until = self.hosts.now() + length;
        let machine = self.world.machine(node).clone();
        self.world.trace().note(format_args!("FAULT {kind:?} of node{node} for {length:?}"));
        self.faults.0.push((kind, node, until));
        match kind {
            FaultKind::Partition
            | FaultKind::InboundPartition
            | FaultKind::OutboundPartition
            | FaultKind::Pause => {}
            FaultKind::Kill => self.kill_daemon(node),
            FaultKind::Restart => machine.restart.notify_waiters(),
            FaultKind::PowerLoss => {
                self.kill_daemon(node);
                machine.disk.crash(|| self.random.random());
                machine.engine.crash();
                machine.overlay.crash();
            }
            FaultKind::BrokenMesh => machine.overlay.set_broken(true),
            FaultKind::FailedSync => machine.disk.fail_next_sync(),
            FaultKind::TaskCrash => {
                return machine.engine.fail_one(self.random.random_range(0..100)).is_some();
            }
            FaultKind::TaskHang => {
                machine.engine.hang(until);
                return machine.engine.containers().iter().any(|one| one.is_running());
            }
        }
        true
    }

    fn end(&mut self, kind: FaultKind, node: u64) {
        self.world.trace().note(format_args!("FAULT {kind:?} of node{node} ends"));
        if kind == FaultKind::FailedSync {
            self.world.machine(node).disk.heal();
        } else if kind == FaultKind::BrokenMesh {
            self.world.machine(node).overlay.set_broken(self.faults.has(node, &[kind]));
        } else if WITHOUT_DAEMON.contains(&kind) && !self.faults.has(node, &WITHOUT_DAEMON) {
            self.kill_daemon(node);
            self.start_daemon(node);
        }
    }

    fn kill_daemon(&mut self, node: u64) {
        self.world.forget_daemon(node);
        self.hosts.kill(node);
        self.world.machine(node).overlay.daemon_gone();
    }

    fn start_daemon(&mut self, node: u64) {
        let (world, fence_timeout_ms) = (self.world.clone(), self.cluster.fence_timeout_ms);
        let founding = move || {
            let mut options = node::founding();
            options.spec.fence_timeout_ms = Some(fence_timeout_ms);
            options
        };
        self.hosts
            .start(node, async move { while !node::run_daemon(&world, node, founding).await {} });
    }
}
