//! The engine's interface for moving and replacing the data of volumes. Every change is idempotent.

use crate::container::env::Env;
use crate::disk::blocking;
use crate::error::{EngineError, Result};
use crate::handle::EngineHandle;
use crate::volume::gates::{Gate, VolumeRun};
use crate::volume::marks::GenerationMarker;
use crate::volume::staging::{LocalVolume, Rearrange, Records, StagedVolume, VolumeStage};
use crate::volume::{GetVolume, VolumeDir, btrfs};
use futures_util::future::BoxFuture;
use shoal_model::OperationId;
use shoal_model::volume::Layout;
use shoal_model::volume::found::FoundData;
use std::collections::BTreeSet;
use std::sync::Arc;

impl EngineHandle {
    /// Creates an empty staged volume next to the regular volumes, or returns the one that an
    /// earlier call has created.
    ///
    /// # Errors
    /// The disk is full, or this node can't give the volume its layout or options.
    pub async fn volume_stage(&self, stage: VolumeStage) -> Result<StagedVolume> {
        self.rearrange(move |_, dir, _| dir.stage(&stage)).await
    }

    /// All staged volumes.
    ///
    /// # Errors
    /// The disk can't be read.
    pub async fn volume_staged(&self) -> Result<Vec<StagedVolume>> {
        self.on_volumes(|dir| dir.staged()).await
    }

    /// Syncs a staged volume, and marks it as complete (sealed). Only a sealed volume can be
    /// activated.
    ///
    /// # Errors
    /// It does not exist, or the disk fails.
    pub async fn volume_seal(&self, operation: OperationId) -> Result<()> {
        self.on_volumes(move |dir| dir.seal(operation)).await
    }

    /// Deletes a staged volume, if there is one.
    ///
    /// # Errors
    /// The disk fails.
    pub async fn volume_unstage(&self, operation: OperationId) -> Result<()> {
        self.on_volumes(move |dir| dir.unstage(operation)).await
    }

    /// Activates a sealed volume under its final name. An existing volume with that name is closed
    /// to containers, and kept as a retained volume.
    ///
    /// # Errors
    /// Fails if there is no such sealed volume, or if a container is running on the existing
    /// volume.
    pub async fn volume_activate(&self, operation: OperationId) -> Result<()> {
        self.rearrange(move |env, dir, records| {
            let name = dir.sealed(operation)?.0.name;
            if dir.path(&name).exists() {
                vacate(env, &name)?;
            }
            dir.activate(records, operation)
        })
        .await
    }

    /// Adopts the local volume `from`: renames it to `name`, and gives it this generation marker.
    /// An existing volume with that name is kept as a retained volume.
    ///
    /// # Errors
    /// There is no such volume, or a container runs on one that would be renamed.
    pub async fn volume_adopt(
        &self,
        from: &str,
        name: &str,
        marker: GenerationMarker,
    ) -> Result<()> {
        crate::volume::mounts::check_volume_name(name)?;
        let from = from.to_owned();
        let name = name.to_owned();
        self.rearrange(move |env, dir, records| {
            let is_there = records.contains_key(&name);
            if is_there
                && (from == name || GenerationMarker::read(&dir.path(&name))? == Some(marker))
            {
                return dir.marker(&name, marker);
            }
            for renamed in [&from, &name].into_iter().filter(|it| records.contains_key(*it)) {
                vacate(env, renamed)?;
            }
            dir.adopt(records, &from, &name, marker)
        })
        .await
    }

    /// All volumes that have a generation marker, or are retained.
    ///
    /// # Errors
    /// The disk can't be read.
    pub async fn volume_found(&self) -> Result<Vec<FoundData>> {
        self.on_volumes(|dir| dir.found()).await
    }

    /// Returns a receiver that is marked as changed whenever the result of [`Self::volume_found`]
    /// may have changed.
    pub fn volume_found_changes(&self) -> tokio::sync::watch::Receiver<()> {
        self.engine.env.volume_dir.2.changes.subscribe()
    }

    /// Records the generation markers that the leader lists as the current data of its volumes.
    /// Data with any other generation marker is never pruned.
    pub fn volume_confirm_markers(&self, stamps: BTreeSet<GenerationMarker>) {
        self.engine.env.volume_dir.2.confirmed.send_replace(stamps);
    }

    /// Turns a cluster volume into an ordinary local volume, provided that it has this generation
    /// marker.
    ///
    /// # Errors
    /// The disk fails.
    pub async fn volume_unstamp(&self, name: &str, marker: GenerationMarker) -> Result<()> {
        let name = name.to_owned();
        self.rearrange(move |_, dir, records| {
            if records.contains_key(&name) { dir.unstamp(&name, marker) } else { Ok(()) }
        })
        .await
    }

    /// Closes a volume to containers, and renames it to `NAME.aside-EPOCH`. Returns the new name,
    /// under which containers may use the volume again.
    ///
    /// # Errors
    /// There is no such volume, or a container runs on it.
    pub async fn volume_set_aside(&self, name: &str, marker: GenerationMarker) -> Result<String> {
        let name = self.known_volume(name).await?;
        self.rearrange(move |env, dir, records| {
            dir.marker(&name, marker)?;
            vacate(env, &name)?;
            dir.set_aside(records, &name, marker.epoch)
        })
        .await
    }

    /// Renames a sealed volume to `NAME.aside-EPOCH`, and returns that name.
    ///
    /// # Errors
    /// There is no such sealed volume, or the disk fails.
    pub async fn volume_set_staged_aside(&self, operation: OperationId) -> Result<String> {
        self.rearrange(move |_, dir, records| dir.set_staged_aside(records, operation)).await
    }

    /// The name of the retained volume with this generation marker.
    ///
    /// # Errors
    /// The disk can't be read.
    pub async fn volume_find_aside(&self, marker: GenerationMarker) -> Result<Option<String>> {
        // A rename continues even if its caller is cancelled, so the search is queued behind any
        // rename in progress.
        self.rearrange(move |_, dir, _| dir.find_aside(marker)).await
    }

    /// The volume with this name, if there is one.
    ///
    /// # Errors
    /// The disk can't be read.
    pub async fn volume_local(&self, name: &str) -> Result<Option<LocalVolume>> {
        let Ok(info) = self.engine.env.volumes.send(GetVolume(name.to_owned())).await? else {
            return Ok(None);
        };
        self.on_volumes(move |dir| {
            // The data of a volume with a device is not examined, because that could hang on its
            // file server.
            let home = dir.path(&info.name);
            let is_on_disk = !info.is_elsewhere();
            let is_readable =
                !is_on_disk || (btrfs::mount(&home).is_ok() && info.mountpoint.exists());
            let (layout, data) = if is_on_disk {
                (btrfs::layout(&home), dir.real_data(&info.name))
            } else {
                (Layout::Directory, info.mountpoint)
            };
            Ok(Some(LocalVolume {
                marker: GenerationMarker::read(&home)?,
                layout,
                data,
                home,
                is_on_disk,
                is_readable,
            }))
        })
        .await
    }

    /// Returns a future that completes when a volume with this name may have been created or
    /// removed since this call.
    pub fn volume_changed(&self, name: &str) -> BoxFuture<'static, ()> {
        let name = name.to_owned();
        let mut changes = self.engine.env.volume_dir.1.subscribe();
        Box::pin(async move { while changes.recv().await.is_ok_and(|changed| changed != name) {} })
    }

    /// Records the generation marker that identifies the volume's data.
    ///
    /// # Errors
    /// There is no such volume, or the disk fails.
    pub async fn volume_marker(&self, name: &str, marker: GenerationMarker) -> Result<()> {
        let name = self.known_volume(name).await?;
        self.on_volumes(move |dir| dir.marker(&name, marker)).await
    }

    /// Sets which containers may start on a volume. The setting persists across reboots. Running
    /// containers are not affected.
    ///
    /// # Errors
    /// There is no such volume, or the disk fails.
    pub async fn volume_gate(&self, name: &str, gate: Gate) -> Result<()> {
        let name = self.known_volume(name).await?;
        self.rearrange(move |env, _, _| env.gates.set(&name, gate)).await
    }

    /// Sets whether a container may start as a writer of a volume while another container is
    /// writing to it. The setting persists across reboots.
    ///
    /// # Errors
    /// There is no such volume, or the disk fails.
    pub async fn volume_limit_writers(&self, name: &str, has_one: bool) -> Result<()> {
        let name = self.known_volume(name).await?;
        self.rearrange(move |env, _, _| env.gates.set_one_writer(&name, has_one)).await
    }

    /// Allows containers to start on a volume with standby copies, until the next reboot. After
    /// each reboot, containers wait until this is called again.
    ///
    /// # Errors
    /// There is no such volume, or the disk fails.
    pub async fn volume_confirm(&self, name: &str) -> Result<()> {
        let name = self.known_volume(name).await?;
        self.rearrange(move |env, _, _| env.gates.confirm(&name)).await
    }

    /// Undoes [`Self::volume_confirm`] for a volume that no longer has standby copies.
    ///
    /// # Errors
    /// There is no such volume, or the disk fails.
    pub async fn volume_unconfirm(&self, name: &str) -> Result<()> {
        let name = self.known_volume(name).await?;
        self.rearrange(move |env, _, _| env.gates.unconfirm(&name)).await
    }

    /// Undoes [`Self::volume_gate`], [`Self::volume_limit_writers`] and [`Self::volume_confirm`]
    /// for all volumes but those in `keep`.
    ///
    /// # Errors
    /// The disk fails.
    pub async fn volume_release(&self, keep: BTreeSet<String>) -> Result<()> {
        self.rearrange(move |env, _, records| {
            let mut others = records.keys().filter(|name| !keep.contains(*name));
            others.try_for_each(|name| env.gates.release(name))
        })
        .await
    }

    /// Returns the running and starting containers that use a volume.
    pub fn volume_runs(&self, name: &str) -> Vec<VolumeRun> {
        self.engine.env.gates.runs(name)
    }

    /// Waits until [`Self::volume_runs`] differs from `known`.
    pub async fn volume_runs_changed(&self, name: &str, known: &[VolumeRun]) {
        self.engine.env.gates.changed(name, known).await;
    }

    /// Checks whether a container's volumes would allow it to start, assuming that it is fenced.
    ///
    /// # Errors
    /// [`EngineError::VolumeWithheld`], [`EngineError::StrayWriter`],
    /// [`EngineError::PluginAbsent`], or an unknown container.
    pub async fn check_volume_gates(&self, container: &str) -> Result<()> {
        let env = &self.engine.env;
        let info = self.entry(container).await?.info();
        env.gates.check(&info.mounts, true)?;
        env.gates.check_writers(info.id, &info.mounts)?;
        for plugin in info.mounts.iter().filter_map(|point| point.plugin.as_deref()) {
            env.drivers.plugins.check_known(plugin)?;
        }
        Ok(())
    }

    /// Returns `name` if a volume with that name exists. An externally supplied name must pass this
    /// check before it is used in a path.
    async fn known_volume(&self, name: &str) -> Result<String> {
        Ok(self.engine.env.volumes.send(GetVolume(name.to_owned())).await??.name)
    }

    async fn on_volumes<T: Send + 'static>(
        &self,
        work: impl FnOnce(&VolumeDir) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let dir = self.engine.env.volume_dir.clone();
        blocking("work on volumes", move || work(&dir)).await
    }

    /// Runs `work` in the volume actor. Calls run in order and to completion, even if the caller is
    /// cancelled.
    async fn rearrange<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Env, &VolumeDir, &mut Records) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let env = Arc::clone(&self.engine.env);
        let (answer, answered) = tokio::sync::oneshot::channel();
        let work = move |dir: &VolumeDir, records: &mut Records| {
            drop(answer.send(work(&env, dir, records)));
        };
        self.engine.env.volumes.send(Rearrange(Box::new(work))).await??;
        answered.await.map_err(|_| EngineError::WorkLost { what: "volume change" })?
    }
}

/// Closes a volume to new containers, and fails if a container is still running on it.
fn vacate(env: &Env, name: &str) -> Result<()> {
    env.gates.set(name, Gate::Closed)?;
    match env.gates.runs(name).first() {
        None => Ok(()),
        Some(run) => Err(EngineError::conflict(format!(
            "container `{}` is using volume `{name}`; stop the container",
            run.container.short()
        ))),
    }
}
