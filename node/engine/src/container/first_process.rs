//! The first process of another container, held so that its namespaces can be joined.

use super::record::ContainerDir;
use crate::error::{EngineError, Result};
use crate::info::ContainerInfo;
use shoal_runtime::Bundle;
use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};

/// An open `/proc/PID` directory. The engine learns of a process exit slightly late, and by then
/// the pid may have been reused by a host process. An open directory never refers to a later
/// process with the same pid (proc(5)).
pub(super) struct FirstProcess(File);

impl FirstProcess {
    /// Opens the container's first process. Returns `None` if the container is not running.
    pub(super) fn open(containers_dir: &Path, info: &ContainerInfo) -> Result<Option<Self>> {
        let pid = info.state.pid;
        if pid == 0 {
            return Ok(None);
        }
        let path = format!("/proc/{pid}");
        let dir = File::open(&path);
        let bundle = Bundle::new(ContainerDir::new(containers_dir, &info.id).bundle());
        if bundle.first_process_ended(pid).map_err(EngineError::disk("check", &path))? {
            return Ok(None);
        }
        Ok(Some(Self(dir.map_err(EngineError::disk("open", &path))?)))
    }

    /// The path of `/proc/PID/{file}`, for the shim. It is valid until `self` is dropped.
    pub(super) fn path(&self, file: &str) -> PathBuf {
        format!("/proc/{}/fd/{}/{file}", std::process::id(), self.0.as_raw_fd()).into()
    }
}
