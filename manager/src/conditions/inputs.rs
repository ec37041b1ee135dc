//! What the rules are given, and what they return.

use shoal_model::condition::{Condition, ConditionKind, NAME_CHARS_MAX, Severity, Subject};
use shoal_model::error::printable;
use shoal_model::task::Refusal;
use shoal_model::{NodeId, Timestamp};
use shoal_rules::arguments::is_plain;
use shoal_rules::ingress_ports::IngressFindings;
use shoal_rules::judge::Alarms;
use shoal_store::State;
use shoal_store::consensus::Member;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Trouble that the cluster mends by itself is usually over within this time.
pub(super) const GRACE: Duration = Duration::from_secs(10);
pub(super) const MINUTE: Duration = Duration::from_secs(60);
pub(super) const HOUR: Duration = Duration::from_secs(3_600);
/// A single failure that nothing will ever mend is shown for this long.
pub(super) const DAY: Duration = Duration::from_secs(24 * 3_600);

/// The inputs of the rules.
pub(crate) struct Inputs<'a> {
    pub(crate) state: &'a State,
    pub(crate) memory: &'a Memory,
    /// The services that fail a large share of their requests.
    pub(crate) failing: &'a Alarms,
    pub(crate) now: Timestamp,
}

/// What only the leader knows.
#[derive(Debug, Clone, Default)]
pub(crate) struct Memory {
    pub(crate) members: Vec<Member>,
    /// For each connected node, the peers that do not answer its probes.
    pub(crate) suspects: BTreeMap<NodeId, BTreeSet<NodeId>>,
    pub(crate) ingress: IngressFindings,
}

/// A symptom. It becomes a condition once it has lasted for `grace`.
#[derive(Debug, Clone)]
pub(crate) struct Finding {
    pub(crate) condition: Condition,
    pub(crate) grace: Duration,
}

/// Why something is wrong.
pub(super) enum Cause {
    /// Shoal's own words, with nothing in them but names and numbers.
    Own(String),
    /// A text that may repeat a task, a node or another program.
    Quoted(String),
}

impl From<&Refusal> for Cause {
    fn from(refusal: &Refusal) -> Self {
        let text = refusal.reason.clone();
        if refusal.may_quote() { Self::Quoted(text) } else { Self::Own(text) }
    }
}

/// Makes the findings of one subject.
#[derive(Clone)]
pub(super) struct About {
    subject: Subject,
    pub(super) name: String,
    stack: Option<String>,
    now: Timestamp,
    /// The name of a service whose outage is the likely cause.
    suspect: Option<String>,
}

impl Inputs<'_> {
    pub(super) fn about(&self, subject: Subject, name: &str, stack: Option<&str>) -> About {
        let stack = stack.map(|stack| printable(stack, NAME_CHARS_MAX));
        About { subject, name: name.to_owned(), stack, now: self.now, suspect: None }
    }
}

impl About {
    /// Makes findings that name the outage of another service as their likely cause, and lead there.
    pub(super) fn suspecting(&self, service: &str) -> Self {
        Self { suspect: is_plain(service).then(|| service.to_owned()), ..self.clone() }
    }

    /// A warning that becomes a condition at once, without a grace period.
    pub(super) fn warning(&self, kind: ConditionKind, reason: &str, command: &str) -> Finding {
        let subject = (self.subject, self.name.as_str());
        let (reason, command) = match &self.suspect {
            Some(name) => (
                format!("while service `{name}` of its stack is down, {reason}"),
                format!("shoal svc explain {name}"),
            ),
            None => (reason.to_owned(), command.to_owned()),
        };
        let mut condition =
            Condition::new(kind, subject, Severity::Warning, self.now, &reason, &command);
        condition.stack.clone_from(&self.stack);
        Finding { condition, grace: Duration::ZERO }
    }

    /// A warning whose reason goes on with the `cause`, or that quotes it.
    pub(super) fn caused(
        &self,
        kind: ConditionKind,
        reason: &str,
        cause: Option<Cause>,
        command: &str,
    ) -> Finding {
        match cause {
            Some(Cause::Own(words)) => self.warning(kind, &format!("{reason}: {words}"), command),
            Some(Cause::Quoted(text)) => self.warning(kind, reason, command).quoting(&text),
            None => self.warning(kind, reason, command),
        }
    }

    /// The subject as an argument of a command, if no other object of its kind can have its name.
    pub(super) fn argument(&self) -> String {
        if is_plain(&self.name) { self.name.clone() } else { self.subject.to_string() }
    }
}

impl Finding {
    /// Adds a text that may repeat a task, a node or another program.
    pub(super) fn quoting(self, text: &str) -> Self {
        Self { condition: self.condition.quoting(text), ..self }
    }

    pub(super) const fn after(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// Gives it another severity if `holds`.
    pub(super) const fn graded(mut self, severity: Severity, holds: bool) -> Self {
        if holds {
            self.condition.severity = severity;
        }
        self
    }
}

/// The first few items with commas between them, and the number of the others.
pub(super) fn listed(items: impl IntoIterator<Item = String>) -> String {
    const SHOWN_MAX: usize = 4;
    let mut items = items.into_iter();
    let shown = Vec::from_iter(items.by_ref().take(SHOWN_MAX)).join(", ");
    match items.count() {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}
