//! Parses a log driver's name and options. This module does no I/O.

use super::collector::Collector;
use super::options::{Options, invalid};
use super::subject::Selection;
use crate::config::LogConfig;
use crate::error::{EngineError, ErrorKind, Result};
use crate::options::EngineOptions;

/// The names of all log drivers except `none`.
pub const LOG_DRIVERS: [&str; 6] = ["fluentd", "gelf", "journald", "json-file", "local", "syslog"];

/// The size limit of all files of a `json-file` log together, unless `max-size` is set.
const JSON_FILE_BYTES: u64 = 100 << 20;
/// Docker's rotation limits for the driver `local`, and for the local cache of drivers that send to
/// a collector.
const LOCAL: Rotation = Rotation { size_bytes: 20 << 20, files: 5, compress: true };

pub(crate) struct Driver {
    pub(crate) rotation: Rotation,
    pub(crate) selection: Selection,
    /// Whether `logs` may read the log files.
    pub(crate) readable: bool,
    pub(super) collector: Option<Collector>,
}

pub(crate) struct Rotation {
    pub(crate) size_bytes: u64,
    pub(crate) files: u32,
    pub(crate) compress: bool,
}

impl LogConfig {
    /// Fills in the daemon's default driver. The daemon's default options are filled in too if the
    /// container uses the same driver.
    #[must_use]
    pub fn with_defaults(&self, daemon: &EngineOptions) -> Self {
        let driver = if self.driver.is_empty() { &daemon.log_driver } else { &self.driver };
        let mut options = daemon.log_options.clone();
        let mut merged = Self { driver: driver.clone(), options: [].into() };
        options.retain(|key, _| {
            *driver == daemon.log_driver || (merged.forwards() && key.starts_with("cache-"))
        });
        merged.options = options.into_iter().chain(self.options.clone()).collect();
        merged
    }

    /// Checks driver and options, but no files and no connections.
    pub fn check(&self) -> Result<()> {
        self.parse().map(drop)
    }

    pub(crate) fn forwards(&self) -> bool {
        !matches!(self.driver.as_str(), "" | "none" | "json-file" | "local")
    }

    /// Parses the configuration. Returns `None` for the driver `none`, which accepts any option.
    pub(crate) fn parse(&self) -> Result<Option<Driver>> {
        let name = self.driver.as_str();
        let options = &mut Options(self.options.clone());
        if name == "none" {
            return Ok(None);
        }
        let cache = rotation(options, "cache-", LOCAL)?;
        let (rotation, collector) = match name {
            "json-file" => (json_file_rotation(options)?, None),
            "local" => (rotation(options, "", LOCAL)?, None),
            "journald" => (cache, Some(Collector::journald())),
            "syslog" => (cache, Some(Collector::syslog(options)?)),
            "gelf" => (cache, Some(Collector::gelf(options)?)),
            "fluentd" => (cache, Some(Collector::fluentd(options)?)),
            _ => {
                // The message can't list the valid drivers, because clients compare its whole text.
                // `info` lists them.
                let message = format!("logger: no log driver named '{name}' is registered");
                return Err(EngineError::refused(ErrorKind::InvalidArgument, message));
            }
        };
        let uncached = options.switch("cache-disabled")? == Some(true);
        let readable = !uncached || !self.forwards() || name == "journald";
        // The log files are the buffer in both modes, so `mode` and `max-buffer-size` are only
        // validated.
        let blocks = options.choice("mode", &["blocking", "non-blocking"])? != Some(1);
        if options.size("max-buffer-size")?.is_some() && blocks {
            return Err(invalid(
                "max-buffer-size",
                "it is only supported with 'mode=non-blocking'",
            ));
        }
        let selection = Selection::parse(options)?;
        match options.0.keys().next() {
            Some(key) => {
                Err(invalid(key, &format!("unknown log opt '{key}' for {name} log driver")))
            }
            None => Ok(Some(Driver { rotation, selection, readable, collector })),
        }
    }
}

/// Returns the rotation settings for `json-file`. If `max-size` is set, it has Docker's meaning,
/// with one file by default. Without `max-size`, Docker's log is unlimited, whereas here all files
/// together are limited to [`JSON_FILE_BYTES`].
fn json_file_rotation(options: &mut Options) -> Result<Rotation> {
    let has_size = options.0.get("max-size").is_some_and(|size| !size.is_empty());
    let files = if has_size { 1 } else { LOCAL.files };
    let default = Rotation { size_bytes: JSON_FILE_BYTES, files, compress: false };
    let mut rotation = rotation(options, "", default)?;
    if !has_size {
        rotation.size_bytes /= u64::from(rotation.files);
    }
    Ok(rotation)
}

fn rotation(options: &mut Options, prefix: &str, default: Rotation) -> Result<Rotation> {
    let [size_key, files_key, compress_key] =
        ["max-size", "max-file", "compress"].map(|key| format!("{prefix}{key}"));
    let size_bytes = options.size(&size_key)?.unwrap_or(default.size_bytes);
    let files = options.number(&files_key)?.unwrap_or(default.files);
    let compress = options.switch(&compress_key)?;
    if files == 0 {
        return Err(invalid(&files_key, "it cannot be less than 1"));
    }
    if compress == Some(true) && (files < 2 || size_bytes == u64::MAX) {
        let reason = "compress cannot be true when max-file is less than 2 or max-size is not set";
        return Err(invalid(&compress_key, reason));
    }
    Ok(Rotation { size_bytes, files, compress: files > 1 && compress.unwrap_or(default.compress) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(line: &str) -> LogConfig {
        let pairs = line.split(' ').filter_map(|word| word.split_once('='));
        let options = pairs.map(|(key, value)| (key.into(), value.into())).collect();
        LogConfig { driver: line.split(' ').next().unwrap().into(), options }
    }

    #[test]
    fn a_log_holds_100_mib_unless_its_size_is_set() {
        for (line, size_bytes, files) in [
            ("json-file", 20 << 20, 5),
            ("json-file compress=true max-size=", 20 << 20, 5),
            ("json-file max-file=2", 50 << 20, 2),
            ("json-file max-size=1g", 1 << 30, 1),
            ("json-file max-size=-1", u64::MAX, 1),
            ("local", 20 << 20, 5),
            ("journald", 20 << 20, 5),
        ] {
            let rotation = config(line).parse().unwrap().unwrap().rotation;
            assert_eq!((rotation.size_bytes, rotation.files), (size_bytes, files), "{line}");
        }
    }

    #[test]
    fn options_are_checked_for_their_driver() {
        for (line, error) in [
            (
                "json-file max-size=1m max-file=3 compress=true labels=a env-regex=^A tag={{.Name}}",
                "",
            ),
            ("local max-file=1 mode=non-blocking max-buffer-size=4m", ""),
            ("syslog syslog-address=tcp+tls://[::1] syslog-facility=23 cache-max-size=1m", ""),
            ("fluentd fluentd-address=logs fluentd-async=true fluentd-retry-wait=2s", ""),
            ("none anything=1", ""),
            ("splunk", "no log driver named 'splunk'"),
            ("syslog max-size=1m", "unknown log opt 'max-size' for syslog log driver"),
            ("syslog syslog-address=http://x", "syslog-address"),
            ("gelf", "gelf-address is a required parameter"),
            ("gelf gelf-address=udp://x", "HOST:PORT"),
            ("gelf gelf-address=tcp://x:1 gelf-compression-type=gzip", "only supported on UDP"),
            ("json-file max-size=big", "a size"),
            ("json-file max-size=1m compress=true", "max-file is less than 2"),
            ("json-file max-buffer-size=1m", "non-blocking"),
            ("journald labels-regex=(", "regular expression"),
            ("journald tag={{.Name", "tag"),
        ] {
            let message = config(line).check().err().map(|err| err.to_string()).unwrap_or_default();
            assert!(
                message.contains(error) && message.is_empty() == error.is_empty(),
                "{line}: {message}"
            );
        }
    }
}
