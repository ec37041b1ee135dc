//! The exec instances that a container remembers.

use super::kept_exec::{ExecDir, ExecRecord};
use super::record::ContainerDir;
use crate::error::{EngineError, Result, chain};
use crate::info::ExecId;
use crate::requests::ExecConfig;
use shoal_model::Timestamp;
use shoal_runtime::{ExecHandle, StreamFd};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Mutex, oneshot};

/// The maximum number of exec instances remembered per container. The oldest finished ones are
/// dropped first.
const EXECS_KEPT_MAX: usize = 256;

/// One exec instance.
pub(super) struct Exec {
    pub(super) config: Arc<ExecConfig>,
    pub(super) order: u64,
    pub(super) phase: ExecPhase,
}

pub(super) enum ExecPhase {
    Created,
    Starting,
    Running {
        pid: u32,
        process: Process,
    },
    /// The exec is still running, and `shoal streams` has taken it over.
    Kept {
        pid: u32,
    },
    Ended {
        pid: u32,
        code: i32,
    },
}

pub(super) struct Process {
    /// The exec's handle. The task that waits for the exit keeps it locked until `release` is
    /// dropped.
    pub(super) handle: Arc<Mutex<Option<ExecHandle>>>,
    pub(super) release: oneshot::Sender<()>,
    pub(super) terminal: Option<StreamFd>,
    pub(super) detached: bool,
}

/// The exec instances of one container.
#[derive(Default)]
pub(crate) struct Execs {
    pub(super) known: BTreeMap<ExecId, Exec>,
    /// When the node last killed some of the container's execs, and why.
    pub(super) last_kill: Option<(Timestamp, &'static str)>,
    made: u64,
}

impl Execs {
    /// Loads the execs that an earlier engine recorded when it stopped.
    pub(crate) fn load(dir: &ContainerDir) -> Self {
        let table = ExecDir::of(dir.path()).load().unwrap_or_else(|err| {
            tracing::warn!(err = chain(&err), "failed to load a container's earlier execs");
            Vec::new()
        });
        let mut execs = Self::default();
        for ExecRecord { id, config, pid, code } in table {
            execs.made += 1;
            let phase = code.map_or(ExecPhase::Kept { pid }, |code| ExecPhase::Ended { pid, code });
            execs.known.insert(id, Exec { config: Arc::new(config), order: execs.made, phase });
        }
        execs
    }

    /// The execs that were started, oldest first.
    pub(super) fn table(&self) -> Vec<ExecRecord> {
        let mut table = BTreeMap::new();
        for (id, exec) in &self.known {
            let (pid, code) = match exec.phase {
                ExecPhase::Created | ExecPhase::Starting => continue,
                ExecPhase::Running { pid, .. } | ExecPhase::Kept { pid } => (pid, None),
                ExecPhase::Ended { pid, code } => (pid, Some(code)),
            };
            // The environment may hold secrets, and is never shown.
            let config = ExecConfig { env: Vec::new(), ..(*exec.config).clone() };
            table.insert(exec.order, ExecRecord { id: id.clone(), config, pid, code });
        }
        table.into_values().collect()
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = &ExecId> {
        self.known.keys()
    }

    /// The execs that have not ended.
    pub(crate) fn unfinished(&self) -> Vec<ExecId> {
        let open =
            self.known.iter().filter(|(_, exec)| !matches!(exec.phase, ExecPhase::Ended { .. }));
        open.map(|(id, _)| id.clone()).collect()
    }

    /// Records the exit code of an exec.
    pub(super) fn end(&mut self, id: &str, code: i32) {
        if let Some(exec) = self.known.get_mut(id) {
            let pid = match exec.phase {
                ExecPhase::Running { pid, .. } | ExecPhase::Kept { pid } => pid,
                ExecPhase::Created | ExecPhase::Starting | ExecPhase::Ended { .. } => 0,
            };
            exec.phase = ExecPhase::Ended { pid, code };
        }
    }

    /// Drops the execs that were created and never started, because an exec belongs to one run of
    /// its container.
    pub(crate) fn forget_unstarted(&mut self) {
        self.known.retain(|_, exec| !matches!(exec.phase, ExecPhase::Created));
    }

    pub(super) fn get(&mut self, id: &str) -> Result<&mut Exec> {
        self.known
            .get_mut(id)
            .ok_or_else(|| EngineError::NoSuch { object: "exec instance", name: id.to_owned() })
    }

    pub(super) fn insert(&mut self, config: ExecConfig) -> Result<ExecId> {
        if self.known.len() >= EXECS_KEPT_MAX {
            let ended =
                |exec: &Exec| matches!(exec.phase, ExecPhase::Ended { .. } | ExecPhase::Created);
            let oldest = self
                .known
                .iter()
                .filter(|(_, exec)| ended(exec))
                .min_by_key(|(_, exec)| exec.order)
                .map(|(id, _)| id.clone())
                .ok_or_else(|| {
                    EngineError::conflict(format!(
                        "the container is already running {EXECS_KEPT_MAX} exec instances"
                    ))
                })?;
            self.known.remove(&oldest);
        }
        let id = crate::clock::hex_id();
        self.made += 1;
        let exec = Exec { config: Arc::new(config), order: self.made, phase: ExecPhase::Created };
        self.known.insert(id.clone(), exec);
        Ok(id)
    }
}
