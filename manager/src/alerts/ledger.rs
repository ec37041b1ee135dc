//! Decides what a receiver is told, and records what it has taken. Pure.

use super::send::SendError;
use super::sightings::{Key, Sightings, key};
use crate::rules::IdSource;
use shoal_model::Timestamp;
use shoal_model::alert::{Alert, Ledger, Message, ReceiverSpec, Silence, Transition, Trouble};
use shoal_model::condition::{Condition, Severity};
use shoal_model::id::MessageId;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The most conditions that a receiver holds for lasting. More are sent when others have ended. With
/// [`QUEUED_ALERTS_MAX`] it keeps a ledger within one Raft entry.
pub(super) const TOLD_MAX: usize = 300;
/// So many of those places are kept for critical conditions.
pub(super) const TOLD_CRITICAL_RESERVE: usize = 100;
/// The bounds of a queue. When it is full, a change is sent only if it still holds once there is room.
const QUEUED_ALERTS_MAX: usize = 300;
pub(super) const QUEUED_MESSAGES_MAX: usize = 32;
/// A message that the receiver calls invalid holds up later ones only until it is this old.
const REJECTED_AGE_MAX: Duration = Duration::from_secs(600);

/// What is the same for all receivers in one pass.
pub(super) struct Scene<'a> {
    pub(super) conditions: BTreeMap<Key, &'a Condition>,
    pub(super) silences: Vec<&'a Silence>,
    pub(super) sightings: &'a Sightings,
    /// By the wall clock.
    pub(super) now: Timestamp,
}

/// Queues a message if one is due. Returns the time after which another may be, even if nothing changes.
pub(super) fn compose(
    ledger: &mut Ledger,
    spec: &ReceiverSpec,
    scene: &Scene<'_>,
    ids: &dyn IdSource,
) -> Option<Duration> {
    let queued: usize = ledger.queue.iter().map(|it| it.alerts.len()).sum();
    if queued >= QUEUED_ALERTS_MAX || ledger.queue.len() >= QUEUED_MESSAGES_MAX {
        return None;
    }
    let mut changes = changes(ledger, spec, scene);
    let first = changes.iter().map(|it| it.due_in).min()?;
    // A time in the future comes from another clock, and must not hold messages back.
    let last_at = ledger.queue.last().map(|it| it.at).or(ledger.delivered_at);
    let last_at = last_at.filter(|at| *at <= scene.now);
    let pause = last_at.map(|at| at.plus(spec.period).since(scene.now)).unwrap_or_default();
    if !first.max(pause).is_zero() {
        return Some(first.max(pause));
    }
    // Effects follow their cause by a few seconds, and belong in its message.
    changes.retain(|it| it.due_in <= spec.period / 2 && !it.is_silenced);
    changes.sort_by_key(|it| {
        let is_end = matches!(it.transition, Transition::Ended { .. });
        (is_end, Reverse(it.condition.severity), it.condition.kind, &it.condition.name)
    });
    let mut alerts: Vec<_> = (changes.iter().take(QUEUED_ALERTS_MAX - queued))
        .map(|it| Alert { condition: it.condition.clone(), transition: it.transition })
        .collect();
    // Whoever reads a chat has no right in the cluster. Without its quote, a condition holds no password.
    for alert in alerts.iter_mut().filter(|_| !spec.gets_quotes) {
        alert.condition = alert.condition.clone().without_quote();
    }
    alerts.retain_mut(|alert| tell(&mut ledger.told, alert));
    if !alerts.is_empty() {
        ledger.queue.push(Message { id: MessageId::from_bits(ids.bits()), at: scene.now, alerts });
    }
    Some(spec.period)
}

/// Records how a request has ended. `sent` is `None` for one that carried no message of the queue. Repeating this
/// changes nothing.
pub(super) fn settle(
    ledger: &mut Ledger,
    sent: Option<MessageId>,
    outcome: &Result<(), SendError>,
    now: Timestamp,
) {
    let first = ledger.queue.first().filter(|it| Some(it.id) == sent);
    let Err(err) = outcome else {
        if first.is_some() {
            ledger.queue.remove(0);
            ledger.delivered_at = Some(now);
        }
        ledger.trouble = None;
        return;
    };
    let is_old = first.is_some_and(|it| now.since(it.at) >= REJECTED_AGE_MAX);
    if err.is_about_content() && is_old && ledger.queue.len() > 1 {
        give_up_first(ledger);
    }
    let since = ledger.trouble.as_ref().map_or(now, |it| it.since);
    ledger.trouble = Some(Trouble { since, message: err.to_string() });
}

/// Drops the first message. The conditions that only it has told of count as untold, and are sent again if they last.
fn give_up_first(ledger: &mut Ledger) {
    let mut alerts = ledger.queue.remove(0).alerts;
    alerts.retain(|it| !matches!(it.transition, Transition::Ended { .. }));
    let mut untold: BTreeSet<Key> = alerts.iter().map(|it| key(&it.condition)).collect();
    for later in ledger.queue.iter().flat_map(|it| &it.alerts) {
        untold.remove(&key(&later.condition));
    }
    ledger.told.retain(|it| !untold.contains(&key(it)));
}

/// A difference between the conditions and what a receiver was told.
struct Change<'a> {
    condition: &'a Condition,
    transition: Transition,
    due_in: Duration,
    is_silenced: bool,
}

fn changes<'a>(ledger: &'a Ledger, spec: &ReceiverSpec, scene: &Scene<'a>) -> Vec<Change<'a>> {
    let mut told: BTreeMap<Key, &Condition> = ledger.told.iter().map(|it| (key(it), it)).collect();
    let mut changes = Vec::new();
    for (&key, &condition) in &scene.conditions {
        let (transition, severity) = match told.remove(&key).map(|it| it.severity) {
            None if has_room(&ledger.told, condition) => (Transition::Began, spec.severity),
            Some(from) if from < condition.severity => {
                (Transition::Worsened { from }, condition.severity)
            }
            _ => continue,
        };
        let Some(lasted) = scene.sightings.lasted(key, severity) else { continue };
        let covering = scene.silences.iter().filter(|it| it.spec.covers(condition));
        let silent_for = covering.map(|it| it.until.since(scene.now)).max().unwrap_or_default();
        let due_in = spec.period.saturating_sub(lasted).max(silent_for);
        changes.push(Change { condition, transition, due_in, is_silenced: !silent_for.is_zero() });
    }
    // No silence covers an end, or the receiver would hold the condition for lasting.
    for (key, condition) in told {
        let (gone_for, needed) = scene.sightings.absence(key, spec.period);
        let at = Timestamp(scene.now.0.saturating_sub(Timestamp::from_unix(gone_for).0));
        let transition = Transition::Ended { at: at.max(condition.since) };
        let due_in = needed.saturating_sub(gone_for);
        changes.push(Change { condition, transition, due_in, is_silenced: false });
    }
    changes
}

fn has_room(told: &[Condition], condition: &Condition) -> bool {
    let reserve = if condition.severity == Severity::Critical { 0 } else { TOLD_CRITICAL_RESERVE };
    told.len() + reserve < TOLD_MAX
}

/// Brings `told` in line with an alert. False if there is no room for it.
fn tell(told: &mut Vec<Condition>, alert: &mut Alert) -> bool {
    let condition = &mut alert.condition;
    if let Some(place) = told.iter().position(|it| key(it) == key(condition)) {
        // Receivers match the alerts of one condition by these.
        let Condition { name, stack, since, .. } = told.remove(place);
        (condition.name, condition.stack, condition.since) = (name, stack, since);
    }
    match alert.transition {
        Transition::Began if !has_room(told, condition) => return false,
        Transition::Began | Transition::Worsened { .. } => told.push(condition.clone()),
        Transition::Ended { .. } => {}
    }
    true
}
