//! The result of one schedule.

use super::coverage::Reached;
use serde::{Deserialize, Serialize};
use std::fmt;

/// What a run has found and reached.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The first violation of each guarantee by each service, and any other failed checks.
    pub breaches: Vec<Breach>,
    pub reached: Reached,
    /// A hash of all events in the run.
    pub trace_hash: u64,
    pub simulated_ms: u64,
}

/// A guarantee or another check that has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Breach {
    /// The name of the guarantee, or one of the constants of this type.
    pub rule: String,
    pub detail: String,
    /// The list of expected counterexamples explains it.
    pub is_known: bool,
}

impl Breach {
    /// A check of the stores, of the networks or of the simulated machines has failed.
    pub const CONSISTENCY: &str = "Consistency";
    /// The cluster has not formed, or has not recovered after the faults.
    pub const RECOVERY: &str = "ClusterRecovers";
    /// The run has panicked, or has used up its CPU time.
    pub const CRASH: &str = "Crash";

    /// A failure that is never tolerated.
    pub fn unknown(rule: &str, detail: String) -> Self {
        Self { rule: rule.to_owned(), detail, is_known: false }
    }
}

impl Report {
    /// The breaches that fail a search.
    pub fn failures(&self) -> impl Iterator<Item = &Breach> {
        self.breaches.iter().filter(|breach| !breach.is_known)
    }

    /// Whether the run has broken this rule.
    pub fn breaks(&self, rule: &str) -> bool {
        self.breaches.iter().any(|breach| breach.rule == rule)
    }
}

impl fmt::Display for Breach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}: {}", self.rule, if self.is_known { " (known)" } else { "" }, self.detail)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ms simulated, trace {:016x}", self.simulated_ms, self.trace_hash)?;
        self.breaches.iter().try_for_each(|breach| write!(f, "\n  {breach}"))
    }
}
