//! Prevents a change of mounts from starting a service without its data. Does no I/O. See "When a
//! mount changes" in docs/reference/volumes.md.
//!
//! A database starts in an empty directory without an error, so the user must confirm such a
//! change.

mod left;
#[cfg(test)]
mod tests;

use super::anonymous;
use crate::Failure;
use crate::data::path_reports::{PathAnswers, PathQuestions};
use left::{DataSource, LeftData, directory_of};
use shoal_model::spec::lifecycle::Lifecycle;
use shoal_model::spec::{Mount, MountKind};
use shoal_model::stack::{Loss, LossKind};
use shoal_model::storage::host_path::PathKind;
use shoal_model::volume::DataSource as VolumeSource;
use shoal_model::volume::sharing::is_local_driver;
use shoal_model::{ServiceSpec, Timestamp, Volume};
use shoal_store::State;
use std::collections::BTreeSet;
use std::path::Path;

/// Maximum number of paths that the nodes are queried about. Any further paths are assumed to
/// possibly have data.
const PATHS_MAX: usize = 200;

/// Maximum number of mounts that one refusal lists.
const ERRORS_MAX: usize = 20;

/// The mounts that a version of a stack changes.
pub struct MountChanges<'a> {
    state: &'a State,
    left: Vec<LeftData<'a>>,
    /// The volumes that are still mounted, but whose files the service would no longer find.
    moved: Vec<LeftData<'a>>,
    is_rollback: bool,
    deployed_at: Option<Timestamp>,
}

impl<'a> MountChanges<'a> {
    /// Compares the services of the version with those that the stack has, or has had.
    pub fn new(
        state: &'a State,
        stack: &str,
        specs: &[&'a ServiceSpec],
        is_rollback: bool,
    ) -> Self {
        let left = specs.iter().flat_map(|spec| left::in_stack(state, stack, specs, spec));
        let deployed_at = state.stack_by_name(stack).map(|stack| stack.current.created_at);
        let moved = specs.iter().flat_map(|spec| left::moved(state, spec)).collect();
        Self { state, left: left.collect(), moved, is_rollback, deployed_at }
    }

    /// Adds to `questions` the paths whose content determines the result of the check.
    pub fn add_questions(&self, questions: &mut PathQuestions) {
        let paths: BTreeSet<_> = self.left.iter().flat_map(LeftData::paths).collect();
        for path in paths.into_iter().filter(|path| !path.contains("{{")).take(PATHS_MAX) {
            for node in self.state.nodes().filter(|node| !node.is_down()) {
                questions.entry(node.id).or_default().insert(path.to_owned());
            }
        }
    }

    /// Checks the changes against the nodes' responses. The services in `unchanged` stay as they
    /// are, regardless of the version.
    ///
    /// # Errors
    /// One line for each mount at which a service would lack its data.
    pub fn check(&self, unchanged: &[String], answers: &PathAnswers) -> Result<(), Failure> {
        let changed = self.left.iter().filter(|left| !unchanged.contains(&left.spec.name));
        let lost = changed.filter(|left| self.is_lost(left, answers)).take(ERRORS_MAX);
        let lines: Vec<_> = lost.map(|left| left.refusal(self.state, answers)).collect();
        if lines.is_empty() {
            return Ok(());
        }
        Err(Failure::precondition(format!(
            "{}\nTo start without that data, add --ignore-existing-data. The data stays where it \
             is.",
            lines.join("\n")
        )))
    }

    /// Like [`Self::check`], for a client that can prompt its user. The result also includes each
    /// named volume that a service would no longer mount, for example after a typo or a rename.
    pub fn losses(&self, unchanged: &[String], answers: &PathAnswers) -> Vec<Loss> {
        let changed = self.left.iter().filter(|left| !unchanged.contains(&left.spec.name));
        let lost = changed.filter(|left| self.is_lost(left, answers) || self.drops_volume(left));
        let moved = self.moved.iter().filter(|left| !unchanged.contains(&left.spec.name));
        let lost = lost.map(|left| (left, left.refusal(self.state, answers)));
        let moved = moved.map(|left| {
            let advice = "keep the mount's target, its `subpath` and `PGDATA` unchanged, or move \
                 the files first";
            (left, format!("{}: {advice}", left.loss(self.state, answers)))
        });
        let losses = lost.chain(moved).map(|(left, text)| Loss {
            kind: LossKind::Data,
            service: left.spec.name.clone(),
            text,
        });
        losses.collect()
    }

    /// Whether the change drops a named volume that matters. A service that has mounted both the
    /// volume and its replacement is assumed to have copied the data itself. A volume at `/run` or
    /// `/tmp` holds only sockets and temporary files.
    fn drops_volume(&self, left: &LeftData<'_>) -> bool {
        matches!(left.source, DataSource::Volume { .. })
            && !["/run", "/var/run", "/tmp"].iter().any(|it| Path::new(left.target).starts_with(it))
            && !left.has_successor_already(self.state)
            && left.successor.is_none_or(|new| !matches!(new.kind, MountKind::Bind { .. }))
    }

    fn is_lost(&self, left: &LeftData<'_>, answers: &PathAnswers) -> bool {
        if left.nodes_with_data(answers).is_empty() {
            return false;
        }
        let Some(new) = left.successor else { return self.is_lost_without_successor(left) };
        match (left.source, &new.kind) {
            // A renamed volume is only an obstacle for a client that can prompt its user; see
            // `losses`.
            (DataSource::Volume { is_directory: false, .. }, MountKind::Volume { .. })
                if directory_of(new).is_none() =>
            {
                false
            }
            // After an adoption, the host path still holds only the data from the time of the
            // adoption.
            (DataSource::Volume { .. }, MountKind::Bind { .. })
                if self.is_rollback || !left.has_successor_already(self.state) =>
            {
                true
            }
            (DataSource::Path(_), MountKind::Volume { name, .. })
                if self.is_out_of_date(name, left) =>
            {
                true
            }
            _ => is_empty(self.state, new, answers),
        }
    }

    /// Whether the service switched from this volume to its bind mount, and the volume has received
    /// no other data since the stack was last deployed.
    fn is_out_of_date(&self, name: &str, left: &LeftData<'_>) -> bool {
        let is_refilled = |volume: &Volume| {
            volume.status.last_operation.as_ref().is_some_and(|last| {
                last.error.is_none()
                    && !matches!(last.source, VolumeSource::Holder | VolumeSource::Copy)
                    && Some(last.at) > self.deployed_at
            })
        };
        !left.has_successor_already(self.state)
            && left::once_used(self.state, left.spec).any(|it| it.name == name && !is_refilled(it))
    }

    /// Whether the data is lost although no other mount replaces it. If a mount is simply removed,
    /// the image's `VOLUME` may replace it. A user who deletes a line from the file knows that the
    /// mount is gone, but a user who rolls back may not.
    fn is_lost_without_successor(&self, left: &LeftData<'_>) -> bool {
        if let DataSource::Anonymous(volume) = left.source {
            return volume.has_data;
        }
        let in_doubt = self.is_rollback && left.spec.task.lifecycle == Lifecycle::Compose;
        anonymous::is_expected(self.state, left.spec, left.target).unwrap_or(in_doubt)
    }
}

/// Refuses to roll one service back to `spec`, if an anonymous or an earlier volume would replace
/// its data.
pub(crate) fn check_rollback(state: &State, spec: &ServiceSpec) -> Result<(), Failure> {
    refuse_earlier_data(state, spec)?;
    let is_lost = |left: &LeftData<'_>| {
        spec.task.lifecycle == Lifecycle::Compose
            && anonymous::is_expected(state, spec, left.target) == Some(true)
    };
    left::of_service(state, spec).into_iter().find(is_lost).map_or(Ok(()), |left| {
        Err(Failure::precondition(format!(
            "{}. If this is intended, use `shoal stack rollback --ignore-existing-data`, or \
             `shoal svc update --mount-rm`",
            left.loss(state, &PathAnswers::new())
        )))
    })
}

/// Refuses a rollback that would replace a volume with older data. After a database upgrade, the
/// old version would serve the old volume as if nothing were missing. An update that has not
/// completed can still be rolled back.
fn refuse_earlier_data(state: &State, spec: &ServiceSpec) -> Result<(), Failure> {
    let name = &spec.name;
    let Some(stored) = state.service_by_name(name) else { return Ok(()) };
    let update = stored.update_status.as_ref().map(|status| status.state);
    if update.is_some_and(|update| update.is_moving() || update.is_paused()) {
        return Ok(());
    }
    let answers = PathAnswers::new();
    let replaced = left::of_service(state, spec).into_iter().find(|left| {
        matches!(left.source, DataSource::Volume { .. })
            && left.successor.is_some()
            && !left.nodes_with_data(&answers).is_empty()
    });
    let Some(left) = replaced else { return Ok(()) };
    let stack = stored.stack().filter(|stack| state.stack_by_name(stack).is_some());
    let by_stack =
        stack.map(|stack| format!("`shoal stack rollback --include {name} {stack}`, or "));
    Err(Failure::precondition(format!(
        "{}, and serve older data. If this is intended, use {}`shoal svc update` with the earlier \
         `--image` and `--mount-add`",
        left.loss(state, &answers),
        by_stack.unwrap_or_default()
    )))
}

/// Returns warnings, for any client, that say where the data remains that the service no longer
/// gets with `spec`.
pub(super) fn warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let is_news = |left: &LeftData<'_>| match (left.source, left.successor) {
        (DataSource::Anonymous(volume), new) => volume.has_data || new.is_some(),
        (_, None) => spec.task.lifecycle == Lifecycle::Compose,
        // `guards::services` already warns of a named volume that another mount replaces.
        (DataSource::Volume { .. }, Some(_)) => false,
        (DataSource::Path(_), Some(_)) => true,
    };
    let left = left::of_service(state, spec).into_iter().filter(is_news);
    left.map(|left| left.warning(state)).collect()
}

/// Whether a task would find the mount empty. A mount with a driver or a device may contain
/// anything.
fn is_empty(state: &State, mount: &Mount, answers: &PathAnswers) -> bool {
    match &mount.kind {
        MountKind::Volume { name, driver, options, .. } => {
            is_local_driver(driver)
                && !options.contains_key("device")
                && left::holders(state, name).is_empty()
        }
        MountKind::Bind { source, .. } => {
            let mut reports = answers.values().filter_map(|reports| reports.get(source));
            reports.all(|report| report.content.is_none() && report.kind != PathKind::Special)
        }
        MountKind::Tmpfs { .. } => true,
    }
}
