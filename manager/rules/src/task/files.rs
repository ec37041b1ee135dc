//! The secrets and configs that a node gets: those of its own tasks that should run, and no others.

use super::expansion::{FileValues, FillError, TEMPLATED_FILES_BYTES_MAX};
use shoal_model::cluster::Redacted;
use shoal_model::messages::session::AssignmentChange;
use shoal_model::primitives::error::ReportedError;
use shoal_model::secret::{
    OnChange, Revision, SecretKind, SecretRef, TASK_FILES_BYTES_MAX, TaskFile, TaskFiles,
    UnfitValue, variable_value,
};
use shoal_model::service::template::Placeholder;
use shoal_model::{Task, TaskState};
use shoal_store::State;
use std::collections::BTreeMap;

/// Why a task can't have one of its secrets or configs.
#[derive(Debug, thiserror::Error)]
enum FileError {
    #[error("it was removed")]
    Removed,
    #[error("its service was removed")]
    ServiceRemoved,
    #[error(transparent)]
    Template(#[from] FillError),
    #[error(transparent)]
    Variable(#[from] UnfitValue),
    #[error("the total size of the templates of the service's tasks is too large")]
    TemplatesTooLarge,
    #[error("the task's files exceed {TASK_FILES_BYTES_MAX} bytes")]
    FilesTooLarge,
}

/// The files of `tasks`, which are on one node. Replicas with equal files share one copy.
pub fn of_tasks<'a>(state: &State, tasks: impl Iterator<Item = &'a Task>) -> Vec<AssignmentChange> {
    let mut groups = BTreeMap::new();
    let mut templated_bytes = BTreeMap::new();
    let is_live =
        |task: &Task| task.desired <= TaskState::Running && !task.status.state.is_terminal();
    for task in tasks.filter(|task| !task.spec.container.secrets.is_empty() && is_live(task)) {
        let mut secrets =
            task.spec.container.secrets.iter().filter_map(|secret| state.secret(secret.id));
        let has_own_files = task.one_off.is_some() || secrets.any(|secret| secret.spec.templated);
        let alone = has_own_files.then_some(task.id);
        let group = groups.entry((task.service_id, task.spec_version, alone));
        let spent = templated_bytes.entry(task.service_id).or_default();
        group.or_insert_with(|| (Vec::new(), of_task(state, task, spent))).0.push(task.id);
    }
    groups
        .into_values()
        .map(|(task_ids, files)| AssignmentChange::Files { task_ids, files })
        .collect()
}

/// Returns the secrets and configs of one task. `templated_bytes` accumulates the cost of the
/// templates of the task's service.
pub(crate) fn of_task(state: &State, task: &Task, templated_bytes: &mut u64) -> TaskFiles {
    // A template can only read files that the task has anyway.
    let values = FileValues::new(&task.spec.container, |used| {
        Some(&state.secret(used.id)?.revision(used.revision).data.0)
    });
    let of_task = |it: Placeholder<'_>| {
        it.of_task(state.service(task.service_id)?, task)
            .or_else(|| it.of_node(state.node(task.node_id?)?))
    };
    let mut fill = |template: (SecretKind, &[u8])| {
        // An update has the tasks of two versions at once, so the limit is doubled.
        if *templated_bytes > 2 * TEMPLATED_FILES_BYTES_MAX {
            return Err(FileError::TemplatesTooLarge);
        }
        let service = state.service(task.service_id).ok_or(FileError::ServiceRemoved)?;
        Ok(values.fill(template, &service.spec.labels, of_task, templated_bytes)?)
    };
    let mut bytes = 0;
    let files = task.spec.container.secrets.iter().map(|used| {
        let named = |why| ReportedError::new(format!("{} `{}`: {why}", used.kind, used.name));
        let file = file(state, used, &mut fill).map_err(named)?;
        bytes += file.content.data.0.len();
        if bytes > TASK_FILES_BYTES_MAX {
            return Err(named(FileError::FilesTooLarge));
        }
        Ok(file)
    });
    files.collect()
}

fn file(
    state: &State,
    used: &SecretRef,
    fill: &mut impl FnMut((SecretKind, &[u8])) -> Result<Vec<u8>, FileError>,
) -> Result<TaskFile, FileError> {
    let secret = state.secret(used.id).ok_or(FileError::Removed)?;
    let Revision { number, data } = secret.revision(used.revision);
    let data =
        if secret.spec.templated { Redacted(fill((used.kind, &data.0))?) } else { data.clone() };
    if used.is_variable {
        let data = Redacted(variable_value(&data.0)?.into());
        return Ok(TaskFile { content: Revision { number: *number, data }, signal: None });
    }
    let signal = match &secret.spec.on_change {
        OnChange::Signal(name) => Some(name.clone()),
        OnChange::Restart | OnChange::Nothing => None,
    };
    Ok(TaskFile { content: Revision { number: *number, data }, signal })
}
