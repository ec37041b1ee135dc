//! The exhaustive search of one configuration.

use crate::bounds::Bounds;
use crate::configuration::Configuration;
use crate::graph::{Edge, Finding, Graph, Guarantees, Label, Vertex};
use crate::step::Step;
use crate::world::World;
use shoal_guarantees::{Disturbance, Guarantee};
use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::time::Instant;

/// The result of a search.
#[derive(Debug, Clone)]
pub struct Outcome {
    /// The distinct states that were reached.
    pub states: usize,
    /// The steps that were taken between them.
    pub steps: usize,
    /// False if the time was up before every state had been visited.
    pub is_exhausted: bool,
    pub findings: Vec<Finding>,
}

/// Visits every state of the configuration within the bounds, or as many as it can by `deadline`.
pub fn search(configuration: Configuration, bounds: &Bounds, deadline: Option<Instant>) -> Outcome {
    let mut search = Search::new(configuration, bounds);
    // Depth first, because that keeps few states in memory.
    while deadline.is_none_or(|at| Instant::now() < at)
        && let Some(open) = search.open.pop_back()
    {
        search.expand(open, |_, _, _| {});
    }
    Outcome {
        states: search.graph.vertices.len(),
        steps: search.graph.edges.len(),
        is_exhausted: search.open.is_empty(),
        findings: search.graph.findings(),
    }
}

/// A shortest run within the bounds that breaks the guarantee, if there is one.
pub(crate) fn shortest_run(
    configuration: Configuration,
    bounds: &Bounds,
    guarantee: Guarantee,
) -> Option<Vec<Step>> {
    let mut search = Search::new(configuration, bounds);
    // For each state but the first, the state and the steps that have led to it.
    let mut origins: Vec<Option<(usize, Vec<Step>)>> = vec![None];
    let mut last = None;
    while last.is_none()
        && let Some(open) = search.open.pop_front()
    {
        let vertex = open.vertex;
        search.expand(open, |steps, edge, is_new| {
            let origin = || (vertex, steps.to_vec());
            origins.extend(is_new.then(|| Some(origin())));
            if last.is_none() && edge.violated.contains(guarantee) {
                last = Some(origin());
            }
        });
    }
    let last = last.or_else(|| {
        let lasting = search.graph.lasting_violations();
        origins[lasting.iter().position(|violated| violated.contains(guarantee))?].clone()
    })?;
    let way =
        Vec::from_iter(std::iter::successors(Some(&last), |(from, _)| origins[*from].as_ref()));
    Some(way.into_iter().rev().flat_map(|(_, steps)| steps).copied().collect())
}

struct Search<'a> {
    bounds: &'a Bounds,
    graph: Graph,
    /// The vertex of each state, by its key.
    known: HashMap<u64, u32>,
    /// The states whose steps have not been taken yet.
    open: VecDeque<Open>,
}

struct Open {
    vertex: usize,
    fingerprint: u64,
    world: World,
}

impl<'a> Search<'a> {
    fn new(configuration: Configuration, bounds: &'a Bounds) -> Self {
        let mut search =
            Self { bounds, graph: Graph::default(), known: HashMap::new(), open: VecDeque::new() };
        let world = World::new(configuration);
        search.reach(world.fingerprint(), world);
        search
    }

    /// Returns the state's vertex, and whether that is new.
    fn reach(&mut self, fingerprint: u64, world: World) -> (u32, bool) {
        match self.known.entry(self.bounds.key(fingerprint, &world.disturbances)) {
            Entry::Occupied(known) => (*known.get(), false),
            Entry::Vacant(free) => {
                let vertex = self.graph.vertices.len();
                self.graph.vertices.push(Vertex::default());
                self.open.push_back(Open { vertex, fingerprint, world });
                (*free.insert(index(vertex)), true)
            }
        }
    }

    /// Takes each possible step from a state, and calls `note` for each.
    fn expand(&mut self, open: Open, mut note: impl FnMut(&[Step], Edge, bool)) {
        let Open { vertex, fingerprint: before, mut world } = open;
        let mut steps = world.steps();

        steps.extend(world.recoveries().into_iter().map(Step::Recovery));
        if self.bounds.allow_more(&world.disturbances) {
            let mut outcomes = [None; Disturbance::ALL.len()];
            let mut allows = |kind: Disturbance| {
                *outcomes[kind as usize].get_or_insert_with(|| {
                    self.bounds.allow(&[world.disturbances.as_slice(), &[kind]].concat())
                })
            };
            let possible = world.disturbing_steps().into_iter();
            steps.extend(possible.filter(|step| step.disturbance().is_some_and(&mut allows)));
        }
        let settled = world.is_healed().then(|| Guarantees::of(&world.settled()));
        let first = index(self.graph.edges.len());
        let (worlds, mut taken) = (std::iter::repeat_n(world, steps.len()), Vec::new());
        for (step, mut next) in steps.into_iter().zip(worlds) {
            taken.clear();
            let (violations, fingerprint) = next.take_visibly(step, before, &mut taken);
            let (to, is_new) = self.reach(fingerprint, next);
            let label = match step {
                Step::System(_) => Label::System,
                _ => step.disturbance().map_or(Label::Recovery, Label::Disturbance),
            };
            let edge = Edge { to, label, violated: Guarantees::of(&violations) };
            self.graph.edges.push(edge);
            note(&taken, edge, is_new);
        }
        self.graph.vertices[vertex] =
            Vertex { edges: first..index(self.graph.edges.len()), settled };
    }
}

fn index(count: usize) -> u32 {
    u32::try_from(count).expect("no machine has the memory for more states or steps")
}
