//! The volumes of the cluster, as a table and in sentences.

use super::human;
use super::list::Column;
use crate::error::CliError;
use serde_json::{Value, json};
use shoal_model::Timestamp;
use shoal_model::volume::checks::REPAIR_ADVICE;
use shoal_wire::v1::volume::{
    FormerData, HolderState, OperationKind, OperationStep, RepositoryChecks, SetAsideData,
    StandbyCopy, Volume, VolumeOperation,
};
use shoal_wire::v1::word;

/// The message that explains why a retention policy has no effect on an append-only repository.
pub(crate) const APPEND_ONLY: &str = "the repository forbids deleting, so old backups stay in it";

pub(crate) const COLUMNS: &[Column] = &[
    ("VOLUME NAME", "Name"),
    ("NODE", "Node"),
    ("SIZE", "Size"),
    ("USED BY", "UsedBy"),
    ("BACKUP", "Backup"),
    ("COPIES", "Copies"),
    ("STATUS", "Status"),
];

pub(crate) const SET_ASIDE_COLUMNS: &[Column] = &[
    ("RETAINED", "Name"),
    ("NODE", "Node"),
    ("DATA OF", "Volume"),
    ("EPOCH", "Epoch"),
    ("STATUS", "Status"),
];

pub(crate) fn set_aside_row(data: &SetAsideData) -> Value {
    let status = match (&data.replaced_at, &data.volume) {
        _ if data.is_newer => "not older than the volume".to_owned(),
        (Some(at), _) => format!("replaced at {}", local(at)),
        (None, Some(_)) => "replaced".to_owned(),
        (None, None) => "not from a volume of this cluster".to_owned(),
    };
    json!({
        "Name": data.name,
        "Node": data.node,
        "Volume": data.volume.as_deref().unwrap_or("-"),
        "Epoch": data.epoch.map_or_else(|| "-".to_owned(), |epoch| epoch.to_string()),
        "Status": status,
    })
}

pub(crate) fn row(volume: &Volume, now: Timestamp) -> Value {
    let or = |parts: Vec<String>, none: &str| {
        if parts.is_empty() { none.to_owned() } else { parts.join(", ") }
    };
    json!({
        "ID": volume.id,
        "Name": volume.name,
        "Node": volume.node,
        "Driver": volume.driver,
        "Size": volume.size_bytes.map_or_else(|| "-".to_owned(), size),
        "UsedBy": or(volume.used_by.clone(), "unused"),
        "Backup": or(backup(volume, now), if volume.policy.backup.is_some() { "none yet" } else { "-" }),
        "Copies": or(copies(volume), "-"),
        "Status": or(status(volume), "ok"),
    })
}

fn backup(volume: &Volume, now: Timestamp) -> Vec<String> {
    let last = volume.last_backup.as_ref().and_then(|backup| human::parse(&backup.at));
    let last = last.map(|at| format!("{} ago", age(now.since(at).as_secs())));
    let failed = volume.failed_backup.as_ref().map(|_| "last try failed");
    let news = volume.running_backup.as_ref().map(|_| "running").or(failed);
    let damage = volume.checks.last.as_ref().and_then(|check| check.damage.as_ref());
    let words = news.into_iter().chain(damage.map(|_| "repository damaged"));
    let words = words.chain(volume.checks.missing.as_ref().map(|_| "backups missing"));
    let words = words.chain(volume.checks.unknown.as_ref().map(|_| "unknown backups"));
    last.into_iter().chain(words.map(str::to_owned)).chain(restore_test(volume, now)).collect()
}

/// Returns the age of the last successful restore test, and whether a later test failed or is
/// running.
fn restore_test(volume: &Volume, now: Timestamp) -> Vec<String> {
    if volume.policy.backup.as_ref().is_none_or(|policy| policy.verify.is_none()) {
        return Vec::new();
    }
    let proved_at = volume.last_rehearsal.as_ref().and_then(|proof| human::parse(&proof.at));
    let proof = proved_at.map(|at| format!("verified {} ago", age(now.since(at).as_secs())));
    let failed = volume.failed_rehearsal.as_ref().map(|_| "restore test failed");
    let news = failed.or(volume.running_rehearsal.as_ref().map(|_| "restore test running"));
    let news = news.or(proof.is_none().then_some("not verified yet"));
    proof.into_iter().chain(news.map(str::to_owned)).collect()
}

/// Returns the result of the last check of the repository of `what`: a line of output, or an error.
pub(crate) fn outcome(checks: &RepositoryChecks, what: &str) -> Result<String, CliError> {
    if let Some(failed) = &checks.failed {
        return Err(CliError::Refused(format!(
            "the check of the repository of {what} failed: {}",
            failed.reason
        )));
    }
    let given_up = || {
        CliError::Refused(format!(
            "the check was cancelled, because the settings of {what} have changed"
        ))
    };
    let check = checks.last.as_ref().ok_or_else(given_up)?;
    match (&check.damage, &checks.missing, &checks.unknown) {
        (Some(damage), ..) => Err(CliError::Refused(format!(
            "the repository of {what} is damaged; {REPAIR_ADVICE}: {damage}"
        ))),
        (None, Some(missing), _) => Err(CliError::Refused(format!(
            "the repository of {what} lacks {missing} that this cluster has created and not \
             removed: restore the files, or accept their loss with `--accept`"
        ))),
        (None, None, Some(unknown)) => Err(CliError::Refused(format!(
            "the repository of {what} is not damaged, but has {unknown} that this cluster's \
             backup catalog does not list: see `shoal status`"
        ))),
        (None, None, None) => Ok(format!(
            "The repository of {what} is intact: nothing is missing. Each check also reads back a \
             part of the data, and this one read part {} of {}.\n",
            check.part, check.parts
        )),
    }
}

fn copies(volume: &Volume) -> Vec<String> {
    let one = |copy: &StandbyCopy| match copy.age_ms {
        Some(ms) => format!("{} {} old", copy.node, age(ms / 1_000)),
        None => format!("{} not whole yet", copy.node),
    };
    let missing = Some(missing_copies(volume)).filter(|count| *count > 0);
    volume.copies.iter().map(one).chain(missing.map(|count| format!("{count} missing"))).collect()
}

/// The number of standby copies that have no node.
pub(crate) fn missing_copies(volume: &Volume) -> usize {
    let wanted = volume.policy.copies.as_ref().map_or(0, |copies| usize::from(copies.count));
    wanted.saturating_sub(volume.copies.len())
}

fn status(volume: &Volume) -> Vec<String> {
    let node = volume.node_state.filter(|state| *state != HolderState::Ready);
    let operation = volume.operation.as_ref().map(|operation| {
        format!("{} to {}: {}", word(&operation.kind), operation.node, word(&operation.step))
    });
    let fails_over =
        volume.policy.copies.as_ref().is_some_and(|copies| copies.failover_within_ms > 0);
    let armed = if volume.failover_armed { "failover armed" } else { "failover not armed" };
    let parts = [
        node.map(|state| format!("node {}", word(&state))),
        operation,
        failed_to_make(volume).map(|_| "no data".to_owned()),
        volume.shared.then(|| "shared".to_owned()),
        volume.in_doubt.then(|| "conflicting data".to_owned()),
        volume.problem.as_ref().filter(|_| !volume.in_doubt).map(|_| "problem".to_owned()),
        volume.policy.apart.then(|| "apart".to_owned()),
        volume.shortages.first().map(|_| "low on space".to_owned()),
        fails_over.then(|| armed.to_owned()),
        volume.former.iter().any(|former| former.kept).then(|| "data retained".to_owned()),
    ];
    parts.into_iter().flatten().collect()
}

/// Returns the error of the last operation, if the volume still has no data and no operation is
/// running.
fn failed_to_make(volume: &Volume) -> Option<&str> {
    let is_empty = volume.awaits_data && volume.operation.is_none();
    volume.last_operation.as_ref()?.error.as_deref().filter(|_| is_empty)
}

/// Returns the warnings and notes about a volume that don't fit into its table row.
pub(crate) fn notes(volume: &Volume) -> Vec<String> {
    let failed = volume
        .failed_backup
        .iter()
        .map(|backup| format!("its last backup failed: {}", backup.reason));
    let warned = volume.last_backup.iter().filter_map(|backup| backup.warning.clone());
    let empty = failed_to_make(volume).map(|why| format!("it has no data: {why}"));
    let restore_test = volume.failed_rehearsal.iter();
    let unproved =
        restore_test.map(|failure| format!("its last restore test failed: {}", failure.reason));
    let troubles = failed.chain(warned).chain(unproved).chain(empty);
    let troubles = troubles.chain(problems(volume)).chain(not_armed(volume));
    let troubles = troubles.map(|text| format!("WARNING: volume `{}`: {text}", volume.name));
    let kept = volume.former.iter().filter(|former| former.kept && former.name.is_none());
    troubles.chain(kept.map(|former| set_aside(volume, former))).collect()
}

/// Returns the reasons why a volume does not meet its policy.
pub(crate) fn problems(volume: &Volume) -> impl Iterator<Item = String> {
    let one = |copy: &StandbyCopy| {
        Some(format!(
            "the standby copy on {} is not being updated: {}",
            copy.node,
            copy.problem.as_ref()?
        ))
    };
    let own = volume.problem.iter().chain(&volume.shortages).cloned();
    own.chain(volume.copies.iter().filter_map(one))
}

/// Returns why automatic failover would not happen for a volume that has it enabled.
pub(crate) fn not_armed(volume: &Volume) -> Option<String> {
    volume.failover_obstacle.as_ref().map(|why| format!("failover is not armed: {why}"))
}

/// Returns a message that says where the volume's data from an earlier epoch is kept.
pub(crate) fn set_aside(volume: &Volume, former: &FormerData) -> String {
    let name = &volume.name;
    let node = &former.node;
    match &former.name {
        Some(aside) => format!(
            "The earlier data of `{name}` is kept on {node} as the local volume `{aside}`, until \
             you remove it there with `shoal volume rm`. To go back to it, run `shoal volume adopt {name} --from \
             {aside} --node {node}`."
        ),
        None => format!(
            "The earlier data of `{name}` stays on {node}. When that node is reachable again, it \
             keeps the data as the local volume `{name}.aside-{}`.",
            former.epoch
        ),
    }
}

/// Returns the message for a volume that the cluster has just stopped managing. It says where data
/// remains.
pub(crate) fn forgotten(volume: &Volume) -> String {
    let Volume { name, node, .. } = volume;
    let done =
        format!("The cluster no longer manages `{name}`, and no longer backs it up or copies it.");
    if !volume.materialized || volume.node_state == Some(HolderState::Removed) {
        return done;
    }
    format!(
        "{done} This has not deleted its data on {node}: to do that, run `shoal volume rm {name}` on that node."
    )
}

/// Describes the current step of a volume operation.
pub(crate) fn step(volume: &Volume, operation: &VolumeOperation) -> String {
    let node = &operation.node;
    let text = match (operation.step, operation.kind) {
        (OperationStep::Staging, OperationKind::Move) => format!("copying the data to {node}"),
        (OperationStep::Staging, OperationKind::Conversion) => {
            "copying the data into btrfs".to_owned()
        }
        (OperationStep::Staging, OperationKind::Failover) => {
            format!("preparing the copy on {node}")
        }
        (OperationStep::Staging, OperationKind::Restore) => {
            format!("fetching the backup to {node}")
        }
        (OperationStep::Staging, OperationKind::Reset) => {
            format!("creating an empty volume on {node}")
        }
        (OperationStep::Staging, OperationKind::Adoption) => {
            format!("preparing the data on {node}")
        }
        (OperationStep::Stopping, _) => "waiting for its tasks to stop".to_owned(),
        (OperationStep::Finishing, _) => "sending the last changes, and verifying".to_owned(),
        (OperationStep::Activating, _) => format!("putting the data in place on {node}"),
    };
    if let Some(problem) = &volume.problem {
        return format!("{text}; {problem}");
    }
    let needs_holder = matches!(operation.kind, OperationKind::Move | OperationKind::Conversion)
        || operation.step == OperationStep::Activating;
    let is_held_up = needs_holder && volume.node_state != Some(HolderState::Ready);
    if is_held_up { format!("{text}, but {} does not respond", volume.node) } else { text }
}

/// The id of a snapshot, as short as restic shows it.
pub(crate) fn snapshot_id(id: &str) -> String {
    id.chars().take(8).collect()
}

pub(crate) fn size(bytes: u64) -> String {
    human::size(bytes.try_into().unwrap_or(i64::MAX))
}

/// Formats a short duration, such as `40ms` or `1.2s`.
pub(crate) fn span(ms: u64) -> String {
    if ms < 1_000 { format!("{ms}ms") } else { format!("{}.{}s", ms / 1_000, ms % 1_000 / 100) }
}

/// Formats an age, rounded down, such as `45s`, `12m`, `30h` or `5d`.
pub(crate) fn age(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7_200 => format!("{}m", seconds / 60),
        7_200..172_800 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

/// Formats an API timestamp in the user's time zone.
pub(crate) fn local(time: &str) -> String {
    human::parse(time).map_or_else(|| time.to_owned(), |at| crate::local_time::rfc3339(at, false))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::list;
    use shoal_wire::docker::volume_policy::{CopyPolicy, VolumePolicy};
    use shoal_wire::v1::volume::{FailedBackup, FinishedBackup};

    #[test]
    fn the_table_shows_what_protects_a_volume_and_what_is_wrong() {
        let node = "a".to_owned();
        let node_state = Some(HolderState::Ready);
        let idle = Volume { name: "idle".into(), node, node_state, ..Volume::default() };
        let copies = CopyPolicy { count: 2, failover_within_ms: 1, ..CopyPolicy::default() };
        let at = Timestamp::from_seconds(0).rfc3339();
        let db = Volume {
            name: "db".into(),
            node_state: Some(HolderState::Down),
            size_bytes: Some(1_200_000),
            used_by: vec!["db.1".into()],
            policy: VolumePolicy { copies: Some(copies), ..VolumePolicy::default() },
            copies: vec![StandbyCopy {
                node: "b".into(),
                age_ms: Some(4_900),
                ..Default::default()
            }],
            last_backup: Some(FinishedBackup { at, ..Default::default() }),
            failed_backup: Some(FailedBackup { reason: "no space".into(), ..Default::default() }),
            former: vec![FormerData {
                node: "c".into(),
                epoch: 1,
                kept: true,
                ..Default::default()
            }],
            ..idle.clone()
        };
        let rows = [&idle, &db].map(|it| row(it, Timestamp::from_seconds(600)));
        let expected = "\
VOLUME NAME   NODE      SIZE      USED BY   BACKUP                     COPIES                STATUS
idle          a         -         unused    -                          -                     ok
db            a         1.2MB     db.1      10m ago, last try failed   b 4s old, 1 missing   node down, failover not armed, data retained
";
        assert_eq!(list::table(&list::rows(rows.into_iter()), COLUMNS), expected);
        assert!(notes(&idle).is_empty());
        assert!(notes(&db)[0].ends_with("no space") && notes(&db)[1].contains("`db.aside-1`"));
    }
}
