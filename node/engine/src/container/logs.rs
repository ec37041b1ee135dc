//! Container output: where it is stored and how it is read back.

use super::record::{ContainerDir, ContainerRecord};
use crate::container::stdio::{Log, unreadable_log};
use crate::error::{EngineError, Result};
use crate::info::ContainerInfo;
use crate::logging::queue::Queue;
use crate::logging::subject::Subject;
use crate::options::EngineOptions;
use crate::requests::LogOptions;
use shoal_model::ContainerId;
use shoal_runtime::LogConfig;
use shoal_runtime::logs;
use std::path::{Path, PathBuf};

/// The newest file of the container's log, if it has one.
pub(crate) fn path(
    options: &EngineOptions,
    record: &ContainerRecord,
    dir: &ContainerDir,
) -> Option<PathBuf> {
    match queue(options, record) {
        Some(queue) => Some(queue.log()),
        None => (record.config.host.log.driver != "none").then(|| dir.log(&record.id)),
    }
}

/// Returns the log queue of a container that forwards its log to a collector, or `None` for any
/// other container.
pub(crate) fn queue(options: &EngineOptions, record: &ContainerRecord) -> Option<Queue> {
    record.config.host.log.forwards().then(|| Queue::of(&options.data_root, record.id))
}

/// Prepares the log for a start, and returns the shim's log settings. This function blocks.
pub(crate) fn prepare(
    options: &EngineOptions,
    record: &ContainerRecord,
    dir: &ContainerDir,
) -> Result<LogConfig> {
    let config = &record.config.host.log;
    let Some((driver, path)) = config.parse()?.zip(path(options, record, dir)) else {
        return Ok(LogConfig::None);
    };
    let subject = Subject {
        id: record.id.to_string(),
        name: record.name.clone(),
        image_id: record.image_id.clone(),
        image: record.config.image.clone(),
        command: record.args.iter().fold(record.path.clone(), |line, arg| line + " " + arg),
        created: record.created.rfc3339(),
        host: nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned(),
        ..Subject::default()
    };
    let mut subject = driver.selection.describe(subject, &record.config)?;
    if let Some(queue) = queue(options, record) {
        queue.prepare(config, &driver, &subject)?;
    } else if driver.selection.tag.is_some() {
        subject.attributes.insert("tag".to_owned(), subject.tag);
    }
    Ok(LogConfig::JsonFile {
        path,
        max_size_bytes: Some(driver.rotation.size_bytes),
        max_files: driver.rotation.files,
        compress: driver.rotation.compress,
        attrs: subject.attributes,
    })
}

/// Opens a container's log. With `follow`, the stream continues until `ended` becomes true and all
/// entries have been read.
pub(crate) fn read(
    info: &ContainerInfo,
    options: &LogOptions,
    ended: tokio::sync::watch::Receiver<bool>,
) -> Result<Log> {
    let hidden = matches!(info.config.host.log.parse(), Ok(Some(driver)) if !driver.readable);
    let (Some(path), false) = (&info.log_path, hidden) else {
        return Err(EngineError::unsupported(
            "reading the log",
            "configured logging driver does not support reading",
        ));
    };
    open(info.id, path, options, ended)
}

impl Log {
    /// Opens the files of a [`crate::RemovedLog`], wherever they are now.
    ///
    /// # Errors
    /// No stream was chosen.
    pub fn of_removed(id: ContainerId, path: &Path, options: &LogOptions) -> Result<Self> {
        open(id, path, options, tokio::sync::watch::channel(true).1)
    }
}

fn open(
    container: ContainerId,
    path: &Path,
    options: &LogOptions,
    ended: tokio::sync::watch::Receiver<bool>,
) -> Result<Log> {
    if !options.stdout && !options.stderr {
        return Err(EngineError::invalid("logs", "you must choose at least one stream"));
    }
    let wanted = logs::LogOptions {
        tail: options.tail.map(|lines| lines as u64),
        since: options.since,
        until: options.until,
        stdout: options.stdout,
        stderr: options.stderr,
        follow: options.follow,
    };
    let reader = logs::read_logs(path, wanted, ended).map_err(|err| unreadable_log(&err))?;
    Ok(Log { container, reader, end: None })
}
