//! The findings of `doctor`, and their output as text and as JSON.

use serde::{Deserialize, Serialize};
use shoal_wire::v1::word;
use std::fmt;
use std::path::Path;

/// The findings of one run, in the order of their checks.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Report {
    pub(crate) findings: Vec<Finding>,
}

/// One result of a check. A check that finds several problems has several.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Finding {
    pub check: Check,
    pub status: Status,
    pub message: String,
    /// What to do about a warning or an error. `None` if the message comes from the daemon, and so
    /// already includes the fix.
    pub fix: Option<String>,
}

/// The subject of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Check {
    Kernel,
    Modules,
    Cgroups,
    Disk,
    Clock,
    Firewall,
    Ports,
    Security,
    Docker,
    Programs,
    Daemon,
    Quorum,
    Nodes,
    Versions,
    Certificates,
    Paths,
    Metadata,
    /// A check that this version does not know, in a report from a machine with a newer version.
    #[serde(other)]
    Other,
}

/// The result of a check, ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    Ok,
    /// The check could not run on this machine, or not as this user.
    Skipped,
    /// Shoal works, but something is limited or at risk.
    Warning,
    /// Something does not work until this is fixed.
    Error,
}

/// The results of checking the machine that runs the command.
#[derive(Debug)]
pub struct Examination {
    pub findings: Vec<Finding>,
    /// The finding about this node's certificate, if it is a node.
    pub certificate: Option<Finding>,
    /// Whether a daemon has ever run here.
    pub has_run: bool,
}

/// Examines this machine. The argument is the running daemon's data root, which may have been set
/// by a flag.
pub type Examine = fn(Option<&Path>) -> Examination;

impl Report {
    /// The warnings and the errors.
    pub(crate) fn problems(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| finding.status >= Status::Warning)
    }

    pub(crate) fn has_errors(&self) -> bool {
        self.problems().any(|finding| finding.status == Status::Error)
    }

    /// One line for each finding, and one for its fix.
    pub(super) fn table(&self) -> String {
        let row = |status: &str, check: &str, text: &str| format!("{status:<9}{check:<14}{text}\n");
        let mut text = row("STATUS", "CHECK", "FINDING");
        for Finding { check, status, message, fix } in &self.findings {
            text += &row(&word(status), &word(check), message);
            text.extend(fix.iter().map(|fix| row("", "", &format!("fix: {fix}"))));
        }
        text
    }
}

impl Check {
    /// Returns a finding for a check that has passed.
    pub fn ok(self, message: impl Into<String>) -> Finding {
        self.finding(Status::Ok, message)
    }

    /// Returns a finding for a check that could not run.
    pub fn skipped(self, reason: impl Into<String>) -> Finding {
        self.finding(Status::Skipped, reason)
    }

    /// Returns a warning: something is limited or at risk.
    pub fn warning(self, message: impl Into<String>, fix: impl Into<String>) -> Finding {
        Finding { fix: Some(fix.into()), ..self.finding(Status::Warning, message) }
    }

    /// Returns an error finding: something does not work.
    pub fn error(self, message: impl Into<String>, fix: impl Into<String>) -> Finding {
        Finding { fix: Some(fix.into()), ..self.finding(Status::Error, message) }
    }

    /// A finding without a fix.
    pub fn finding(self, status: Status, message: impl Into<String>) -> Finding {
        Finding { check: self, status, message: message.into(), fix: None }
    }

    /// Returns `problems`, or if there are none, one OK finding with the message `well`.
    pub fn ok_unless(self, problems: Vec<Finding>, well: impl Into<String>) -> Vec<Finding> {
        if problems.is_empty() { vec![self.ok(well)] } else { problems }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}: {}", word(&self.status), word(&self.check), self.message)?;
        self.fix.iter().try_for_each(|fix| write!(f, "\n  fix: {fix}"))
    }
}

/// The names in backticks, with commas between them.
pub fn quoted(names: impl IntoIterator<Item = impl fmt::Display>) -> String {
    Vec::from_iter(names.into_iter().map(|name| format!("`{name}`"))).join(", ")
}

/// The statuses of `findings`, for tests.
#[cfg(test)]
pub(super) fn statuses(findings: &[Finding]) -> Vec<Status> {
    findings.iter().map(|finding| finding.status).collect()
}
