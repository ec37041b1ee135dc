//! Whose a container is. Images and clients set labels, so no decision rests on those.

use serde::{Deserialize, Serialize};
use shoal_model::reach::TASK_ID_LABEL;
use shoal_model::{Labels, TaskId};

/// Who made a container. It is part of the container's record, and no request of the API can set it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Owner {
    /// A client of the API, or a build.
    #[default]
    User,
    /// The agent, for this task.
    Task(TaskId),
    /// An older daemon wrote the record. Recovery replaces this with one of the others.
    Unrecorded,
}

impl Owner {
    /// The task that the container belongs to.
    pub const fn task(self) -> Option<TaskId> {
        match self {
            Self::Task(id) => Some(id),
            Self::User | Self::Unrecorded => None,
        }
    }

    pub(crate) const fn unrecorded() -> Self {
        Self::Unrecorded
    }

    /// The owner of a container that an older daemon made.
    ///
    /// The agent puts the task's id into the container's name, which no image can choose. A renamed container still
    /// counts if it has the agent's labels, and its image has not brought the id along.
    pub(crate) fn infer(name: &str, labels: &Labels, id_in_image: Option<&str>) -> Self {
        let Some(text) = labels.get(TASK_ID_LABEL) else { return Self::User };
        let suffix = format!(".{text}");
        let task_name = labels.get("com.docker.swarm.task.name");
        let is_renamed =
            id_in_image != Some(text) && task_name.is_some_and(|it| it.ends_with(&suffix));
        match text.parse() {
            Ok(id) if name.contains(&suffix) || is_renamed => Self::Task(id),
            Ok(_) | Err(_) => Self::User,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_daemons_container_is_a_task_only_if_the_agent_made_it() {
        let id = TaskId::from_bits(7);
        let (text, name) = (id.to_string(), format!("db.1.{id}"));
        let mut labels = Labels::from([(TASK_ID_LABEL.to_owned(), text.clone())]);
        assert_eq!(Owner::infer("plain", &labels, None), Owner::User);
        labels.insert("com.docker.swarm.task.name".to_owned(), name.clone());
        for (name, in_image, owner) in [
            (name.as_str(), None, Owner::Task(id)),
            (&format!("{name}-r2"), Some(text.as_str()), Owner::Task(id)),
            ("renamed", None, Owner::Task(id)),
            ("plain", Some(&text), Owner::User),
        ] {
            assert_eq!(Owner::infer(name, &labels, in_image), owner, "{name}");
        }
    }
}
