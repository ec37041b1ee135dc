//! Remembers which containers have filled the disk, for reporting in the node's conditions.

use parking_lot::Mutex;
use shoal_engine::{ContainerInfo, EngineHandle};
use shoal_model::cluster::node::{DiskFiller, DiskRemedy};
use shoal_model::monitoring::event::SERVICE_NAME_LABEL;
use shoal_model::task::priority::Priority;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a container is still reported after it last filled the disk.
const NAMED_FOR: Duration = Duration::from_hours(1);

/// The containers that have recently filled the disk, each with the time when it last did so.
/// Clones share this map.
#[derive(Clone, Default)]
pub(super) struct NamedFillers(Arc<Mutex<BTreeMap<DiskFiller, Instant>>>);

impl NamedFillers {
    pub(super) fn note(&self, info: &ContainerInfo, remedy: DiskRemedy) {
        let service = info.config.owner.task().and(info.config.labels.get(SERVICE_NAME_LABEL));
        let name = service.unwrap_or(&info.name).clone();
        let id = service.and(info.config.labels.get("com.docker.swarm.service.id"));
        let filler = DiskFiller { name, service_id: id.and_then(|id| id.parse().ok()), remedy };
        let mut all = self.0.lock();
        if !all.contains_key(&filler) {
            tracing::warn!(container = info.name, ?remedy, "a container was filling the disk");
        }
        if matches!(remedy, DiskRemedy::ExecKilled | DiskRemedy::Stopped) {
            all.remove(&DiskFiller { remedy: DiskRemedy::OnlyNamed, ..filler.clone() });
        }
        // A build or a restore test is not recorded as having filled the disk, because it reports
        // its own failure and is not restarted.
        if info.rank() != Some(Priority::Chore) {
            all.insert(filler, Instant::now());
        }
        if all.len() > DiskFiller::NAMED_MAX {
            let oldest = all.values().min().copied();
            all.retain(|_, at| Some(*at) != oldest);
        }
    }

    /// Forgets the plain containers that have been removed.
    pub(super) async fn forget_removed(&self, engine: &EngineHandle) {
        for filler in self.list() {
            if filler.service_id.is_none() && engine.resolve(&filler.name).await.is_err() {
                self.0.lock().remove(&filler);
            }
        }
    }

    pub(super) fn list(&self) -> Vec<DiskFiller> {
        let mut all = self.0.lock();
        all.retain(|_, at| at.elapsed() < NAMED_FOR);
        all.keys().cloned().collect()
    }
}
