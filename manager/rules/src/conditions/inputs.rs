//! The inputs and outputs of the condition rules.

use crate::arguments::{self, is_plain};
use crate::ingress::dns_lookups::Lookups;
use crate::ingress::ports::IngressFindings;
use crate::release_analysis::Alarms;
use shoal_model::monitoring::condition::{
    Cause, Condition, ConditionKind, Involved, NAME_CHARS_MAX, Severity, Subject,
};
use shoal_model::monitoring::sentence::{Sentence, ToSentence};
use shoal_model::primitives::error::printable;
use shoal_model::sentence;
use shoal_model::task::Refusal;
use shoal_model::{NodeId, Service, Timestamp, Volume};
use shoal_store::State;
use shoal_store::consensus::Member;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A problem that the cluster fixes automatically is usually over within this time.
pub(super) const GRACE: Duration = Duration::from_secs(10);
pub(super) const MINUTE: Duration = Duration::from_secs(60);
pub(super) const HOUR: Duration = Duration::from_secs(3_600);
/// How long a one-time failure is shown if nothing will ever resolve it.
pub(super) const DAY: Duration = Duration::from_secs(24 * 3_600);

/// The inputs of the rules.
pub struct Inputs<'a> {
    pub state: &'a State,
    pub memory: &'a Memory,
    /// The services that fail a large share of their requests.
    pub failing: &'a Alarms,
    pub now: Timestamp,
}

/// State that exists only in the leader's memory.
#[derive(Debug, Clone, Default)]
pub struct Memory {
    pub members: Vec<Member>,
    /// For each connected node, the peers that do not answer its probes.
    pub suspects: BTreeMap<NodeId, BTreeSet<NodeId>>,
    /// The nodes that have failed to apply a change of their network state for several seconds.
    pub stale: BTreeSet<NodeId>,
    pub ingress: IngressFindings,
    pub lookups: Arc<Lookups>,
}

/// A symptom. It becomes a condition once it has lasted for `grace`.
#[derive(Debug, Clone)]
pub struct Finding {
    pub condition: Condition,
    pub grace: Duration,
}

/// The explanation of why something is wrong.
pub(super) enum Why {
    /// Text written by Shoal, in which only names and numbers vary.
    Own(Sentence),
    /// Text that may contain output from a task, a node or another program.
    Quoted(String),
}

impl From<&Refusal> for Why {
    fn from(refusal: &Refusal) -> Self {
        let text = refusal.reason.clone();
        if refusal.may_quote() { Self::Quoted(text) } else { Self::Own(Sentence::unmarked(text)) }
    }
}

/// Builds the findings for one subject.
#[derive(Clone)]
pub(super) struct About {
    subject: Subject,
    pub(super) name: String,
    stack: Option<String>,
    now: Timestamp,
    /// The name of a service whose outage is the likely cause.
    suspect: Option<Sentence>,
    /// The cause of the outage of the service in `suspect`.
    cause: Option<Cause>,
}

/// Describes the object being backed up, for use in the texts of its conditions.
pub(super) struct Protected<'a> {
    pub(super) about: &'a About,
    /// A description of the object, such as "volume `data` on `node`".
    pub(super) what: &'a Sentence,
    /// The command that backs up the object.
    pub(super) command: &'a Sentence,
    /// Whether the node that would make the backup is down.
    pub(super) is_node_down: bool,
}

impl Inputs<'_> {
    pub(super) fn about(&self, subject: Subject, name: &str, stack: Option<&str>) -> About {
        let stack = stack.map(|stack| printable(stack, NAME_CHARS_MAX));
        About { subject, name: name.to_owned(), stack, now: self.now, suspect: None, cause: None }
    }

    /// Returns the first of these nodes that is down, as a cause. The node remains the cause after
    /// it is removed.
    pub(super) fn dead_node(&self, nodes: impl IntoIterator<Item = NodeId>) -> Option<Cause> {
        let is_down = |id: &NodeId| self.state.node(*id).is_none_or(|node| node.is_down());
        nodes.into_iter().find(is_down).map(Cause::NodeDown)
    }
}

impl About {
    /// Returns a builder whose findings give another service's outage as their likely cause, and
    /// point the user to that service.
    pub(super) fn suspecting(&self, service: &Service, cause: Option<Cause>) -> Self {
        let suspect = is_plain(&service.spec.name).then(|| service.to_sentence());
        Self { suspect, cause, ..self.clone() }
    }

    /// A warning that becomes a condition at once, without a grace period.
    pub(super) fn warning(
        &self,
        kind: ConditionKind,
        reason: &Sentence,
        command: &Sentence,
    ) -> Finding {
        let subject = (self.subject, self.name.as_str());
        let (reason, command) = match &self.suspect {
            Some(name) => (
                sentence!("while service `{name}` of its stack is down, {reason}", name, reason),
                sentence!("shoal svc explain {name}", name),
            ),
            None => (reason.clone(), command.clone()),
        };
        let mut condition =
            Condition::worded(kind, subject, Severity::Warning, self.now, &reason, &command);
        condition.stack.clone_from(&self.stack);
        condition.cause = self.cause;
        Finding { condition, grace: Duration::ZERO }
    }

    /// Creates a warning about the cluster, a node or a certificate. Only readers who can see every
    /// stack get it, so the names in it need not be marked for redaction.
    pub(super) fn plain_warning(
        &self,
        kind: ConditionKind,
        reason: &str,
        command: &str,
    ) -> Finding {
        self.warning(kind, &Sentence::unmarked(reason), &Sentence::unmarked(command))
    }

    /// Creates a warning with `why` either appended to its reason or attached as an excerpt.
    pub(super) fn explained(
        &self,
        kind: ConditionKind,
        reason: &Sentence,
        why: Option<Why>,
        command: &Sentence,
    ) -> Finding {
        match why {
            Some(Why::Own(words)) => {
                self.warning(kind, &sentence!("{reason}: {words}", reason, words), command)
            }
            Some(Why::Quoted(text)) => self.warning(kind, reason, command).quoting(&text),
            None => self.warning(kind, reason, command),
        }
    }

    /// Formats the subject as a command argument. Only for subjects whose names are unique within
    /// their kind.
    pub(super) fn argument(&self) -> Sentence {
        if is_plain(&self.name) {
            self.to_sentence()
        } else {
            Sentence::owned(self.subject, self.stack.as_deref())
        }
    }
}

impl ToSentence for About {
    fn to_sentence(&self) -> Sentence {
        Sentence::owned(&self.name, self.stack.as_deref())
    }
}

impl Finding {
    /// Attaches an excerpt, which may contain output from a task, a node or another program.
    pub(super) fn quoting(self, text: &str) -> Self {
        Self { condition: self.condition.quoting(text), ..self }
    }

    /// Records the cause, if one is known.
    pub(super) fn caused_by(mut self, cause: Option<Cause>) -> Self {
        self.condition.cause = cause.or(self.condition.cause);
        self
    }

    /// Records the objects that the finding concerns in addition to its subject.
    pub(super) fn involving(self, objects: impl IntoIterator<Item = Involved>) -> Self {
        Self { condition: self.condition.involving(objects), ..self }
    }

    pub(super) const fn after(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// Gives the finding this `severity` if `holds` is true.
    pub(super) const fn graded(mut self, severity: Severity, holds: bool) -> Self {
        if holds {
            self.condition.severity = severity;
        }
        self
    }
}

/// Joins the first few items with commas, and adds the number of remaining items.
pub fn listed(items: impl IntoIterator<Item = String>) -> String {
    shortlist(items.into_iter().map(Sentence::unmarked)).to_string()
}

/// Like [`listed`], for names, each of which it puts in backticks.
pub(super) fn listed_names(names: impl IntoIterator<Item = Sentence>) -> Sentence {
    shortlist(names.into_iter().map(|name| sentence!("`{name}`", name)))
}

fn shortlist(mut items: impl Iterator<Item = Sentence>) -> Sentence {
    const SHOWN_MAX: usize = 4;
    let shown = Sentence::join(items.by_ref().take(SHOWN_MAX), ", ");
    match items.count() {
        0 => shown,
        more => sentence!("{shown} and {more} more", shown, more),
    }
}

/// A volume as an argument of a command.
pub(super) fn volume_argument(state: &State, volume: &Volume) -> Sentence {
    Sentence::owned(arguments::volume(state, volume), volume.stack())
}
