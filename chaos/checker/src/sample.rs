//! Random runs, for clusters that are too large for an exhaustive search.

use crate::configuration::Configuration;
use crate::graph::Finding;
use crate::step::{Step, SystemStep};
use crate::world::World;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use shoal_guarantees::{FailureAction, Mode, Order, Violation};

/// The most operations of a run, and the most faults.
pub(crate) const DISTURBANCES_MAX: usize = 3;

/// The range for the average number of steps between two disturbances or recoveries.
const STEPS_BETWEEN: std::ops::Range<u32> = 2..20;

/// The seconds that a run goes on for after its last disturbance. That is enough for an update and
/// its rollback to reach their deadlines.
const SETTLING_S: u64 = 300;

/// One random run.
#[derive(Debug)]
pub(crate) struct Sample {
    pub(crate) seed: u64,
    pub(crate) configuration: Configuration,
    pub(crate) steps: Vec<Step>,
    /// The first violation of each guarantee, with the disturbances and the number of steps until
    /// then.
    pub(crate) findings: Vec<(Finding, usize)>,
}

impl Sample {
    /// Draws a configuration and its disturbances, and runs until the cluster has settled.
    pub(crate) fn run(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let configuration = draw(&mut random);
        let mut sample = Self { seed, configuration, steps: Vec::new(), findings: Vec::new() };
        let mut world = World::new(configuration);
        let mut due =
            [false, true].map(|it| vec![it; random.random_range(0..=DISTURBANCES_MAX)]).concat();
        let pace = random.random_range(STEPS_BETWEEN);
        while !due.is_empty() || !world.is_healed() {
            let mut steps = world.steps();
            if random.random_ratio(1, pace) && !world.is_healed() {
                steps = world.recoveries().into_iter().map(Step::Recovery).collect();
            } else if random.random_ratio(1, pace) && !due.is_empty() {
                let is_fault = due.swap_remove(random.random_range(0..due.len()));
                let mut possible = world.disturbing_steps();
                possible.retain(|step| matches!(step, Step::Fault(_)) == is_fault);
                steps = if possible.is_empty() { steps } else { possible };
            }
            sample.take(&mut world, &steps, &mut random);
        }
        // A crash loop never settles, so end the run once every deadline has had time to expire.
        let end = world.second + SETTLING_S;
        while world.second < end || world.steps() != [Step::System(SystemStep::Wait)] {
            let steps = world.steps();
            sample.take(&mut world, &steps, &mut random);
        }
        sample.note(&world, world.settled());
        sample
    }

    fn take(&mut self, world: &mut World, steps: &[Step], random: &mut StdRng) {
        let step = *steps.choose(random).expect("a step is always possible");
        let violations = world.take(step);
        self.steps.push(step);
        self.note(world, violations);
    }

    fn note(&mut self, world: &World, violations: Vec<Violation>) {
        for Violation { guarantee, .. } in violations {
            if !self.findings.iter().any(|(known, _)| known.guarantee == guarantee) {
                let finding = Finding { guarantee, causes: world.disturbances.clone() };
                self.findings.push((finding, self.steps.len()));
            }
        }
    }
}

/// Returns a random configuration with two to four workers and at most as many replicas. It can
/// include settings that no exhaustive search covers.
fn draw(random: &mut StdRng) -> Configuration {
    let workers = random.random_range(2..=4);
    let replicas = random.random_range(1..=workers as u64);
    Configuration {
        order: if random.random() { Order::StartFirst } else { Order::StopFirst },
        mode: if random.random_ratio(1, 4) { Mode::Global } else { Mode::Replicated(replicas) },
        is_fenced: random.random_ratio(1, 3),
        has_volume: random.random_ratio(1, 3),
        workers,
        parallelism: *[1, 1, 1, 2, 0].choose(random).unwrap_or(&1),
        has_delay: random.random_ratio(1, 4),
        failure_action: if random.random_ratio(1, 4) {
            FailureAction::Pause
        } else {
            FailureAction::Rollback
        },
        has_probe: random.random_ratio(1, 3),
        is_ungrouped: false,
    }
}
