//! The rules for repositories that differ from the backup catalog, and for a restored cluster.

use super::inputs::{About, DAY, Finding, Inputs, Protected};
use shoal_model::Cluster;
use shoal_model::monitoring::condition::{ConditionKind as Kind, Severity};
use shoal_model::monitoring::sentence::Sentence;
use shoal_model::sentence;
use shoal_model::volume::catalog::Sighting;
use shoal_model::volume::status::Backups;

/// Reports a restored cluster that has backups but has not been told whether it is a drill or
/// production.
pub(super) fn restored(inputs: &Inputs<'_>, about: &About, cluster: &Cluster) -> Option<Finding> {
    let at = cluster.spec.restored_at()?;
    let has_backups = cluster.backup_policy.is_some()
        || inputs.state.volumes().any(|volume| volume.policy.backup.is_some());
    let of_volumes = inputs.state.volumes().map(|volume| &volume.status.backups);
    let mut catalogs = of_volumes.chain([&cluster.backups]).filter_map(|it| it.catalog.as_ref());
    let is_original_alive =
        catalogs.any(|catalog| catalog.inventory.unknown.is_some_and(|found| found.newest_at > at));
    let advice = if is_original_alive {
        "the original cluster has created backups since then, so do not run `shoal swarm backup \
         --accept` here unless you have shut the original down permanently"
    } else {
        "if the original cluster is gone for good, mark this one as production with `shoal swarm \
         backup --accept`"
    };
    let reason = sentence!(
        "this cluster was restored at {time} and may be a disaster recovery drill, so it creates \
         backups but does not delete any; {advice}",
        time = Sentence::public(at.format("%F %R UTC")),
        advice
    );
    let command = Sentence::public("shoal volume ls --cluster");
    has_backups.then(|| about.warning(Kind::ClusterRestored, &reason, &command))
}

/// Reports differences between a repository and the backup catalog. `argument` is how suggested
/// commands refer to the volume, and is `None` for backups of the cluster's state.
pub(super) fn differences(
    inputs: &Inputs<'_>,
    subject: &Protected<'_>,
    backups: &Backups,
    argument: Option<&Sentence>,
) -> [Option<Finding>; 2] {
    let Some(catalog) = &backups.catalog else { return [None, None] };
    let inventory = &catalog.inventory;
    let look = match argument {
        Some(argument) => sentence!("shoal volume backups {argument}", argument),
        None => sentence!("{command} --check", command = subject.command),
    };
    let warning = |kind, reason: Sentence| subject.about.warning(kind, &reason, &look);
    // In a restored cluster, only report unknown backups that were made after the restore. The
    // restored state can't know the backups that were made between its own backup and the restore.
    let restored_at = inputs.state.cluster().and_then(|cluster| cluster.spec.restored_at());
    let unknown = inventory.unknown.filter(|found| Some(found.newest_at) > restored_at);
    let unknown = unknown.map(|found| {
        let reason = match restored_at {
            Some(_) => of_original(subject, found),
            None => unremembered(subject, found, argument),
        };
        warning(Kind::BackupsUnknown, reason)
    });
    let drill = inventory.of_drills.filter(|found| inputs.now.since(found.newest_at) < DAY);
    let drill = drill.map(|found| {
        warning(Kind::BackupsUnknown, drilled(subject, found)).graded(Severity::Notice, true)
    });
    let missing = inventory.loss().map(|lost| warning(Kind::BackupsMissing, gone(subject, lost)));
    let forgotten = inventory
        .forgotten
        .zip(argument)
        .map(|(found, argument)| warning(Kind::BackupsUnknown, reverted(subject, found, argument)));
    [unknown.or(forgotten).or(drill), missing]
}

fn unremembered(subject: &Protected<'_>, found: Sighting, argument: Option<&Sentence>) -> Sentence {
    let restore = match argument {
        Some(argument) => sentence!("shoal volume restore {argument}", argument),
        None => Sentence::public("shoal swarm restore --from URL"),
    };
    sentence!(
        "the repository of {what} has {found} that this cluster has no record of: a machine was \
         reverted to a snapshot, or a clone of it is running. Power off any clone, restore that \
         data with `{restore} --snapshot {newest}` if you need it, and then run `{command} \
         --accept`",
        what = subject.what,
        found = Sentence::public(found.to_string()),
        restore,
        newest = Sentence::public(found.newest.to_string()),
        command = subject.command
    )
}

fn of_original(subject: &Protected<'_>, found: Sighting) -> Sentence {
    sentence!(
        "the repository of {what} has {found} that this restored cluster has no record of, so the \
         original cluster kept running. This is expected in a disaster recovery drill; after a \
         real disaster, it means that the repository has newer data than this cluster",
        what = subject.what,
        found = Sentence::public(found.to_string())
    )
}

fn reverted(subject: &Protected<'_>, found: Sighting, argument: &Sentence) -> Sentence {
    sentence!(
        "{what} was reverted to a state from before {found}; restore that data with `shoal volume \
         restore {argument} --snapshot {newest}` if you need it, and then run `{command} \
         --accept`",
        what = subject.what,
        found = Sentence::public(found.to_string()),
        argument,
        newest = Sentence::public(found.newest.to_string()),
        command = subject.command
    )
}

fn drilled(subject: &Protected<'_>, found: Sighting) -> Sentence {
    sentence!(
        "the repository of {what} has {found} from another cluster that was restored from this \
         cluster's state, as in a disaster recovery drill",
        what = subject.what,
        found = Sentence::public(found.to_string())
    )
}

fn gone(subject: &Protected<'_>, lost: Sighting) -> Sentence {
    sentence!(
        "the repository of {what} is missing {lost} that this cluster created and did not remove; \
         recover the files and run `{command} --check`, or accept the loss with `{command} \
         --accept`",
        what = subject.what,
        lost = Sentence::public(lost.to_string()),
        command = subject.command
    )
}
