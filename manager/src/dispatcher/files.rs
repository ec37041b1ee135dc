//! The secrets and configs that a node gets: those of its own tasks that should run, and no others.

use crate::store::State;
use shoal_model::cluster::Redacted;
use shoal_model::secret::{
    OnChange, Revision, SecretRef, TASK_FILES_BYTES_MAX, TaskFile, TaskFiles,
};
use shoal_model::session::AssignmentChange;
use shoal_model::template::{self, FileField};
use shoal_model::{Task, TaskState};
use std::collections::BTreeMap;

/// The files of `tasks`, which are on one node. Replicas with equal files share one copy.
pub(super) fn of_tasks<'a>(
    state: &State,
    tasks: impl Iterator<Item = &'a Task>,
) -> Vec<AssignmentChange> {
    let mut groups = BTreeMap::new();
    let is_live =
        |task: &Task| task.desired <= TaskState::Running && !task.status.state.is_terminal();
    for task in tasks.filter(|task| !task.spec.container.secrets.is_empty() && is_live(task)) {
        let mut secrets = task.spec.container.secrets.iter().filter_map(|it| state.secret(it.id));
        let alone = secrets.any(|secret| secret.spec.templated).then_some(task.id);
        let group = groups.entry((task.service_id, task.spec_version, alone));
        group.or_insert_with(|| (Vec::new(), of_task(state, task))).0.push(task.id);
    }
    groups
        .into_values()
        .map(|(task_ids, files)| AssignmentChange::Files { task_ids, files })
        .collect()
}

fn of_task(state: &State, task: &Task) -> TaskFiles {
    let mut bytes = 0;
    let files = task.spec.container.secrets.iter().map(|used| {
        let named = |why| format!("{} `{}`: {why}", used.kind, used.name);
        let file = file(state, task, used).map_err(named)?;
        bytes += file.content.data.0.len();
        if bytes > TASK_FILES_BYTES_MAX {
            return Err(named(format!("the task's files have over {TASK_FILES_BYTES_MAX} bytes")));
        }
        Ok(file)
    });
    files.collect()
}

fn file(state: &State, task: &Task, used: &SecretRef) -> Result<TaskFile, String> {
    let secret = state.secret(used.id).ok_or("it was removed")?;
    let Revision { number, data } = secret.revision(used.revision);
    let data = match secret.spec.templated {
        true => Redacted(template::for_file(&data.0, &|field| value(state, task, field))?),
        false => data.clone(),
    };
    let signal = match &secret.spec.on_change {
        OnChange::Signal(name) => Some(name.clone()),
        OnChange::Restart | OnChange::Nothing => None,
    };
    Ok(TaskFile { content: Revision { number: *number, data }, signal })
}

/// A template can only read files that the task has anyway.
fn value(state: &State, task: &Task, field: FileField<'_>) -> Option<Vec<u8>> {
    let container = &task.spec.container;
    match field {
        FileField::File(kind, target) => {
            let used = container.file_at(kind, target)?;
            Some(state.secret(used.id)?.revision(used.revision).data.0.clone())
        }
        FileField::Env(name) => {
            let mut variables = container.env.iter().rev();
            let value = variables.find_map(|it| it.strip_prefix(name)?.strip_prefix('='));
            Some(value.unwrap_or_default().into())
        }
        FileField::Task(placeholder) => placeholder
            .of_task(state.service(task.service_id)?, task)
            .or_else(|| placeholder.of_node(state.node(task.node_id?)?))
            .map(String::into_bytes),
    }
}
