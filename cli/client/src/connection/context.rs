//! Contexts: named daemon endpoints. They are kept in the same store that Docker's client and its
//! plugins use.

use super::access_port::PortAccess;
use super::config;
use super::dial::Endpoint;
use super::tls::{self, TlsFiles};
use crate::error::{CliError, Result};
use crate::json::text;
use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The name of the default context. It is not stored, but derived from flags and the environment.
pub(crate) const DEFAULT: &str = "default";

/// The `Metadata` key under which a login stores its access port's pin. Docker's client preserves
/// that key.
const PIN_KEY: &str = "ShoalPin";

pub(crate) struct Context {
    /// `meta.json`, an object. Fields of other programs are preserved.
    pub(crate) meta: Value,
    /// The content of each of the [`tls::FILES`] that this context has.
    pub(crate) files: BTreeMap<&'static str, Vec<u8>>,
    /// A login's token. It is stored next to `meta.json`, because Docker's client warns about
    /// unknown files among the TLS files.
    token: Option<String>,
}

/// The part of a `meta.json` that contains the context's address.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Addressed {
    name: String,
    endpoints: Endpoints,
}

#[derive(Deserialize)]
struct Endpoints {
    docker: DockerEndpoint,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerEndpoint {
    host: String,
}

impl Context {
    pub(crate) fn new(name: &str, endpoint: &Endpoint) -> Result<Self> {
        let skip = endpoint.tls.as_ref().is_some_and(|tls| !tls.verify);
        let docker = json!({"Host": endpoint.host, "SkipTLSVerify": skip});
        let mut meta = json!({"Name": name, "Metadata": {}, "Endpoints": {"docker": docker}});
        let files = endpoint.tls.as_ref().map(TlsFiles::read).transpose()?.unwrap_or_default();
        if let Some(pin) = endpoint.port.as_ref().and_then(|port| port.pin().ok()?) {
            meta["Metadata"][PIN_KEY] = pin.into();
        }
        let token = match &endpoint.port {
            Some(PortAccess::Token(token)) => Some(token.clone()),
            _ => None,
        };
        Ok(Self { meta, files, token })
    }

    /// A context that was read from an archive.
    pub(crate) const fn imported(meta: Value, files: BTreeMap<&'static str, Vec<u8>>) -> Self {
        Self { meta, files, token: None }
    }

    /// Points this context at the daemon of `other`, and takes over its credentials.
    pub(crate) fn lead_to(&mut self, mut other: Self) {
        self.meta["Endpoints"]["docker"] = other.meta["Endpoints"]["docker"].take();
        if let Some(metadata) = self.meta["Metadata"].as_object_mut() {
            metadata.remove(PIN_KEY);
        }
        if let Some(pin) = other.meta["Metadata"].get(PIN_KEY) {
            self.meta["Metadata"][PIN_KEY] = pin.clone();
        }
        (self.files, self.token) = (other.files, other.token);
    }

    pub(crate) fn load(name: &str) -> Result<Self> {
        if !exists(name) {
            let text = format!("context \"{name}\": context not found: see `context ls`");
            return Err(CliError::Refused(text));
        }
        let files = TlsFiles::in_dir(&certificates(name), true).read()?;
        let path = token_file(name);
        let token = match std::fs::read_to_string(&path) {
            Err(err) if err.kind() == ErrorKind::NotFound => None,
            read => Some(read.map_err(CliError::file("read", &path))?),
        };
        Ok(Self { meta: read_meta(&dir("meta", name))?, files, token })
    }

    /// The daemon of a stored context.
    pub(crate) fn endpoint(&self) -> Endpoint {
        let docker = &self.meta["Endpoints"]["docker"];
        let skip = docker["SkipTLSVerify"] == true;
        let tls = TlsFiles::in_dir(&certificates(text(&self.meta["Name"])), !skip);
        let pinned = self.meta["Metadata"][PIN_KEY].as_str().map(str::to_owned);
        Endpoint {
            host: text(&docker["Host"]).to_owned(),
            port: self.token.clone().map(PortAccess::Token).or(pinned.map(PortAccess::Pinned)),
            tls: (skip || !self.files.is_empty()).then_some(tls),
        }
    }

    pub(crate) fn with_host(mut self, host: &str) -> Self {
        if let Some(stored) = self.meta.pointer_mut("/Endpoints/docker/Host") {
            *stored = host.into();
        }
        self
    }

    /// Saves the context under `name`. The certificates are written first, so that a context is
    /// never visible without them.
    pub(crate) fn save_as(mut self, name: &str) -> Result<()> {
        for file in tls::FILES {
            let path = certificates(name).join(file);
            match self.files.get(file) {
                Some(bytes) => config::write_private(&path, bytes)?,
                None => removed(std::fs::remove_file(&path), &path)?,
            }
        }
        let path = token_file(name);
        match &self.token {
            Some(token) => config::write_private(&path, token.as_bytes())?,
            None => removed(std::fs::remove_file(&path), &path)?,
        }
        self.meta["Name"] = name.into();
        config::write_private(
            &dir("meta", name).join("meta.json"),
            self.meta.to_string().as_bytes(),
        )
    }
}

/// The directory of one part of a context: `meta` or `tls`.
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

/// Returns the address of each stored context that points to a daemon, keyed by context name.
pub(crate) fn addresses() -> Result<BTreeMap<String, String>> {
    let all = list()?.into_iter().filter_map(|meta| Addressed::deserialize(meta).ok());
    Ok(all.map(|context| (context.name, context.endpoints.docker.host)).collect())
}

pub(crate) fn remove(name: &str) -> Result<()> {
    let dirs = [dir("meta", name), dir("tls", name)];
    dirs.iter().try_for_each(|dir| removed(std::fs::remove_dir_all(dir), dir))
}

/// Parses a `meta.json`, and ensures that its `Metadata` and `Endpoints` can be written to.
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

fn token_file(name: &str) -> PathBuf {
    dir("meta", name).join("token")
}

/// The directory that Docker's client takes as `DOCKER_CERT_PATH`.
pub(crate) fn certificates(name: &str) -> PathBuf {
    dir("tls", name).join("docker")
}

fn removed(outcome: io::Result<()>, path: &Path) -> Result<()> {
    match outcome {
        Err(err) if err.kind() == ErrorKind::NotFound => Ok(()),
        other => other.map_err(CliError::file("remove", path)),
    }
}
