//! Injects faults, chosen at random from the seed.

use crate::damage;
use crate::world::{CANDIDATES, CERTIFICATE_LIFE, CLIENT, LEAVER, NODES, Outage, World, host};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use shoal_model::route::proxy::INGRESS_LABEL;
use std::collections::BTreeSet;
use turmoil::Sim;

/// Farthest jump of a wall clock.
const JUMP_MAX_NS: i64 = 90_000_000_000;

/// The currently active faults.
pub(crate) struct Faults {
    world: World,
    random: StdRng,
    /// Nodes whose daemon does not run.
    off: BTreeSet<u64>,
    /// Nodes whose daemon is shutting down for a planned restart.
    restarting: BTreeSet<u64>,
    outages: BTreeSet<Outage>,
    /// Whether a Raft log is to be damaged as soon as the quorum can survive its loss.
    is_damage_due: bool,
}

impl Faults {
    pub(crate) fn new(world: World, random: StdRng) -> Self {
        Self {
            world,
            random,
            off: BTreeSet::new(),
            restarting: BTreeSet::new(),
            outages: BTreeSet::new(),
            is_damage_due: false,
        }
    }

    pub(crate) fn random(&mut self) -> &mut StdRng {
        &mut self.random
    }

    /// Injects a random fault, or ends some of the active faults.
    pub(crate) fn inject(&mut self, sim: &mut Sim<'_>) {
        let manager = self.pick_manager();
        let node = self.pick_node();
        self.finish_restarts(sim);
        match self.random.random_range(0..15) {
            0 => self.cut(sim, manager, [manager % CANDIDATES + 1]),
            1 => self.cut(sim, manager, 1..=CANDIDATES),
            2 | 3 => self.cut(sim, node, 1..=CANDIDATES),
            4 | 5 => self.repair(sim),
            6 => self.lose_power(sim, manager),
            7 => self.lose_power(sim, node),
            8 => self.kill_daemon(sim, node),
            9 | 10 => self.start_all(sim),
            11 => {
                self.note(format_args!("node{manager} fails its next sync"));
                self.world.machine(manager).disk.fail_next_sync();
            }
            12 => {
                let ns = self.random.random_range(-JUMP_MAX_NS..JUMP_MAX_NS);
                self.note(format_args!("the clock of node{node} jumps by {ns} ns"));
                self.world.machine(node).clock.jump(ns);
            }
            13 => self.restart(node),
            _ => {
                let choice = self.random.random_range(0..100);
                if let Some(service) = self.world.machine(node).engine.fail_one(choice) {
                    self.world
                        .with_registers(|all| all.get_mut(&service).map(crate::Register::crashed));
                }
            }
        }
    }

    /// Swaps the roles of one manager and of the one candidate node that is a worker.
    pub(crate) fn swap_roles(&mut self) {
        let manager = self.pick_manager();
        self.note(format_args!("node{manager} is to be replaced as a manager"));
        self.world.with_plan(|plan| plan.demoted = Some(manager));
    }

    /// A worker leaves, and joins again as a new node. Half of the time its daemon is restarted
    /// meanwhile.
    pub(crate) fn replace_worker(&mut self) {
        self.note(format_args!("node{LEAVER} is to leave"));
        let id = self.world.node_id(LEAVER);
        self.world.with_plan(|plan| plan.leaving.extend(id));
        if self.random.random() {
            self.restarting.insert(LEAVER);
        }
    }

    /// Advances all wall clocks so that every certificate is due for renewal or has expired. A
    /// running daemon notices within minutes, and a starting daemon at once.
    pub(crate) fn age_certificates(&mut self) {
        let time = CERTIFICATE_LIFE.mul_f64(if self.random.random() { 0.9 } else { 1.1 });
        self.note(format_args!("all wall clocks skip {time:?}"));
        for (_, machine) in self.world.machines() {
            machine.clock.skip(time);
        }
        let node = self.random.random_range(1..=NODES);
        self.restart(node);
    }

    /// A worker is labelled as an ingress node.
    pub(crate) fn add_ingress_node(&mut self) {
        let node = self.random.random_range(CANDIDATES + 1..LEAVER);
        self.note(format_args!("node{node} is to serve routes"));
        self.world.want_label(node, INGRESS_LABEL);
    }

    /// Schedules damage to a manager's Raft log.
    pub(crate) fn damage_log(&mut self) {
        self.is_damage_due = true;
    }

    /// Carries out [`Self::damage_log`] if its time has come. The daemon is killed for it, and
    /// starts again at once.
    pub(crate) fn follow_damage(&mut self, sim: &mut Sim<'_>) {
        if !self.is_damage_due {
            return;
        }
        let voters = damage::settled_voters(&self.world).unwrap_or_default();
        let Some(&victim) = voters.choose(&mut self.random) else { return };
        self.is_damage_due = false;
        self.kill_daemon(sim, victim.number);
        let what = damage::inflict(&self.world, victim, &mut self.random);
        self.note(format_args!("the log of node{} has {what}", victim.number));
        self.world.with_plan(|plan| plan.damaged = Some((victim.number, victim.raft_id)));
        self.start(sim, victim.number);
    }

    /// Begins and ends the outages that users ask for.
    pub(crate) fn follow_outages(&mut self, sim: &mut Sim<'_>) {
        let wanted = self.world.with_plan(|plan| plan.outages.values().copied().collect());
        let before = std::mem::replace(&mut self.outages, wanted);
        let changed: Vec<Outage> = before.symmetric_difference(&self.outages).copied().collect();
        for outage in changed {
            let begins = self.outages.contains(&outage);
            self.note(format_args!("{outage:?} {}", if begins { "begins" } else { "ends" }));
            match outage {
                Outage::PowerOff(node) if begins => self.lose_power(sim, node),
                Outage::Isolation(node) if begins => self.cut(sim, node, 1..=NODES),
                Outage::PowerOff(node) => self.start(sim, node),
                Outage::Isolation(node) => self.repair_links(sim, node),
            }
        }
    }

    /// Picks a random node. Half of the time, picks one that data or a task is moving from or to,
    /// if there is any.
    fn pick_node(&mut self) -> u64 {
        let mut busy = Vec::new();
        if let Some(state) = self.world.newest().filter(|_| self.random.random()) {
            for volume in state.volumes() {
                busy.extend(
                    volume.status.operation.iter().flat_map(|one| [volume.node_id, one.target]),
                );
            }
            busy.extend(state.services().filter_map(|service| Some(service.rebalance.current?.to)));
        }
        let chosen = busy.choose(&mut self.random).and_then(|id| self.world.number_of(*id));
        chosen.unwrap_or_else(|| self.random.random_range(1..=NODES))
    }

    fn pick_manager(&mut self) -> u64 {
        let managers = self.world.wanted_managers();
        managers[self.random.random_range(0..managers.len())]
    }

    /// Ends all faults, except the outages that simulated users have requested.
    pub(crate) fn heal(&mut self, sim: &mut Sim<'_>) {
        self.repair(sim);
        self.finish_restarts(sim);
        for (_, machine) in self.world.machines() {
            machine.disk.heal();
            machine.clock.set_right();
        }
        self.start_all(sim);
    }

    fn note(&self, event: std::fmt::Arguments<'_>) {
        self.world.trace().note(format_args!("FAULT {event}"));
    }

    /// Partitions `node` from each node in `from`. A machine that reaches managers only over these
    /// links no longer reaches any.
    ///
    /// Messages are held until the link is repaired, which models retransmission. Dropping them
    /// would stall the stream forever, because turmoil's TCP never retransmits, unlike QUIC.
    fn cut(&self, sim: &mut Sim<'_>, node: u64, from: impl IntoIterator<Item = u64>) {
        for other in from {
            if other != node {
                self.note(format_args!("node{node} and node{other} are cut"));
                sim.hold(host(node), host(other));
            }
        }
    }

    fn repair(&self, sim: &mut Sim<'_>) {
        self.note(format_args!("all links are repaired"));
        for node in 1..=NODES {
            sim.release(host(node), CLIENT);
            self.repair_links(sim, node);
        }
    }

    fn repair_links(&self, sim: &mut Sim<'_>, node: u64) {
        let is_isolated = |node| self.outages.contains(&Outage::Isolation(node));
        for other in 1..=NODES {
            if other != node && !is_isolated(node) && !is_isolated(other) {
                sim.release(host(node), host(other));
            }
        }
    }

    /// Kills the node's daemon. Its containers keep running.
    fn kill_daemon(&mut self, sim: &mut Sim<'_>, node: u64) {
        if self.off.insert(node) {
            self.note(format_args!("the daemon of node{node} is killed"));
            self.world.forget_daemon(node);
            sim.crash(host(node));
            self.world.machine(node).overlay.daemon_gone();
        }
    }

    /// Begins a planned restart: the daemon announces it and exits, and is started again after the
    /// next pause.
    fn restart(&mut self, node: u64) {
        if !self.off.contains(&node) && self.restarting.insert(node) {
            self.note(format_args!("node{node} is told to restart"));
            self.world.machine(node).restart.notify_waiters();
        }
    }

    fn finish_restarts(&mut self, sim: &mut Sim<'_>) {
        for node in std::mem::take(&mut self.restarting) {
            // Skip a node that has crashed in the meantime. It is started later, with the other
            // crashed nodes.
            if !self.off.contains(&node) {
                self.kill_daemon(sim, node);
                self.off.remove(&node);
                sim.bounce(host(node));
            }
        }
    }

    /// Everything running on the machine is lost, along with unsynced data.
    fn lose_power(&mut self, sim: &mut Sim<'_>, node: u64) {
        self.kill_daemon(sim, node);
        self.note(format_args!("node{node} loses its power"));
        let machine = self.world.machine(node);
        machine.disk.crash(|| self.random.random());
        machine.engine.crash();
        machine.overlay.crash();
    }

    fn start_all(&mut self, sim: &mut Sim<'_>) {
        for node in self.off.clone() {
            self.start(sim, node);
        }
    }

    fn start(&mut self, sim: &mut Sim<'_>, node: u64) {
        if !self.outages.contains(&Outage::PowerOff(node)) && self.off.remove(&node) {
            sim.bounce(host(node));
        }
    }
}
