//! Human-readable sentences for events about cluster objects. `manager/src/events` generates these
//! events.

use super::facts::{Facts, Told, capitalized, short};
use shoal_model::NodeId;
use shoal_model::monitoring::event::SERVICE_NAME_LABEL;
use shoal_wire::v1::event::Tone::{self, Bad, Good, Neutral, Warning};

/// The length of an abbreviated commit id, as git shows it.
const COMMIT_DIGITS: usize = 7;
/// The length of an abbreviated snapshot id, as restic shows it.
const SNAPSHOT_DIGITS: usize = 8;

pub(super) fn stack(facts: &Facts<'_>) -> Option<Told> {
    let name = facts.name();
    let version = format!("version {} of stack {name}", facts.get("version").unwrap_or("?"));
    let cause = facts.get("cause").map(|service| format!(" because of service {service}"));
    let cause = cause.unwrap_or_default();
    Some(match (facts.action(), facts.get("restores")) {
        ("deploy", _) => (Neutral, format!("The deployment of {version} began{}.", release(facts))),
        ("rollback", Some(old)) => {
            (Warning, format!("A rollback of stack {name} to version {old} began."))
        }
        ("promote", _) => (Neutral, format!("The canary of {version} was promoted.")),
        ("rolling_back", _) => {
            (Warning, format!("The deployment of {version} is being rolled back{cause}."))
        }
        ("completed", Some(old)) => {
            (Good, format!("The rollback of stack {name} to version {old} completed."))
        }
        ("completed", None) => (Good, format!("The deployment of {version} completed.")),
        ("failed", _) => (Bad, format!("The deployment of {version} failed{cause}.")),
        ("remove", _) if facts.get("reason") == Some("expired") => {
            (Neutral, format!("Stack {name} was removed, because the preview expired."))
        }
        _ => return object(facts),
    })
}

/// Returns a suffix that describes the release, such as ` (commit 1a2b3c4: Fix the cart)`, or an
/// empty string.
fn release(facts: &Facts<'_>) -> String {
    let commit = facts.get("commit").map(|id| id.get(..COMMIT_DIGITS).unwrap_or(id));
    let dirty = if facts.get("dirty").is_some() { " with uncommitted changes" } else { "" };
    match (commit, facts.get("message")) {
        (Some(commit), Some(message)) => format!(" (commit {commit}{dirty}: {message})"),
        (Some(commit), None) => format!(" (commit {commit}{dirty})"),
        (None, Some(message)) => format!(" ({message})"),
        (None, None) => String::new(),
    }
}

pub(super) fn service(facts: &Facts<'_>) -> Option<Told> {
    if facts.action() != "update" {
        return object(facts);
    }
    let name = facts.name();
    let mut all = Vec::new();
    if let Some(run) = facts.get("run.new") {
        all.push((Neutral, format!("Run {run} of job {name} began.")));
    }
    if let (Some(old), Some(new)) = (facts.get("replicas.old"), facts.get("replicas.new")) {
        let unit = if new == "1" { "replica" } else { "replicas" };
        all.push((Neutral, format!("Service {name} was scaled from {old} to {new} {unit}.")));
    }
    if let Some(new) = facts.get("image.new").map(short) {
        let text = match facts.get("image.old").map(short).filter(|old| *old != new) {
            Some(old) => format!("The image of service {name} changed from {old} to {new}."),
            None if facts.get("updatestate.new") == Some("rollback_started") => {
                format!("Service {name} is reverting to the previous build of the image {new}.")
            }
            None => format!("Service {name} was updated to another build of the image {new}."),
        };
        all.push((Neutral, text));
    }
    if let Some(count) = facts.get("routes.new") {
        let unit = if count == "1" { "route" } else { "routes" };
        all.push((Neutral, format!("Service {name} now has {count} {unit}.")));
    }
    let canary = facts.get("canary.new");
    if let Some(percent) = canary {
        all.push((
            Neutral,
            format!("The canary of service {name} gets {percent} % of the requests."),
        ));
    }
    let (tone, step) = match facts.get("updatestate.new") {
        // To Docker's client, a canary is an update that has paused.
        _ if canary.is_some() => (Neutral, ""),
        Some("updating") if facts.get("updatestate.old") == Some("paused") => {
            (Neutral, "was resumed")
        }
        Some("updating") => (Neutral, "began"),
        Some("paused") => (Warning, "was paused"),
        Some("completed") => (Good, "completed"),
        Some("rollback_started") => (Warning, "is being rolled back"),
        Some("rollback_paused") => (Bad, "was being rolled back, but the rollback has paused"),
        Some("rollback_completed") => (Warning, "was rolled back"),
        _ => (Neutral, ""),
    };
    if !step.is_empty() {
        all.push((tone, format!("The update of service {name} {step}.")));
    }
    let (tone, mut text) = joined(all).or_else(|| object(facts))?;
    if let Some(reason) = facts.get("reason") {
        text += &format!(" The reason: {}.", facts.with_node_names(reason));
    }
    Some((tone, text))
}

pub(super) fn task(facts: &Facts<'_>) -> Option<Told> {
    let name = facts.name();
    let service = facts.get(SERVICE_NAME_LABEL).unwrap_or(name);
    // The name of a global service's task ends with the id of its node, so the sentence names the
    // service instead.
    let task = match name.rsplit_once('.') {
        Some((_, "run")) => format!("A one-off task of service {service}"),
        Some((_, end)) if end.parse::<u64>().is_err() && end.parse::<NodeId>().is_ok() => {
            format!("The task of service {service}")
        }
        _ => format!("Task {name}"),
    };
    let on_node = facts.on_node();
    let how = match facts.get("oom") {
        Some(_) => format!(", because it ran out of memory{}", facts.with_shortage()),
        None => facts.with_exit_code(),
    };
    let (tone, what) = match facts.action() {
        "run" => (Neutral, format!("was created{on_node}")),
        "assigned" => (Neutral, format!("was placed{on_node}")),
        "running" => (Neutral, format!("started{on_node}")),
        "crashed" | "failed" if facts.get("filledDisk").is_some() => {
            (Bad, format!("was stopped{on_node}, because it was filling the disk"))
        }
        "crashed" if facts.get("exitCode") == Some("0") => {
            (Warning, format!("exited on its own{on_node}{how}"))
        }
        "crashed" => (Bad, format!("crashed{on_node}{how}")),
        "exited" if facts.get("interrupted").is_some() => {
            (Warning, format!("was interrupted{on_node}"))
        }
        "exited" => (Neutral, format!("exited on its own{on_node}{how}")),
        "unready" => (Warning, format!("failed its checks{on_node}, and gets no requests")),
        "ready" => (Good, format!("is ready again{on_node}")),
        "stopping" => (Neutral, format!("was told to stop{on_node}")),
        "complete" => (Good, format!("finished successfully{on_node}")),
        "shutdown" => (Neutral, format!("stopped{on_node}")),
        "failed" => (Bad, format!("failed{on_node}{how}")),
        "rejected" => (Bad, format!("could not be started{on_node}")),
        "orphaned" => (Warning, format!("was abandoned{on_node}, because its node is gone")),
        _ => return None,
    };
    Some((tone, format!("{task} {what}.")))
}

/// The sentences for node update events. Each entry has an attribute, its new value, a tone and the
/// text.
const NODE_CHANGES: [(&str, &str, Tone, &str); 13] = [
    ("state.new", "ready", Good, "is connected and ready"),
    ("state.new", "down", Bad, "stopped responding, and was marked as down"),
    ("state.new", "disconnected", Warning, "lost its connection to the managers"),
    ("state.new", "unknown", Neutral, "has not reported to the new leader yet"),
    ("availability.new", "active", Neutral, "accepts tasks again"),
    ("availability.new", "pause", Neutral, "was paused, so it gets no new tasks"),
    ("availability.new", "drain", Neutral, "is being drained of its tasks"),
    ("role.new", "manager", Neutral, "became a manager"),
    ("role.new", "worker", Neutral, "became a worker"),
    ("leader.new", "true", Neutral, "became the leader"),
    ("leader.new", "false", Neutral, "is no longer the leader"),
    ("reachability.new", "reachable", Good, "responds to the other managers again"),
    ("reachability.new", "unreachable", Warning, "does not respond to the other managers"),
];

pub(super) fn node(facts: &Facts<'_>) -> Option<Told> {
    // A joining node has not reported its name yet, so the event has the node's id as its name.
    let name = facts.node.unwrap_or_else(|| facts.name());
    let told = |tone: Tone, what: &str| (tone, format!("Node {name} {what}."));
    match facts.action() {
        "create" => Some(told(Neutral, "joined the cluster")),
        "remove" => Some(told(Neutral, "was removed from the cluster")),
        "update" => {
            let changes = NODE_CHANGES.iter().filter(|row| facts.get(row.0) == Some(row.1));
            let all = changes.map(|&(_, _, tone, what)| told(tone, what)).collect();
            joined(all).or_else(|| Some(told(Neutral, "got new settings")))
        }
        _ => None,
    }
}

pub(super) fn volume(facts: &Facts<'_>) -> Option<Told> {
    let name = facts.name();
    let on_node = facts.on_node();
    let text = match facts.action() {
        "create" => format!("Volume {name} was added to the cluster{on_node}."),
        "remove" => format!("Volume {name} was removed from the cluster."),
        "update" => format!("Volume {name} {}{on_node}.", replacement(facts)),
        _ => return None,
    };
    Some((Neutral, text))
}

/// Describes how a volume got its new data, as a phrase to which the node's name can be appended.
fn replacement(facts: &Facts<'_>) -> String {
    let snapshot = facts.get("snapshot").map(|id| id.get(..SNAPSHOT_DIGITS).unwrap_or(id));
    let words = match (facts.get("operation"), snapshot) {
        (Some("restore"), Some(id)) => return format!("was restored from the backup {id}"),
        (Some("restore"), None) => "was restored from a backup",
        (Some("move"), _) => "was moved, and is now",
        (Some("failover"), _) => "failed over to its standby copy",
        (Some("reset"), _) => "was reset, and is now empty",
        (Some("adoption"), _) => "adopted other data",
        (Some("conversion"), _) => "was converted to support snapshots and standby copies",
        _ => "got other data",
    };
    words.to_owned()
}

/// The sentence for the creation, update or removal of any kind of object.
pub(super) fn object(facts: &Facts<'_>) -> Option<Told> {
    let what = match facts.action() {
        "create" => "created",
        "update" => "updated",
        "remove" => "removed",
        _ => return None,
    };
    let kind = capitalized(facts.event.kind.as_str());
    Some((Neutral, format!("{kind} {} was {what}.", facts.name())))
}

/// Joins several sentences, and uses the most severe of their tones.
fn joined(all: Vec<Told>) -> Option<Told> {
    all.into_iter().reduce(|(tone, text), (next, more)| (tone.max(next), format!("{text} {more}")))
}
