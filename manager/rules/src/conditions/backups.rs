//! The rules for backups, their repositories and the restore tests of the cluster's state.

use super::catalogs;
use super::inputs::{
    About, DAY, Finding, GRACE, HOUR, Inputs, Protected, listed_names, volume_argument,
};
use crate::data::database::is_database;
use crate::data::volumes::changes::has_orphaned_command;
use crate::data::volumes::terms;
use crate::validate::preview;
use shoal_model::monitoring::condition::{ConditionKind as Kind, Severity};
use shoal_model::monitoring::sentence::{Sentence, ToSentence as _};
use shoal_model::primitives::schedule::Schedule;
use shoal_model::sentence;
use shoal_model::volume::checks::{Checks, REPAIR_ADVICE};
use shoal_model::volume::policy::ClusterBackupPolicy;
use shoal_model::volume::status::Backups;
use shoal_model::volume::{BackupPolicy, Layout, Protection};
use shoal_model::{Cluster, Timestamp, Volume};
use std::time::Duration;

/// How long after its scheduled time a backup may start.
const BACKUP_DELAY_MAX: Duration = Duration::from_secs(600);

/// Grace period for the first backup. A new database may be too busy starting up to run the
/// pre-backup command.
const FIRST_BACKUP_GRACE: Duration = Duration::from_secs(300);

/// How long an unscheduled backup counts as recent. This lets a weekly script be one day late.
const UNSCHEDULED_AGE_MAX: Duration = DAY.saturating_mul(8);

/// A schedule with longer gaps than this counts as no schedule. A monthly schedule is within the
/// limit.
const SCHEDULED_PAUSE_MAX: Duration = DAY.saturating_mul(32);

pub(super) fn of_cluster(
    inputs: &Inputs<'_>,
    about: &About,
    cluster: &Cluster,
) -> Vec<Option<Finding>> {
    let restored = catalogs::restored(inputs, about, cluster);
    let Some(policy) = &cluster.backup_policy else { return vec![restored] };
    let what = &Sentence::public("the cluster's state");
    let command = &Sentence::public("shoal swarm backup");
    let state = Protected { about, what, command, is_node_down: false };
    let checks = &cluster.backups.checks;
    let [unknown, missing] = catalogs::differences(inputs, &state, &cluster.backups, None);
    vec![
        restored,
        unknown,
        missing,
        state.late(&cluster.backups, policy.schedule.as_ref(), inputs.now),
        state.damaged(checks),
        state.unchecked(checks, policy.check_every, inputs.now),
        state.unrehearsed(cluster, policy, inputs.now),
    ]
}

/// Returns the findings about a volume's backups. `argument` is how suggested commands refer to the
/// volume.
pub(super) fn of_volume(
    inputs: &Inputs<'_>,
    subject: &Protected<'_>,
    volume: &Volume,
    argument: &Sentence,
) -> Vec<Option<Finding>> {
    let Some(policy) = &volume.policy.backup else { return Vec::new() };
    let backups = &volume.status.backups;
    let is_starting = policy.before.is_some()
        && backups.last_success.is_none()
        && backups.first_tried_at.is_some_and(|at| inputs.now.since(at) < FIRST_BACKUP_GRACE);
    let late = subject.late(backups, policy.schedule.as_ref(), inputs.now).map(|late| {
        if has_orphaned_command(inputs.state, volume) {
            subject.orphaned(argument)
        } else {
            late.caused_by(inputs.dead_node([volume.node_id]))
        }
    });
    let [unknown, missing] = catalogs::differences(inputs, subject, backups, Some(argument));
    vec![
        subject.begun_empty(backups, argument).or(unknown),
        missing,
        late.map(|finding| finding.graded(Severity::Notice, is_starting)),
        subject.damaged(&backups.checks).or_else(|| subject.begun_anew(backups, argument)),
        subject.unchecked(&backups.checks, policy.check_every, inputs.now),
        subject.too_small(backups, policy, argument, || is_of_database(inputs, volume)),
        subject.split(inputs, volume, policy),
        subject.long_pause(volume, policy, argument),
    ]
}

fn is_of_database(inputs: &Inputs<'_>, volume: &Volume) -> bool {
    inputs.state.volume_claimants(volume).iter().any(|(service, _)| is_database(&service.spec))
}

/// Returns the notice for a volume that a service writes to but that has no backups. If several
/// volumes share a name, only the first gets the notice, since a global service has one on every
/// node.
pub(super) fn not_backed_up(
    inputs: &Inputs<'_>,
    about: &About,
    volume: &Volume,
) -> Option<Finding> {
    let state = inputs.state;
    let writer = |volume: &Volume| {
        let is_in_memory = volume.options.get("type").is_some_and(|kind| kind == "tmpfs");
        let is_bare = !gets_backups(volume, inputs.now) && volume.materialized;
        let is_meant = volume.declared.off.contains(&Protection::Backups)
            || preview::maker(state, volume).is_some();
        if !is_bare || !volume.has_local_data() || is_in_memory || is_meant {
            return None;
        }
        let mut claimants = state.volume_claimants(volume).into_iter();
        let (service, _) = claimants.find(|(_, task)| task.spec.writes(&volume.name))?;
        Some(service.to_sentence())
    };
    let service = writer(volume)?;
    let mut namesakes =
        state.nodes().filter_map(|node| state.volume_by_name(node.id, &volume.name));
    namesakes.find(|other| writer(other).is_some()).filter(|first| first.id == volume.id)?;
    let (lack, flag) = if volume.policy.backup.is_some() {
        (
            "the volume has neither a recent backup nor at least a monthly backup schedule",
            "--schedule @daily",
        )
    } else {
        ("the volume is not backed up", "--to URL")
    };
    let reason = sentence!(
        "service `{service}` writes to volume `{volume}` on {place}, and {lack}; if it is only a \
         cache, set `x-backup: off` on the volume",
        lack,
        service,
        volume,
        place = Sentence::public(state.place(volume.node_id))
    );
    let command = sentence!(
        "shoal volume backup {argument} {flag}",
        flag,
        argument = volume_argument(state, volume)
    );
    let finding = about.warning(Kind::NotBackedUp, &reason, &command);
    Some(finding.graded(Severity::Notice, !replaces_backed_up(inputs, volume)).after(GRACE))
}

/// Whether a service that uses this volume has stopped using an older volume with backups, so that
/// the service is in effect no longer backed up.
fn replaces_backed_up(inputs: &Inputs<'_>, volume: &Volume) -> bool {
    let is_user = |name: &String| volume.used_by.iter().any(|slot| slot.service == *name);
    inputs.state.volumes().any(|other| {
        other.policy.backup.is_some()
            && other.meta.created_at < volume.meta.created_at
            && other.used_by.iter().any(|slot| is_user(&slot.service))
            && inputs.state.volume_claimants(other).is_empty()
    })
}

/// Whether the volume has a recent backup, or a schedule that is at least monthly.
fn gets_backups(volume: &Volume, now: Timestamp) -> bool {
    let Some(policy) = &volume.policy.backup else { return false };
    let last = volume.status.backups.last_success.as_ref();
    let unsaved_since = last.map_or(volume.meta.created_at, |backup| backup.at);
    now.since(unsaved_since) < UNSCHEDULED_AGE_MAX
        || terms::pause(policy.schedule.as_ref(), now) < SCHEDULED_PAUSE_MAX
}

/// Reports that a volume gets weaker backups than the admins may expect.
pub(super) fn reduced(inputs: &Inputs<'_>, about: &About, volume: &Volume) -> Option<Finding> {
    let at = volume.status.reduced_from.as_ref()?.ended_at?;
    let argument = &volume_argument(inputs.state, volume);
    let ways = terms::reductions(volume, inputs.now);
    let how =
        Sentence::public(if ways.is_empty() { "weakened".into() } else { ways.join(" and ") });
    let is_new = volume.status.earlier_terms.is_empty();
    let model = if is_new { "for the stack's other volumes" } else { "they were" };
    let reason = sentence!(
        "the backups of volume `{volume}` were {how} at {time}, by settings that came at least \
         partly from a deployer; configure them as {model}, or accept the change as an admin with \
         `shoal volume backup {argument} --accept`",
        volume,
        how,
        model,
        time = Sentence::public(at.format("%F %R UTC")),
        argument
    );
    let command = sentence!("shoal volume inspect --cluster {argument}", argument);
    Some(about.warning(Kind::BackupsReduced, &reason, &command))
}

impl Protected<'_> {
    fn late(
        &self,
        backups: &Backups,
        schedule: Option<&Schedule>,
        now: Timestamp,
    ) -> Option<Finding> {
        let what = self.what;
        let warning =
            |reason: Sentence| self.about.warning(Kind::BackupLate, &reason, self.command);
        let due = schedule.and_then(|schedule| schedule.next_after(backups.handled_until));
        // Without a schedule, no later backup would ever resolve the condition, so a failure is
        // then reported only for a day.
        let failure = backups.last_failure.as_ref();
        let failure = failure.filter(|failure| due.is_some() || now.since(failure.at) < DAY);
        if let Some(failure) = failure.and(backups.fault()) {
            let failed = warning(sentence!("the last backup of {what} has failed", what));
            return Some(failed.quoting(&failure.reason));
        }
        if let Some(due) = due.filter(|due| now.since(*due) > BACKUP_DELAY_MAX) {
            let due = due.format("%F %R UTC");
            let why = match (self.is_node_down, backups.wanted) {
                (true, _) => ", because its node is down",
                (false, Some(_)) => ", because the previous one is still running",
                (false, None) => "",
            };
            return Some(warning(sentence!(
                "the backup of {what} that was due at {due} has not started{why}",
                what,
                due = Sentence::public(due),
                why
            )));
        }
        let cancelled =
            failure.map(|_| warning(sentence!("the last backup of {what} was cancelled", what)));
        cancelled.map(|finding| finding.graded(Severity::Notice, true))
    }

    fn orphaned(&self, argument: &Sentence) -> Finding {
        let reason = sentence!(
            "the backups of {what} fail, because their `before` command needs a task and no \
             service uses the volume any more; you can turn the backups off without losing the \
             existing ones",
            what = self.what
        );
        let command = sentence!("shoal volume backup {argument} --off", argument);
        self.about.warning(Kind::BackupLate, &reason, &command)
    }

    fn damaged(&self, checks: &Checks) -> Option<Finding> {
        let damage = checks.damage()?;
        let reason = sentence!(
            "the repository of {what} is damaged; {REPAIR_ADVICE}",
            what = self.what,
            REPAIR_ADVICE
        );
        Some(self.with_check(Kind::RepositoryDamaged, &reason).quoting(damage))
    }

    fn begun_empty(&self, backups: &Backups, argument: &Sentence) -> Option<Finding> {
        let snapshot = Sentence::public(backups.overlooked?.to_string());
        let reason = sentence!(
            "{what} was created empty, but its repository has backups of an earlier volume of \
             that name; restore that data with `shoal volume restore {argument} --snapshot \
             {snapshot}`, or continue without it with `{command} --accept`",
            what = self.what,
            argument,
            snapshot,
            command = self.command
        );
        let command = sentence!("shoal volume backups {argument}", argument);
        Some(self.about.warning(Kind::BackupsUnknown, &reason, &command))
    }

    fn begun_anew(&self, backups: &Backups, argument: &Sentence) -> Option<Finding> {
        backups.last_success.as_ref().filter(|last| last.made.lacks_earlier)?;
        let reason = sentence!(
            "the earlier backups of {what} are missing from their directory on that node, so the \
             last backup created a new repository; if the directory should be a network share, \
             mount it there",
            what = self.what
        );
        let command = sentence!("shoal volume backups {argument}", argument);
        Some(self.about.warning(Kind::RepositoryDamaged, &reason, &command))
    }

    fn unchecked(
        &self,
        checks: &Checks,
        every: Option<Duration>,
        now: Timestamp,
    ) -> Option<Finding> {
        let why = &checks.lasting_failure(every, now)?.reason;
        let reason = sentence!("the repository of {what} can't be checked", what = self.what);
        Some(self.with_check(Kind::RepositoryUnchecked, &reason).quoting(why))
    }

    fn unrehearsed(
        &self,
        cluster: &Cluster,
        policy: &ClusterBackupPolicy,
        now: Timestamp,
    ) -> Option<Finding> {
        let backed_up_at = cluster.backups.last_success.as_ref()?.at;
        let due = cluster.restore_tests.due_at(policy.verify_every, backed_up_at, now);
        let what = sentence!("the restore test of {what}", what = self.what);
        if let Some(failure) = &cluster.restore_tests.last_failure {
            // Without a schedule no later restore test would ever resolve the condition, so a
            // failure then counts only for a day.
            let lasts = due.is_some() || now.since(failure.at) < DAY;
            let failed = self
                .with_check(Kind::ClusterRehearsalFailed, &sentence!("{what} has failed", what));
            return lasts.then(|| failed.quoting(&failure.reason));
        }
        // The grace period starts when the leader notices the symptom, not at the last success.
        // This gives a cluster that was switched off, or was just upgraded, time to catch up.
        let overdue =
            self.with_check(Kind::ClusterRehearsalFailed, &sentence!("{what} is overdue", what));
        (due? <= now).then(|| overdue.after(HOUR))
    }

    fn too_small(
        &self,
        backups: &Backups,
        policy: &BackupPolicy,
        argument: &Sentence,
        is_of_database: impl Fn() -> bool,
    ) -> Option<Finding> {
        let size_bytes = backups.last_success.as_ref()?.made.size_bytes;
        // A database always has files, so an empty backup means that it writes them outside this
        // volume.
        let is_misplaced = size_bytes == 0 && policy.size_bytes_min.is_none() && is_of_database();
        let shrinkage = backups.shrinkage.clone().or(is_misplaced.then(Default::default))?;
        let trouble = shrinkage.describe(size_bytes, policy.size_bytes_min);
        let reason = sentence!(
            "the last backup of {what} {trouble}",
            what = self.what,
            trouble = Sentence::public(trouble)
        );
        let command = sentence!("shoal volume backups {argument}", argument);
        Some(self.about.warning(Kind::BackupTooSmall, &reason, &command))
    }

    fn split(
        &self,
        inputs: &Inputs<'_>,
        volume: &Volume,
        policy: &BackupPolicy,
    ) -> Option<Finding> {
        let others = volume.status.together.iter().filter_map(|id| inputs.state.volume(*id));
        let all = listed_names(others.clone().map(|other| other.to_sentence()));
        let odd = others.clone().min_by_key(|other| other.policy.backup.is_some())?;
        let apart = sentence!(
            "if the volumes are independent, run `shoal volume update --apart {name}`",
            name = volume_argument(inputs.state, odd)
        );
        let bare = others.filter(|other| other.policy.backup.is_none());
        let bare = listed_names(bare.map(|other| other.to_sentence()));
        let what = self.what;
        let mut why = "";
        let reason = if !bare.is_empty() {
            sentence!(
                "{what} is backed up without {bare}, which the same task also writes to; back up \
                 all of these volumes, or {apart}",
                what,
                bare,
                apart
            )
        } else if policy.pause_max.is_zero() {
            sentence!(
                "{what} is not backed up at the same instant as {all}, because it has \
                 `--max-pause 0`; allow a pause, or {apart}",
                what,
                all,
                apart
            )
        } else {
            why = volume.status.backups.last_success.as_ref()?.made.split.as_ref()?;
            sentence!(
                "the last backup of {what} was not taken at the same instant as that of {all}; \
                 repeat it, or {apart}",
                what,
                all,
                apart
            )
        };
        Some(self.about.warning(Kind::BackupSplit, &reason, self.command).quoting(why).after(GRACE))
    }

    /// Reports a long pause of the tasks during backups. Without snapshots, the pause grows with
    /// the data, and backups fail once it reaches its limit.
    fn long_pause(
        &self,
        volume: &Volume,
        policy: &BackupPolicy,
        argument: &Sentence,
    ) -> Option<Finding> {
        let pause = volume.status.backups.last_success.as_ref()?.made.pause;
        let limit = policy.pause_max;
        if volume.status.layout == Layout::Btrfs || limit.is_zero() || pause < limit / 2 {
            return None;
        }
        let reason = sentence!(
            "the last backup of {what} paused its tasks for more than half of `--max-pause` \
             ({limit}); backups fail when they reach that limit. Enable file system snapshots \
             with `shoal volume update {argument} --snapshots --size SIZE`",
            what = self.what,
            limit = Sentence::public(format!("{limit:?}")),
            argument
        );
        let command = sentence!("shoal volume inspect --cluster {argument}", argument);
        let finding = self.about.warning(Kind::BackupPauseLong, &reason, &command);
        Some(finding.graded(Severity::Notice, pause < limit / 5 * 4))
    }

    fn with_check(&self, kind: Kind, reason: &Sentence) -> Finding {
        self.about.warning(kind, reason, &sentence!("{command} --check", command = self.command))
    }
}
