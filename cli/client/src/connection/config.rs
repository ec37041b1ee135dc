//! The user's settings, where `docker` keeps them too: `~/.docker/config.json` and the environment.

use crate::error::{CliError, Result};
use serde_json::{Map, Value};
use shoal_atomic_file::Durability;
use shoal_model::primitives::error::chain;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// An environment variable, unless it is empty.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Returns the configuration directory. `given` is the value of `--config`. The result of the first
/// call is cached, and later calls return it.
pub(crate) fn choose_dir(given: Option<&Path>) -> &'static Path {
    static DIR: OnceLock<PathBuf> = OnceLock::new();
    DIR.get_or_init(|| {
        let named = given.map(PathBuf::from).or(variable("DOCKER_CONFIG").map(PathBuf::from));
        // Never fall back to the working directory: its files are untrusted, and the settings can
        // name programs to run.
        let home = || PathBuf::from(variable("HOME").unwrap_or_else(|| "/".to_owned()));
        named.unwrap_or_else(|| home().join(".docker"))
    })
}

pub(crate) fn dir() -> &'static Path {
    choose_dir(None)
}

/// Returns one setting, or null. An unreadable file causes a warning, and does not fail the
/// command.
pub(crate) fn setting(key: &str) -> &'static Value {
    static ALL: OnceLock<Value> = OnceLock::new();
    &ALL.get_or_init(|| {
        let file = ConfigFile::load().inspect_err(|err| eprintln!("WARNING: {}", chain(err)));
        file.map_or(Value::Null, |file| file.content.into())
    })[key]
}

/// Replaces a file, and makes its directory if need be. Only the owner can read it.
pub(crate) fn write_private(path: &Path, bytes: &[u8]) -> Result<()> {
    std::fs::create_dir_all(path.parent().unwrap_or(path))
        .and_then(|()| shoal_atomic_file::replace(path, bytes, 0o600, Durability::Synced))
        .map_err(CliError::file("write", path))
}

/// The file of the user's settings. Its other content is preserved.
pub(crate) struct ConfigFile {
    pub(crate) path: PathBuf,
    pub(crate) content: Map<String, Value>,
}

impl ConfigFile {
    pub(crate) fn load() -> Result<Self> {
        let path = dir().join("config.json");
        let content = match std::fs::read(&path) {
            Ok(bytes) if bytes.is_empty() => Ok(Map::new()),
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(Into::into),
            Err(err) if err.kind() == std::io::ErrorKind::NotFound => Ok(Map::new()),
            Err(err) => Err(err),
        };
        Ok(Self { content: content.map_err(CliError::file("read", &path))?, path })
    }

    pub(crate) fn save(&self) -> Result<()> {
        write_private(&self.path, format!("{:#}\n", Value::from(self.content.clone())).as_bytes())
    }
}
