//! Placeholders of `.Node` in volumes. A volume decides where a replica runs, so only a global service may have them:
//! its tasks have their nodes from the start.

use crate::store::State;
use shoal_model::spec::{ContainerSpec, MountKind};
use shoal_model::template::{self, Placeholder};
use shoal_model::{Service, Task};

/// The container that `task` gets from the service's present spec, before it is assigned. `None`: that spec's own.
pub(crate) fn container_of(state: &State, service: &Service, task: &Task) -> Option<ContainerSpec> {
    let mut made = template::remade(service, task)?;
    if let Some(node) = task.node_id.and_then(|id| state.node(id)) {
        fill(&mut made, &|it| it.of_node(node));
    }
    Some(made)
}

/// Fills in the names, options and labels of volumes. An invalid placeholder stays.
pub(crate) fn fill(spec: &mut ContainerSpec, value: &dyn Fn(Placeholder<'_>) -> Option<String>) {
    for mount in &mut spec.mounts {
        let MountKind::Volume { name, options, labels, .. } = &mut mount.kind else { continue };
        for text in options.values_mut().chain(labels.values_mut()).chain([name]) {
            if let Ok(expanded) = template::expand(text, value) {
                *text = expanded;
            }
        }
    }
}
