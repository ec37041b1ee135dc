//! The single inventory of the data on a node. Every command that reports the cost of draining,
//! removing or losing a node matches on [`NodeData`] without a wildcard.

use crate::data::database::is_data_directory;
use crate::data::host_paths::holders;
use crate::data::volumes::anonymous;
use shoal_model::{NodeId, Volume};
use shoal_store::State;
use std::collections::BTreeSet;

/// One piece of data on a node. Only a [`Self::Volume`] can have backups and standby copies.
#[derive(Debug, Clone, PartialEq)]
pub enum NodeData<'a> {
    /// A named volume for which this node is the primary. `shoal volume move` moves the volume, and
    /// its tasks wait for it.
    Volume(&'a Volume),
    /// A host path that a service has written to. Only the user can copy it to another node, and
    /// the service's tasks wait for it.
    HostPath { path: String, service: String },
    /// Files that no task waits for: on another node, the task starts without them.
    Unmanaged(Unmanaged),
}

/// Written files that stay behind when their task moves.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unmanaged {
    /// An anonymous volume at `target`, such as an image's `VOLUME`. `shoal volume adopt` copies it
    /// into a named volume.
    AnonymousVolume { service: String, target: String },
    /// An uploaded bind mount at `target`.
    UploadedBind { target: String },
}

/// All data of services on the node.
pub fn on_node(state: &State, id: NodeId) -> Vec<NodeData<'_>> {
    let mut unmanaged = BTreeSet::new();
    let tasks = state.tasks_by_node(id).filter(|it| !it.of_job && anonymous::is_holder(state, it));
    for task in tasks {
        // Count a database's data directory as written even without a report, because nodes report
        // writes only after a delay, and a database always writes.
        let volumes = task.status.anonymous_volumes.iter();
        let written = volumes.filter(|it| it.has_data || is_data_directory(&it.target));
        unmanaged.extend(written.map(|volume| Unmanaged::AnonymousVolume {
            service: task.service_name.clone(),
            target: volume.target.clone(),
        }));
    }
    let copies = state.project_copies().filter(|it| it.node_id == id && it.written.is_some());
    unmanaged.extend(copies.map(|copy| Unmanaged::UploadedBind { target: copy.target.clone() }));
    let paths = holders::held(state, id).into_iter().map(|(path, service)| NodeData::HostPath {
        path: path.to_string(),
        service: service.to_string(),
    });
    let volumes = state.volumes_by_node(id).map(|volume| NodeData::Volume(volume));
    volumes.chain(paths).chain(unmanaged.into_iter().map(NodeData::Unmanaged)).collect()
}

impl Unmanaged {
    /// Whether the files are known to be a database's.
    pub fn is_database(&self) -> bool {
        matches!(self, Self::AnonymousVolume { target, .. } if is_data_directory(target))
    }

    /// Returns an instruction that tells the user how to keep the files.
    pub fn advice(&self) -> String {
        match self {
            Self::AnonymousVolume { service, .. } => {
                format!("`shoal svc explain {service}` shows how to move it into a named volume")
            }
            Self::UploadedBind { .. } => "copy the files with `shoal svc cp`".to_owned(),
        }
    }
}

/// Formats a noun phrase. The paths are reported by a node, so they are escaped.
impl std::fmt::Display for Unmanaged {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        use shoal_model::primitives::error::escaped;
        match self {
            Self::AnonymousVolume { service, target } => {
                write!(f, "the anonymous volume at `{}` of service `{service}`", escaped(target))
            }
            Self::UploadedBind { target } => {
                write!(
                    f,
                    "what tasks have written to the uploaded bind mount at `{}`",
                    escaped(target)
                )
            }
        }
    }
}
