//! Named daemons, in the store that Docker's client and its plugins use too.

use super::config;
use super::dial::Endpoint;
use super::tls::{self, TlsFiles};
use crate::error::{CliError, Result};
use crate::json::text;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The context that is not stored: flags and environment make it.
pub(crate) const DEFAULT: &str = "default";

pub(crate) struct Context {
    /// `meta.json`, an object. Fields of other programs are preserved.
    pub(crate) meta: Value,
    /// The content of those of [`tls::FILES`] that it has.
    pub(crate) files: BTreeMap<&'static str, Vec<u8>>,
}

impl Context {
    pub(crate) fn new(name: &str, endpoint: &Endpoint) -> Result<Self> {
        let skip = endpoint.tls.as_ref().is_some_and(|tls| !tls.verify);
        let docker = json!({"Host": endpoint.host, "SkipTLSVerify": skip});
        let meta = json!({"Name": name, "Metadata": {}, "Endpoints": {"docker": docker}});
        let files = endpoint.tls.as_ref().map(TlsFiles::read).transpose()?.unwrap_or_default();
        Ok(Self { meta, files })
    }

    pub(crate) fn load(name: &str) -> Result<Self> {
        if !exists(name) {
            let text = format!("context \"{name}\": context not found: see `context ls`");
            return Err(CliError::Refused(text));
        }
        let files = TlsFiles::in_dir(&certificates(name), true).read()?;
        Ok(Self { meta: read_meta(&dir("meta", name))?, files })
    }

    /// The daemon of a stored context.
    pub(crate) fn endpoint(&self) -> Endpoint {
        let docker = &self.meta["Endpoints"]["docker"];
        let skip = docker["SkipTLSVerify"] == true;
        let tls = TlsFiles::in_dir(&certificates(text(&self.meta["Name"])), !skip);
        Endpoint {
            host: text(&docker["Host"]).to_owned(),
            tls: (skip || !self.files.is_empty()).then_some(tls),
        }
    }

    pub(crate) fn with_host(mut self, host: &str) -> Self {
        if let Some(stored) = self.meta.pointer_mut("/Endpoints/docker/Host") {
            *stored = host.into();
        }
        self
    }

    /// Certificates go first: a context must never be seen without them.
    pub(crate) fn save_as(mut self, name: &str) -> Result<()> {
        for file in tls::FILES {
            let path = certificates(name).join(file);
            match self.files.get(file) {
                Some(bytes) => config::write_private(&path, bytes)?,
                None => removed(std::fs::remove_file(&path), &path)?,
            }
        }
        self.meta["Name"] = name.into();
        config::write_private(
            &dir("meta", name).join("meta.json"),
            self.meta.to_string().as_bytes(),
        )
    }
}

/// The folder of one part of a context: `meta` or `tls`.
pub(crate) fn dir(part: &str, name: &str) -> PathBuf {
    config::dir().join(format!("contexts/{part}/{}", hex::encode(Sha256::digest(name))))
}

pub(crate) fn exists(name: &str) -> bool {
    dir("meta", name).join("meta.json").exists()
}

/// The `meta.json` of every stored context.
pub(crate) fn list() -> Result<Vec<Value>> {
    let entries = std::fs::read_dir(config::dir().join("contexts/meta")).into_iter().flatten();
    let dirs = entries.flatten().map(|entry| entry.path());
    dirs.filter(|dir| dir.join("meta.json").exists()).map(|dir| read_meta(&dir)).collect()
}

pub(crate) fn remove(name: &str) -> Result<()> {
    let dirs = [dir("meta", name), dir("tls", name)];
    dirs.iter().try_for_each(|dir| removed(std::fs::remove_dir_all(dir), dir))
}

/// Reads a `meta.json`, whose `Metadata` and `Endpoints` can then be written to.
pub(crate) fn parse_meta(bytes: &[u8]) -> io::Result<Value> {
    let meta: Value = serde_json::from_slice(bytes)?;
    let described = meta["Metadata"].is_object() || meta["Metadata"].is_null();
    let whole = described && meta["Endpoints"].is_object();
    whole.then_some(meta).ok_or_else(|| io::Error::other("it does not describe a context"))
}

fn read_meta(dir: &Path) -> Result<Value> {
    let path = dir.join("meta.json");
    std::fs::read(&path).and_then(|bytes| parse_meta(&bytes)).map_err(CliError::file("read", &path))
}

fn certificates(name: &str) -> PathBuf {
    dir("tls", name).join("docker")
}

fn removed(outcome: io::Result<()>, path: &Path) -> Result<()> {
    match outcome {
        Err(err) if err.kind() == ErrorKind::NotFound => Ok(()),
        other => other.map_err(CliError::file("remove", path)),
    }
}
