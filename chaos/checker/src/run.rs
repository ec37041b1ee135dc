//! The first state of a configuration, and the transition from each state to the next.

use crate::configuration::Configuration;
use crate::container::{CRASH_S, REQUEST_S, START_S, STOP_GRACE_S};
use crate::leader::{Ids, full_pass};
use crate::step::{Step, SystemStep};
use crate::worker::Worker;
use crate::world::{SERVICE, World};
use shoal_guarantees::{Limits, Mode, Monitor, Violation};
use shoal_manager::loops::allocator::AllocatorLoop;
use shoal_model::cluster::level::FEATURE_LEVEL;
use shoal_model::network::{WireGuardBackend, WireGuardDescription};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{
    ClusterSpec, Node, NodeDescription, NodeId, NodeSpec, Resources, Version, testing,
};
use shoal_store::State;
use std::rc::Rc;
use std::time::Duration;

/// The time limits for the guarantees. Messages and control loop passes take no time in the
/// checker. A replacement may have to wait for a crashing version, a node's lease, an open request,
/// a stop and a start.
const LIMITS: Limits = Limits {
    reaction: Duration::ZERO,
    replacement: Duration::from_secs(CRASH_S + 2 * (REQUEST_S + STOP_GRACE_S) + START_S),
};

/// The age of the service when a search begins. A job has only just been created.
const SERVICE_AGE_S: u64 = 30;

/// More steps in a row than this that change nothing visible mean that a loop spins.
const HIDDEN_STEPS_MAX: usize = 20;

impl World {
    /// A cluster whose service has converged on its first version.
    pub(crate) fn new(configuration: Configuration) -> Self {
        let ids = (1..=configuration.workers as u128).map(NodeId::from_bits);
        let mut world = Self {
            configuration,
            second: 0,
            store: Rc::new(State::new()),
            leader: None,
            workers: ids.clone().map(|id| Rc::new(Worker::new(id))).collect(),
            monitor: Monitor::new(LIMITS),
            disturbances: Vec::new(),
            is_alarm_due: false,
        };
        let cluster = Box::new(testing::cluster(ClusterSpec::default()));
        world.commit(vec![StoreAction::RaiseFeatureLevel(FEATURE_LEVEL)]);
        world.commit(vec![StoreAction::Create(Object::Cluster(cluster))]);
        world.commit(ids.map(|id| StoreAction::Create(Object::Node(Box::new(node(id))))).collect());
        let mut allocator = AllocatorLoop::new(|| Version(u64::MAX));
        let (now, ids) = (world.time().wall(), Ids::of_next_entry(&world.store));
        world.commit(full_pass(&mut allocator, &world.store, now.into(), &ids).actions);
        let creation =
            shoal_rules::service::creation(&world.store, SERVICE, &configuration.spec(), now);
        world.commit(creation.unwrap_or_else(|refusal| panic!("{configuration}: {refusal:?}")));
        world.elect();
        while configuration.mode != Mode::Job && world.second < SERVICE_AGE_S {
            let step = world.steps()[0];
            let violations = world.take(step);
            assert_eq!(violations, [], "{configuration} does not start");
        }
        world
    }

    /// The steps that the cluster takes automatically. There is always one.
    pub(crate) fn steps(&mut self) -> Vec<Step> {
        self.plan();
        let steps = Vec::from_iter(self.system_steps().into_iter().map(Step::System));
        if steps.is_empty() { vec![Step::System(SystemStep::Wait)] } else { steps }
    }

    /// Takes a possible step, and returns the guarantees that it breaks.
    pub(crate) fn take(&mut self, step: Step) -> Vec<Violation> {
        let mut violations = Vec::new();
        match step {
            Step::System(step) => self.take_system_step(step, &mut violations),
            Step::Operation(operation) => self.operate(operation),
            Step::Fault(fault) => self.inject(fault, &mut violations),
            Step::Recovery(recovery) => self.recover(recovery, &mut violations),
        }
        if let Some(disturbance) = step.disturbance() {
            self.disturbances.push(disturbance);
            self.disturbances.sort_unstable();
        }
        self.follow_sessions();
        self.observe(&mut violations);
        self.follow_requests();
        self.open_gate();
        violations
    }

    /// Like [`Self::take`] in a state with the fingerprint `before`. Also returns the new one, and
    /// adds the steps that it takes to `taken`.
    ///
    /// A step may change only data that the fingerprint omits, as when an old task is deleted. The
    /// search would mistake that step for a cycle and miss every later state, so the next step is
    /// taken too.
    ///
    /// # Panics
    /// The cluster does not come to rest, although nothing changes.
    pub(crate) fn take_visibly(
        &mut self,
        mut step: Step,
        before: u64,
        taken: &mut Vec<Step>,
    ) -> (Vec<Violation>, u64) {
        let mut violations = Vec::new();
        for _ in 0..HIDDEN_STEPS_MAX {
            violations.extend(self.take(step));
            taken.push(step);
            let after = self.fingerprint();
            if after != before || !matches!(step, Step::System(it) if it != SystemStep::Wait) {
                return (violations, after);
            }
            step = self.steps()[0];
        }
        panic!("{}: {step:?} repeats for ever after {:?}", self.configuration, self.disturbances);
    }

    /// Returns the guarantees that are broken if the cluster keeps returning to this state forever.
    /// Returns none while a control loop waits for a deadline, because the state can't last then.
    /// The loops must have planned.
    pub(crate) fn settled(&self) -> Vec<Violation> {
        match self.leader.as_ref().and_then(|leader| leader.loops.alarm) {
            Some(_) => Vec::new(),
            None => self.monitor.settled(&self.observation()),
        }
    }
}

fn node(id: NodeId) -> Node {
    let name = format!("worker{}", id.bits());
    let description = NodeDescription {
        hostname: name.clone(),
        os: "linux".to_owned(),
        architecture: "amd64".to_owned(),
        resources: Resources { nano_cpus: 8_000_000_000, memory_bytes: 1 << 34 },
        feature_level_max: FEATURE_LEVEL,
        wireguard: Some(WireGuardDescription {
            public_key: [id.bits().to_le_bytes()[0]; 32],
            next_key: None,
            port: 51_820,
            backend: WireGuardBackend::Userspace,
        }),
        ..NodeDescription::default()
    };
    let spec = NodeSpec { name, ..NodeSpec::default() };
    Node { spec, description: Some(description), ..testing::ready_node(id) }
}
