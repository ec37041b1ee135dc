//! Decides what is sent to a receiver, and records what the receiver has accepted. Pure.

use super::send::SendError;
use super::sightings::{Key, Sightings, key};
use shoal_model::Timestamp;
use shoal_model::monitoring::alert::{
    Alert, Message, Outbox, ReceiverSpec, Silence, Transition, Trouble,
};
use shoal_model::monitoring::condition::{Condition, Severity};
use shoal_model::primitives::id::MessageId;
use shoal_rules::IdSource;
use shoal_rules::conditions::ended;
use shoal_store::State;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The maximum number of conditions that a receiver is told to be active at once. More are sent
/// when others have ended. With [`QUEUED_ALERTS_MAX`] it keeps an outbox within one Raft entry.
pub(super) const ANNOUNCED_MAX: usize = 300;
/// How many of the `ANNOUNCED_MAX` places for active conditions are reserved for critical ones.
pub(super) const ANNOUNCED_CRITICAL_RESERVE: usize = 100;
/// The maximum number of alerts in a receiver's queue. When the queue is full, a change is sent
/// only if it still applies once there is space.
const QUEUED_ALERTS_MAX: usize = 300;
pub(super) const QUEUED_MESSAGES_MAX: usize = 32;
/// A message that the receiver rejects as invalid blocks later messages only until it is this old.
const REJECTED_AGE_MAX: Duration = Duration::from_secs(600);

/// The inputs that are the same for all receivers in one pass.
pub(super) struct Inputs<'a> {
    /// The cluster's state. An alert for an ended condition uses it to describe the recovery.
    pub(super) state: &'a State,
    pub(super) conditions: BTreeMap<Key, &'a Condition>,
    pub(super) silences: Vec<&'a Silence>,
    pub(super) sightings: &'a Sightings,
    /// The current wall clock time.
    pub(super) now: Timestamp,
}

/// Queues a message if one is due. Returns the time after which another may be due, even if nothing
/// changes.
pub(super) fn compose(
    outbox: &mut Outbox,
    spec: &ReceiverSpec,
    inputs: &Inputs<'_>,
    ids: &dyn IdSource,
) -> Option<Duration> {
    let queued: usize = outbox.queue.iter().map(|it| it.alerts.len()).sum();
    if queued >= QUEUED_ALERTS_MAX || outbox.queue.len() >= QUEUED_MESSAGES_MAX {
        return None;
    }
    let mut changes = changes(outbox, spec, inputs);
    let first = changes.iter().map(|change| change.due_in).min()?;
    // A time in the future comes from another clock, and must not hold messages back.
    let last_at = outbox.queue.last().map(|it| it.at).or(outbox.delivered_at);
    let last_at = last_at.filter(|at| *at <= inputs.now);
    let pause = last_at.map(|at| at.plus(spec.period).since(inputs.now)).unwrap_or_default();
    if !first.max(pause).is_zero() {
        return Some(first.max(pause));
    }
    // Include changes that are due soon, so that effects, which follow their cause by a few
    // seconds, are sent in the same message.
    changes.retain(|change| change.due_in <= spec.period / 2 && !change.is_silenced);
    changes.sort_by_key(|change| {
        let is_end = matches!(change.transition, Transition::Ended { .. });
        (is_end, Reverse(change.condition.severity), change.condition.kind, &change.condition.name)
    });
    let mut alerts: Vec<_> = (changes.iter().take(QUEUED_ALERTS_MAX - queued))
        .map(|change| change.alert(inputs.state))
        .collect();
    // Chat readers have no permissions in the cluster, so remove the log excerpts. Without them, a
    // condition contains no password.
    for alert in alerts.iter_mut().filter(|_| !spec.gets_quotes) {
        alert.condition = alert.condition.clone().without_quote();
    }
    alerts.retain_mut(|alert| announce(&mut outbox.announced, alert));
    if !alerts.is_empty() {
        outbox.queue.push(Message { id: MessageId::from_bits(ids.bits()), at: inputs.now, alerts });
    }
    Some(spec.period)
}

/// Records the outcome of a request. `sent` is `None` if the request carried no queued message.
/// Idempotent.
pub(super) fn settle(
    outbox: &mut Outbox,
    sent: Option<MessageId>,
    outcome: &Result<(), SendError>,
    now: Timestamp,
) {
    let first = outbox.queue.first().filter(|it| Some(it.id) == sent);
    let Err(err) = outcome else {
        if first.is_some() {
            outbox.queue.remove(0);
            outbox.delivered_at = Some(now);
        }
        outbox.trouble = None;
        return;
    };
    let is_old = first.is_some_and(|first| now.since(first.at) >= REJECTED_AGE_MAX);
    if err.is_about_content() && is_old && outbox.queue.len() > 1 {
        give_up_first(outbox);
    }
    let since = outbox.trouble.as_ref().map_or(now, |trouble| trouble.since);
    outbox.trouble = Some(Trouble { since, message: err.to_string() });
}

/// Drops the first message. The conditions that only this message announced are sent again if they
/// are still active.
fn give_up_first(outbox: &mut Outbox) {
    let mut alerts = outbox.queue.remove(0).alerts;
    alerts.retain(|alert| !matches!(alert.transition, Transition::Ended { .. }));
    let mut unsent: BTreeSet<Key> = alerts.iter().map(|alert| key(&alert.condition)).collect();
    for later in outbox.queue.iter().flat_map(|it| &it.alerts) {
        unsent.remove(&key(&later.condition));
    }
    outbox.announced.retain(|it| !unsent.contains(&key(it)));
}

/// A difference between the conditions and what was announced to a receiver.
struct Change<'a> {
    condition: &'a Condition,
    transition: Transition,
    due_in: Duration,
    is_silenced: bool,
}

impl Change<'_> {
    fn alert(&self, state: &State) -> Alert {
        let condition = match self.transition {
            // Drop the details: a receiver gets the full texts anyway, and the outbox has to fit
            // into one Raft entry.
            Transition::Began | Transition::Worsened { .. } => {
                self.condition.clone().without_details()
            }
            Transition::Ended { .. } => ended(state, self.condition),
        };
        Alert { condition, transition: self.transition }
    }
}

fn changes<'a>(outbox: &'a Outbox, spec: &ReceiverSpec, inputs: &Inputs<'a>) -> Vec<Change<'a>> {
    let mut announced: BTreeMap<Key, &Condition> =
        outbox.announced.iter().map(|it| (key(it), it)).collect();
    let mut changes = Vec::new();
    for (&key, &condition) in &inputs.conditions {
        let (transition, severity) = match announced.remove(&key).map(|it| it.severity) {
            None if has_space(&outbox.announced, condition) => (Transition::Began, spec.severity),
            Some(from) if from < condition.severity => {
                (Transition::Worsened { from }, condition.severity)
            }
            _ => continue,
        };
        let Some(lasted) = inputs.sightings.lasted(key, severity) else { continue };
        let covering = inputs.silences.iter().filter(|silence| silence.spec.covers(condition));
        let silent_for =
            covering.map(|silence| silence.until.since(inputs.now)).max().unwrap_or_default();
        let due_in = spec.period.saturating_sub(lasted).max(silent_for);
        changes.push(Change { condition, transition, due_in, is_silenced: !silent_for.is_zero() });
    }
    // A silence never suppresses the end of a condition, or the receiver would believe that it is
    // still active.
    for (key, condition) in announced {
        let (gone_for, needed) = inputs.sightings.absence(key, spec.period);
        let at = Timestamp(inputs.now.0.saturating_sub(Timestamp::from_unix(gone_for).0));
        let transition = Transition::Ended { at: at.max(condition.since) };
        let due_in = needed.saturating_sub(gone_for);
        changes.push(Change { condition, transition, due_in, is_silenced: false });
    }
    changes
}

fn has_space(announced: &[Condition], condition: &Condition) -> bool {
    let reserve =
        if condition.severity == Severity::Critical { 0 } else { ANNOUNCED_CRITICAL_RESERVE };
    announced.len() + reserve < ANNOUNCED_MAX
}

/// Records an alert in `announced`. Returns false if there is no space for it.
fn announce(announced: &mut Vec<Condition>, alert: &mut Alert) -> bool {
    let condition = &mut alert.condition;
    if let Some(place) = announced.iter().position(|other| key(other) == key(condition)) {
        // Receivers match the alerts of one condition by these fields, so they must not change.
        let Condition { name, stack, since, .. } = announced.remove(place);
        (condition.name, condition.stack, condition.since) = (name, stack, since);
    }
    match alert.transition {
        Transition::Began if !has_space(announced, condition) => return false,
        Transition::Began | Transition::Worsened { .. } => announced.push(condition.clone()),
        Transition::Ended { .. } => {}
    }
    true
}
