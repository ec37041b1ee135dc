//! Tracks which containers are running on each volume, and controls which containers may start on
//! it.
//!
//! A container start first registers its run, and then reads the volume's marks. Closing a volume
//! first writes the mark, and then reads the runs. So if the two race, at least one of them sees
//! the other.

use super::marks::Mark;
use crate::config::owner::Owner;
use crate::disk;
use crate::error::{EngineError, Result};
use crate::info::{MountPoint, MountPointKind};
use shoal_model::ContainerId;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch;

/// Which containers may start on a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Gate {
    Open,
    /// Only containers that are fenced, or that only read the volume, may start.
    Fenced,
    Closed,
}

/// A container that runs on a volume, or is starting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VolumeRun {
    pub container: ContainerId,
    pub is_task: bool,
    /// Whether the container's shim has a fencing deadline.
    pub is_fenced: bool,
    /// Whether the container has a writable mount of the volume.
    pub writes: bool,
}

/// The start restrictions (gates) of all volumes.
#[derive(Debug)]
pub(crate) struct Gates {
    volumes: PathBuf,
    /// A directory with one file for each volume that the managers have confirmed since this boot.
    confirmed: PathBuf,
    runs: watch::Sender<BTreeMap<ContainerId, Run>>,
    /// The volumes whose containers are frozen. Containers that use these volumes wait to start.
    frozen: watch::Sender<Option<Vec<String>>>,
}

/// A guard that blocks container starts on the frozen volumes until it is dropped.
pub(crate) struct HeldStarts<'a>(&'a watch::Sender<Option<Vec<String>>>);

impl Drop for HeldStarts<'_> {
    fn drop(&mut self) {
        self.0.send_replace(None);
    }
}

#[derive(Debug, Default)]
struct Run {
    is_task: bool,
    is_fenced: bool,
    points: Arc<Vec<MountPoint>>,
    stray: Option<Stray>,
}

impl Run {
    /// The process id, if this run is a stray container that may write the volume `name`.
    fn stray_on(&self, name: &str) -> Option<u32> {
        let stray = self.stray.as_ref()?;
        stray.volumes.iter().any(|volume| volume == name).then_some(stray.pid)
    }
}

/// A stray container, which is one that is running although its record is lost. These details come
/// from the kernel.
#[derive(Debug)]
pub(crate) struct Stray {
    /// The id of the container's first process.
    pub(crate) pid: u32,
    /// The names of the volumes that the container may write.
    pub(crate) volumes: Vec<String>,
}

impl Gates {
    pub(crate) fn new(data_root: &Path, run_root: &Path) -> Result<Self> {
        // A run root may be on a disk and outlive a reboot, so each boot has a separate directory
        // of confirmations.
        let boot = shoal_runtime::boot_name().map_err(EngineError::disk("read", "/proc"))?;
        let volumes = data_root.join("volumes");
        let confirmed = run_root.join("volumes").join(boot);
        Ok(Self {
            volumes,
            confirmed,
            runs: watch::Sender::default(),
            frozen: watch::Sender::default(),
        })
    }

    /// Registers a container's run until [`Self::leave`] is called.
    pub(crate) fn enter(
        &self,
        id: ContainerId,
        owner: Owner,
        is_fenced: bool,
        points: &Arc<Vec<MountPoint>>,
    ) {
        if volumes(points).next().is_some() {
            let is_task = owner.task().is_some();
            let run = Run { is_task, is_fenced, points: Arc::clone(points), stray: None };
            self.runs.send_modify(|runs| drop(runs.insert(id, run)));
        }
    }

    /// Registers a stray container until [`Self::leave`] is called. Meanwhile no other writer can
    /// start on its volumes.
    pub(crate) fn enter_stray(&self, id: ContainerId, stray: Stray) {
        let run = Run { stray: Some(stray), ..Run::default() };
        self.runs.send_modify(|runs| drop(runs.insert(id, run)));
    }

    /// Like [`Self::enter`], but first waits until none of the volumes is frozen.
    pub(crate) async fn enter_thawed(
        &self,
        id: ContainerId,
        owner: Owner,
        is_fenced: bool,
        points: &Arc<Vec<MountPoint>>,
    ) {
        let mut changes = self.frozen.subscribe();
        loop {
            {
                // The borrow is held until the run is registered, so that no freeze can begin in
                // between.
                let frozen = changes.borrow_and_update();
                if volumes(points)
                    .all(|point| frozen.iter().flatten().all(|name| *name != point.name))
                {
                    return self.enter(id, owner, is_fenced, points);
                }
            }
            // The wait can't fail, because the sender lives as long as `self`.
            changes.changed().await.ok();
        }
    }

    /// Blocks container starts on these volumes until the guard is dropped. It first waits for any
    /// other freeze to end. Only one freeze runs at a time, because a container may use other
    /// volumes too.
    pub(crate) async fn hold_starts(&self, names: &[&str]) -> HeldStarts<'_> {
        let mut changes = self.frozen.subscribe();
        let take = |frozen: &mut Option<Vec<String>>| {
            let is_free = frozen.is_none();
            frozen.get_or_insert_with(|| names.iter().map(|name| (*name).to_owned()).collect());
            is_free
        };
        while !self.frozen.send_if_modified(take) {
            changes.changed().await.ok();
        }
        HeldStarts(&self.frozen)
    }

    pub(crate) fn leave(&self, container: ContainerId) {
        self.runs.send_if_modified(|runs| runs.remove(&container).is_some());
    }

    pub(crate) fn note_fence(&self, container: ContainerId, is_fenced: bool) {
        self.runs.send_if_modified(|runs| {
            let Some(run) = runs.get_mut(&container) else { return false };
            std::mem::replace(&mut run.is_fenced, is_fenced) != is_fenced
        });
    }

    pub(crate) fn runs(&self, name: &str) -> Vec<VolumeRun> {
        let runs = self.runs.borrow();
        let on_it = runs.iter().filter_map(|(&container, run)| {
            let points = volumes(&run.points).filter(|point| point.name == name);
            let writes =
                run.stray_on(name).is_some() || points.map(|point| point.writable).max()?;
            Some(VolumeRun { container, is_task: run.is_task, is_fenced: run.is_fenced, writes })
        });
        on_it.collect()
    }

    /// Waits until the runs on a volume differ from `known`.
    pub(crate) async fn changed(&self, name: &str, known: &[VolumeRun]) {
        let mut changes = self.runs.subscribe();
        while self.runs(name) == known && changes.changed().await.is_ok() {}
    }

    /// Refuses a container that may not use one of its volumes now.
    pub(crate) fn check(&self, points: &[MountPoint], is_fenced: bool) -> Result<()> {
        for MountPoint { name, writable, .. } in volumes(points) {
            let has = |mark: Mark| mark.is_on(&self.volumes.join(name));
            let reason = if has(Mark::Closed)? {
                "its data is being moved or replaced, or is not what the cluster expects; see `shoal volume ls --cluster`"
            } else if has(Mark::Copied)? && !self.confirmed.join(name).exists() {
                "it has standby copies, and no manager has confirmed since the last boot that \
                 this machine is still the volume's primary node"
            } else if *writable && !is_fenced && has(Mark::Fenced)? {
                "it fails over automatically, so only fenced tasks may write to it; mount it \
                 read-only, or use `shoal svc exec`"
            } else {
                continue;
            };
            return Err(EngineError::VolumeWithheld { name: name.clone(), reason });
        }
        Ok(())
    }

    /// Refuses a container that would be the second writer of a single-writer volume, or of a
    /// volume that a stray container writes to. A start registers its run before this check, so of
    /// two concurrent starts at least one sees the other.
    pub(crate) fn check_writers(&self, id: ContainerId, points: &[MountPoint]) -> Result<()> {
        for MountPoint { name, .. } in volumes(points).filter(|point| point.writable) {
            if let Some(pid) = self.runs.borrow().values().find_map(|run| run.stray_on(name)) {
                return Err(EngineError::StrayWriter { name: name.clone(), pid });
            }
            let has_rival = || self.runs(name).iter().any(|run| run.writes && run.container != id);
            if Mark::OneWriter.is_on(&self.volumes.join(name))? && has_rival() {
                let reason = "it may have only one writer, and another container writes it; mount it \
                              read-only, or stop that container";
                return Err(EngineError::VolumeWithheld { name: name.clone(), reason });
            }
        }
        Ok(())
    }

    /// Sets whether only one container at a time may write the volume. Blocks.
    pub(crate) fn set_one_writer(&self, name: &str, has_one: bool) -> Result<()> {
        Mark::OneWriter.set(&self.volumes.join(name), has_one)
    }

    /// Sets which containers may start on the volume. Blocks.
    pub(crate) fn set(&self, name: &str, gate: Gate) -> Result<()> {
        let volume = self.volumes.join(name);
        if gate != Gate::Closed {
            Mark::Fenced.set(&volume, gate == Gate::Fenced)?;
        }
        Mark::Closed.set(&volume, gate == Gate::Closed)
    }

    /// Allows containers to start on a volume until the next reboot. After a reboot, they may start
    /// only once this has been called again. This function blocks.
    pub(crate) fn confirm(&self, name: &str) -> Result<()> {
        disk::create_dir_all(&self.confirmed, 0o700)?;
        let path = self.confirmed.join(name);
        std::fs::write(&path, []).map_err(EngineError::disk("write", path))?;
        Mark::Copied.set(&self.volumes.join(name), true)
    }

    /// Allows containers to start on a volume after a reboot without confirmation. This function
    /// blocks.
    pub(crate) fn unconfirm(&self, name: &str) -> Result<()> {
        Mark::Copied.set(&self.volumes.join(name), false)
    }

    /// Turns a cluster volume back into an ordinary local volume. This function blocks.
    pub(crate) fn release(&self, name: &str) -> Result<()> {
        self.unconfirm(name)?;
        self.set_one_writer(name, false)?;
        self.set(name, Gate::Open)
    }
}

fn volumes(points: &[MountPoint]) -> impl Iterator<Item = &MountPoint> {
    points.iter().filter(|point| point.kind == MountPointKind::Volume)
}
