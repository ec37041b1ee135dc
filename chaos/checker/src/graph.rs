//! The graph of the states and steps that a search has reached. It is used to find the states that
//! can last forever, and the minimal causes of each violation.

use shoal_guarantees::expected::includes;
use shoal_guarantees::{Disturbance, Guarantee, Violation};
use std::ops::Range;

/// A set of guarantees.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Guarantees(u32);

impl Guarantees {
    pub(crate) fn of(violations: &[Violation]) -> Self {
        Self(violations.iter().fold(0, |all, violation| all | 1 << violation.guarantee as u32))
    }

    pub(crate) const fn contains(self, guarantee: Guarantee) -> bool {
        self.0 & 1 << guarantee as u32 != 0
    }
}

/// What kind of step an edge is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Label {
    System,
    Recovery,
    Disturbance(Disturbance),
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Edge {
    pub(crate) to: u32,
    pub(crate) label: Label,
    pub(crate) violated: Guarantees,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Vertex {
    /// The range of this state's outgoing edges in [`Graph::edges`]. Empty until the state has been
    /// expanded.
    pub(crate) edges: Range<u32>,
    /// Set if all faults have ended: the guarantees that are broken if the state lasts.
    pub(crate) settled: Option<Guarantees>,
}

/// A smallest set of disturbances that breaks a guarantee.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    pub guarantee: Guarantee,
    /// The disturbances, sorted.
    pub causes: Vec<Disturbance>,
}

/// The first vertex is the initial state.
#[derive(Debug, Default)]
pub(crate) struct Graph {
    pub(crate) vertices: Vec<Vertex>,
    pub(crate) edges: Vec<Edge>,
}

impl Graph {
    fn edges_of(&self, vertex: usize) -> &[Edge] {
        let Range { start, end } = self.vertices[vertex].edges;
        &self.edges[start as usize..end as usize]
    }

    /// Returns, for each state, the guarantees that are broken because the state can last forever.
    ///
    /// Once all faults have ended, every run without a further disturbance ends in a cycle: a state
    /// in which only time passes, or a loop such as a crash loop. Removing the states that no step
    /// leads to, again and again, leaves those that such a run can be in after any length of time.
    pub(crate) fn lasting_violations(&self) -> Vec<Guarantees> {
        let successors = |vertex: usize| {
            let edges = self.edges_of(vertex).iter().filter(move |edge| {
                edge.label == Label::System && self.vertices[vertex].settled.is_some()
            });
            edges.map(|edge| edge.to as usize)
        };
        let mut incoming = vec![0_u32; self.vertices.len()];
        (0..self.vertices.len()).flat_map(successors).for_each(|to| incoming[to] += 1);
        let mut passing = Vec::from_iter((0..incoming.len()).filter(|it| incoming[*it] == 0));
        while let Some(vertex) = passing.pop() {
            for to in successors(vertex) {
                incoming[to] -= 1;
                passing.extend((incoming[to] == 0).then_some(to));
            }
        }
        let lasting = self.vertices.iter().zip(incoming);
        lasting
            .map(|(it, incoming)| it.settled.filter(|_| incoming > 0).unwrap_or_default())
            .collect()
    }

    /// Returns all violations, each with every minimal set of causes.
    ///
    /// A state does not record which disturbances have led to it, so that the search can merge more
    /// states. This walks the graph once for each set of disturbances, the smaller sets first.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let lasting = self.lasting_violations();
        let mut findings: Vec<Finding> = Vec::new();
        let mut walked_in = vec![0; self.vertices.len()];
        let mut entries = std::collections::BTreeMap::new();
        entries.insert((0, Vec::new()), (vec![0_u32], Guarantees::default()));
        for walk in 1_u32.. {
            let Some(((count, causes), (mut open, mut violated))) = entries.pop_first() else {
                break;
            };
            let mut next = Disturbance::ALL.map(|_| (Vec::new(), Guarantees::default()));
            while let Some(vertex) = open.pop().map(|vertex| vertex as usize) {
                if std::mem::replace(&mut walked_in[vertex], walk) == walk {
                    continue;
                }
                violated.0 |= lasting[vertex].0;
                for edge in self.edges_of(vertex) {
                    let (open, violated) = match edge.label {
                        Label::System | Label::Recovery => (&mut open, &mut violated),
                        Label::Disturbance(kind) => {
                            let (open, violated) = &mut next[kind as usize];
                            (open, violated)
                        }
                    };
                    open.push(edge.to);
                    violated.0 |= edge.violated.0;
                }
            }
            for guarantee in Guarantee::ALL.into_iter().filter(|it| violated.contains(*it)) {
                if !findings
                    .iter()
                    .any(|it| it.guarantee == guarantee && includes(&causes, &it.causes))
                {
                    findings.push(Finding { guarantee, causes: causes.clone() });
                }
            }
            for (kind, (open, violated)) in Disturbance::ALL.into_iter().zip(next) {
                if !open.is_empty() {
                    let mut causes = [causes.as_slice(), &[kind]].concat();
                    causes.sort_unstable();
                    let entry = entries.entry((count + 1, causes)).or_default();
                    entry.0.extend(open);
                    entry.1.0 |= violated.0;
                }
            }
        }
        findings.sort();
        findings
    }
}
