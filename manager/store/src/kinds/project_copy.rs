//! The copies of uploaded bind mounts that tasks can write to. The entry that assigns a task
//! records its copies, so the leader knows of each before anything is written.

use crate::rules::Rules;
use crate::table::Indexed;
use crate::transaction::Transaction;
use shoal_model::cluster::level;
use shoal_model::storage::uploaded_mount::{ProjectCopy, repository_of};
use shoal_model::{Meta, NodeId, Task};

impl Indexed for ProjectCopy {}

impl Rules for ProjectCopy {}

impl Transaction<'_> {
    pub(crate) fn record_project_copies(&mut self, task: &Task, node_id: NodeId) {
        if self.state.feature_level() < level::V0_3 {
            return;
        }
        let mounts = task.spec.container.image_mounts.iter();
        for mount in mounts.filter(|it| !it.read_only && repository_of(&it.image).is_some()) {
            let id = ProjectCopy::id_of(&mount.image, node_id);
            let used_at = self.time;
            match self.state.project_copy(id).map(|known| ProjectCopy::clone(known)) {
                Some(known) => self.replace(ProjectCopy { used_at, ..known }),
                None => self.insert(ProjectCopy {
                    id,
                    meta: Meta::default(),
                    image: mount.image.clone(),
                    node_id,
                    stack: task.stack().map(str::to_owned),
                    slot: task.slot.max(1),
                    target: mount.target.clone(),
                    used_at,
                    written: None,
                }),
            }
        }
    }
}
