//! Compares what was found with the list of expected counterexamples.

use crate::bounds::Bounds;
use crate::configuration::Configuration;
use crate::graph::Finding;
use crate::narration::narrate;
use crate::sample::Sample;
use crate::search::{Outcome, shortest_run};
use shoal_guarantees::expected::{self, Counterexample, includes};
use std::fmt;

/// A disagreement between the checker and the list. It is displayed as the row to add or to remove.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    pub configuration: Configuration,
    pub finding: Finding,
    pub kind: DifferenceKind,
}

/// Whether a counterexample was found but not listed, or listed but not found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DifferenceKind {
    /// A search has found it, and it is not listed.
    New,
    /// A random run has found it, and no row explains it. `steps` is that run, as text.
    Sampled { seed: u64, steps: String },
    /// It is listed, and a search of all states has not found it.
    Gone,
}

impl Difference {
    /// The steps of a new counterexample. Finding a shortest one takes a search of its own.
    pub fn steps(&self) -> Option<String> {
        match &self.kind {
            DifferenceKind::New => counterexample(self.configuration, &self.finding),
            DifferenceKind::Sampled { steps, .. } => Some(steps.clone()),
            DifferenceKind::Gone => None,
        }
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            DifferenceKind::New => "new".to_owned(),
            DifferenceKind::Sampled { seed, .. } => format!("seed {seed}"),
            DifferenceKind::Gone => "gone".to_owned(),
        };
        let causes = Bounds::Only(self.finding.causes.clone());
        let name = self.configuration.listed_name();
        write!(f, "{kind}: {} | {causes} | {name}", self.finding.guarantee)
    }
}

/// A shortest run with the finding's causes that breaks its guarantee, as steps for a person.
pub fn counterexample(configuration: Configuration, finding: &Finding) -> Option<String> {
    let bounds = Bounds::Only(finding.causes.clone());
    let steps = shortest_run(configuration, &bounds, finding.guarantee)?;
    Some(narrate(configuration, &steps, finding.guarantee))
}

/// Returns the expected counterexamples of all checker configurations. Rows that belong to other
/// test suites are skipped.
pub(crate) fn listed() -> Vec<(Configuration, Finding)> {
    let rows = expected::all().iter().cloned();
    rows.flat_map(|Counterexample { guarantee, causes, configurations }| {
        let known = configurations.into_iter().filter_map(|name| Configuration::named(&name));
        known.map(move |it| (it, Finding { guarantee, causes: causes.clone() }))
    })
    .collect()
}

/// Returns the differences between a search's findings and the expected counterexamples within its
/// bounds.
pub(crate) fn of_search(
    listed: &[(Configuration, Finding)],
    (configuration, bounds): (Configuration, &Bounds),
    outcome: &Outcome,
) -> Vec<Difference> {
    let name = configuration.listed_name();
    let own =
        listed.iter().filter(|(it, row)| bounds.allow(&row.causes) && it.listed_name() == name);
    let own = Vec::from_iter(own.map(|(_, row)| row));
    // A search that was cut short may have found a listed violation only with additional causes, so
    // accept a superset of the listed causes.
    let is_listed = |found: &Finding| {
        own.iter().any(|row| {
            *row == found
                || (!outcome.is_exhausted
                    && row.guarantee == found.guarantee
                    && includes(&found.causes, &row.causes))
        })
    };
    let new =
        outcome.findings.iter().filter(|it| !is_listed(it)).map(|it| (it, DifferenceKind::New));
    let gone = own.iter().filter(|row| outcome.is_exhausted && !outcome.findings.contains(row));
    new.chain(gone.map(|row| (*row, DifferenceKind::Gone)))
        .map(|(finding, kind)| Difference { configuration, finding: finding.clone(), kind })
        .collect()
}

/// The violations of a random run that no row explains, in whichever configuration.
pub(crate) fn of_sample(sample: &Sample) -> Vec<Difference> {
    let Sample { seed, configuration, steps, findings } = sample;
    let unexplained =
        findings.iter().filter(|(it, _)| !expected::explains(it.guarantee, &it.causes));
    unexplained
        .map(|(finding, length)| Difference {
            configuration: *configuration,
            finding: finding.clone(),
            kind: DifferenceKind::Sampled {
                seed: *seed,
                steps: narrate(*configuration, &steps[..*length], finding.guarantee),
            },
        })
        .collect()
}
