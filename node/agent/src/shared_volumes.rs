//! Keeps a task that may move between nodes from writing to one node's disk.

use crate::runtime::RuntimeError;
use shoal_engine::EngineHandle;
use shoal_model::Task;
use shoal_model::spec::MountKind;
use shoal_model::volume::sharing::is_local_driver;

/// Checks that the task's volume plugins are available, and that its shared volumes match what
/// their mounts specify.
///
/// The check is needed because the engine, like Docker's, reuses an existing volume regardless of
/// the mount's options.
pub(crate) async fn check(engine: &EngineHandle, task: &Task) -> Result<(), RuntimeError> {
    for mount in &task.spec.container.mounts {
        let MountKind::Volume { name, options, .. } = &mount.kind else { continue };
        // A mount need not specify the plugin, in which case the volume's record determines it.
        let recorded = engine.volume_inspect(name).await.ok().map(|found| found.driver);
        let recorded = recorded.filter(|driver| !is_local_driver(driver));
        if let Some(plugin) = mount.plugin().or(recorded.as_deref()) {
            // After a reboot the plugin may start later than the daemon, so the task waits for it
            // and does not fail.
            if !engine.volume_plugins().iter().any(|other| other.name == plugin) {
                let reason = format!("volume plugin `{plugin}` does not respond on this node");
                return Err(RuntimeError::Withheld { reason });
            }
        }
        if mount.plugin().is_none() && mount.is_shared(&[]) {
            let device = options.get("device");
            let fits = match engine.volume_find(name).await {
                Ok(found) if device.is_some() => found.options.get("device") == device,
                Ok(found) => found.is_elsewhere(),
                Err(_) => device.is_some(),
            };
            if !fits {
                let reason = format!(
                    "volume `{name}` is declared as shared, but on this node it does not refer to \
                     the shared storage: set a `device` or a plugin on the mount, and use a name \
                     that no other volume on this node has"
                );
                return Err(RuntimeError::Rejected { reason });
            }
        }
    }
    Ok(())
}
