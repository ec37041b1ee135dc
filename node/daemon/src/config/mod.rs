//! Flags and `daemon.json`, with Docker's names and meanings. One table describes both.
//!
//! Loading the configuration has no side effects on the machine, so the same code is used for
//! `--validate` and for a reload.

mod containers;
mod file;
mod foreign;
mod general;
mod network;
mod setting;
#[cfg(test)]
mod tests;

pub use setting::{Setting, Shape};

use crate::options::{DaemonOptions, Program};
use setting::{Effect, ValueError};
use shoal_http::mask_credentials;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Returns all of the daemon's settings.
pub fn settings() -> impl Iterator<Item = &'static Setting> {
    [general::TABLE, network::TABLE, containers::TABLE, foreign::TABLE].into_iter().flatten()
}

/// The daemon's command line.
#[derive(Debug, Clone)]
pub struct Invocation {
    pub program: Program,
    /// A configuration file that was named explicitly. Unlike the default file, it must exist.
    pub config_file: Option<PathBuf>,
    /// Only check the configuration.
    pub validate: bool,
    /// Only stop the containers that an earlier daemon has left running.
    pub stop_containers: bool,
    /// The values of the flags, keyed by flag name. A switch has the value `true` or `false`.
    pub flags: BTreeMap<&'static str, Vec<String>>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    #[error("invalid argument for --{flag}: {reason}")]
    Flag { flag: &'static str, reason: String },
    #[error("unable to configure the {daemon} with file {path}: {reason}")]
    File { daemon: &'static str, path: PathBuf, reason: String },
    #[error("invalid configuration: `{key}`: {reason}")]
    Combination { key: &'static str, reason: String },
}

/// Why the entries of `daemon.json` were rejected.
#[derive(Debug, thiserror::Error)]
enum EntryError {
    #[error("line {line}: {}", unknown(.key))]
    Unknown { line: usize, key: String },
    #[error("line {line}: `{key}`: {why}")]
    Shape { line: usize, key: &'static str, why: ValueError },
    #[error("line {line}: `{key}`: {why}")]
    Value { line: usize, key: &'static str, why: RefusedValue },
    #[error(
        "line {lines}: the following directives are specified both as a flag and in the configuration file: {conflicts}"
    )]
    AlsoFlags { lines: String, conflicts: String },
}

/// A value that is invalid for its setting.
#[derive(Debug, thiserror::Error)]
#[error("\"{shown}\": {why}")]
struct RefusedValue {
    /// The value without its credentials.
    shown: String,
    why: ValueError,
}

/// The configuration merged from the flags and the file.
pub(crate) struct Config {
    pub(crate) options: DaemonOptions,
    /// The values that were given, by the setting's key.
    given: BTreeMap<&'static str, Vec<String>>,
}

impl Config {
    pub(crate) fn load(invocation: &Invocation) -> Result<Self, ConfigError> {
        let named = invocation.config_file.clone();
        let path = named.clone().unwrap_or_else(|| invocation.program.config_file().into());
        let daemon = invocation.program.description();
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(err) if err.kind() == std::io::ErrorKind::NotFound && named.is_none() => {
                String::new()
            }
            Err(_) if path.as_os_str().is_empty() => String::new(),
            Err(err) => return Err(ConfigError::File { daemon, path, reason: err.to_string() }),
        };
        let mut config = Self { options: DaemonOptions::new(invocation.program), given: [].into() };
        for setting in settings() {
            if let Some(values) = invocation.flags.get(setting.flag) {
                let taken = config.take(setting, values.clone());
                taken.map_err(|err| ConfigError::Flag {
                    flag: setting.flag,
                    reason: err.to_string(),
                })?;
            }
        }
        let in_file = |reason| ConfigError::File { daemon, path: path.clone(), reason };
        let entries = file::entries(&text).map_err(|err| in_file(err.to_string()))?;
        config.take_file(&entries).map_err(|err| in_file(err.to_string()))?;
        config.options.complete().map_err(|(key, reason)| {
            match entries.iter().find(|entry| entry.key == key) {
                Some(entry) => in_file(format!("line {}: `{key}`: {reason}", entry.line)),
                None => ConfigError::Combination { key, reason },
            }
        })?;
        Ok(config)
    }

    fn take_file(&mut self, entries: &[file::Entry]) -> Result<(), EntryError> {
        let mut conflicts = Vec::new();
        let mut lines = Vec::new();
        for file::Entry { key, value, line } in entries {
            let setting = settings().find(|setting| setting.key == key);
            let setting =
                setting.ok_or_else(|| EntryError::Unknown { line: *line, key: key.clone() })?;
            let values = (setting.spell)(value).map_err(|why| EntryError::Shape {
                line: *line,
                key: setting.key,
                why,
            })?;
            if let Some(flag) = self.given.get(setting.key) {
                let flag = shown(setting, flag);
                let file = shown(setting, &values);
                conflicts.push(format!("{key}: (from flag: {flag}, from file: {file})"));
                lines.push(line.to_string());
                continue;
            }
            self.take(setting, values).map_err(|why| EntryError::Value {
                line: *line,
                key: setting.key,
                why,
            })?;
        }
        if conflicts.is_empty() {
            return Ok(());
        }
        lines.dedup();
        Err(EntryError::AlsoFlags { lines: lines.join(", "), conflicts: conflicts.join(", ") })
    }

    fn take(&mut self, setting: &Setting, values: Vec<String>) -> Result<(), RefusedValue> {
        // For a single-valued setting, an empty value selects the default.
        for value in values.iter().filter(|value| !value.is_empty() || setting.shape == Shape::Many)
        {
            let outcome = match setting.effect {
                Effect::Apply(apply) => apply(&mut self.options, value),
                Effect::Refuse(harmless) if !harmless.contains(&value.as_str()) => {
                    Err(ValueError::Unsupported { help: setting.help })
                }
                Effect::Refuse(_) | Effect::Warn(_) | Effect::None => Ok(()),
            };
            outcome.map_err(|why| RefusedValue { shown: mask_credentials(value), why })?;
        }
        self.given.insert(setting.key, values);
        Ok(())
    }

    /// Returns the configured values that the daemon accepts but does not honour.
    fn not_honoured(&self) -> impl Iterator<Item = (&'static Setting, &str)> {
        settings().flat_map(|setting| {
            let values = self.given.get(setting.key).into_iter().flatten().map(String::as_str);
            let differs = |value: &&str| matches!(setting.effect, Effect::Warn(harmless) if !harmless.contains(value));
            values.filter(|value| !value.is_empty()).filter(differs).map(move |value| (setting, value))
        })
    }

    /// Logs the settings that are not honoured or make no difference here, and those that override
    /// the environment.
    pub(crate) fn report(&self) {
        for (Setting { key, help, .. }, value) in self.not_honoured() {
            tracing::warn!(setting = *key, value, reason = *help, "a setting is not honoured");
        }
        for setting in settings().filter(|setting| matches!(setting.effect, Effect::None)) {
            if self.given.contains_key(setting.key) {
                tracing::info!(
                    setting = setting.key,
                    reason = setting.help,
                    "a setting has no effect"
                );
            }
        }
        for feature in self.options.features.keys().filter(|name| *name != "cdi") {
            tracing::info!(feature, "a feature has no effect");
        }
        for (name, value) in self.options.registries.proxies.variables() {
            for name in [name.to_owned(), name.to_lowercase()] {
                let differs = |old: String| !old.is_empty() && !value.is_empty() && old != value;
                if std::env::var(&name).is_ok_and(differs) {
                    tracing::warn!(
                        name,
                        "overriding existing proxy variable with value from configuration"
                    );
                }
            }
        }
    }

    /// Returns the keys whose values have changed since the daemon started, and that a reload does
    /// not apply.
    pub(crate) fn awaiting_restart(&self, first: &Self) -> Vec<&'static str> {
        let fixed = settings().filter(|setting| setting.has_effect() && !setting.reloads);
        let keys = fixed.map(|setting| setting.key);
        keys.filter(|key| self.given.get(key) != first.given.get(key)).collect()
    }

    /// The settings that a reload applies, without credentials.
    pub(crate) fn reloadable(&self) -> BTreeMap<String, String> {
        let mut all = BTreeMap::new();
        for setting in settings().filter(|setting| setting.reloads) {
            let values = self.given.get(setting.key).map_or(&[][..], Vec::as_slice);
            if !values.is_empty() || setting.shape == Shape::Many {
                all.insert(setting.key.to_owned(), shown(setting, values));
            }
        }
        all.insert("debug".into(), self.options.debug.to_string());
        all.insert("live-restore".into(), self.options.live_restore.to_string());
        all.insert("shutdown-timeout".into(), self.options.shutdown_timeout_s.to_string());
        all
    }
}

fn shown(setting: &Setting, values: &[String]) -> String {
    match setting.shape {
        Shape::Many => serde_json::Value::from(values).to_string(),
        Shape::One | Shape::Switch => mask_credentials(&values.concat()),
    }
}

fn unknown(key: &str) -> String {
    let spelling = key.to_lowercase().replace('_', "-");
    let meant = settings().find(|setting| [setting.flag, setting.key].contains(&spelling.as_str()));
    let hint =
        meant.map(|setting| format!("; did you mean `{}`?", setting.key)).unwrap_or_default();
    format!("the following directives don't match any configuration option: {key}{hint}")
}
