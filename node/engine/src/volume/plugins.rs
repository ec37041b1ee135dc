//! Docker's volume plugins: finding them, and their protocol (JSON over HTTP, version 1).
//!
//! No actor waits for a call, so a plugin that hangs delays only its own volumes.

use crate::error::{EngineError, ErrorKind, Result, chain};
use bytes::Bytes;
use futures_util::future::join_all;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_util::rt::TokioIo;
use parking_lot::{Mutex, MutexGuard};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use shoal_model::Labels;
use shoal_model::primitives::error::printable;
use shoal_model::volume::VolumePlugin;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};

/// Where Docker looks for sockets and spec files.
const DOCKER_DIRS: [&str; 3] =
    ["/run/docker/plugins", "/etc/docker/plugins", "/usr/lib/docker/plugins"];
/// The longest wait for a plugin to make, mount or remove a volume, as in Docker.
const WORK_TIMEOUT: Duration = Duration::from_secs(120);
/// The timeout for a plugin query, such as a listing, that also delays the users of other volumes.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a mount waits for a missing plugin to start, as in Docker.
const START_TIMEOUT: Duration = Duration::from_secs(15);
/// How often a mount checks whether a missing plugin has started.
const START_PERIOD: Duration = Duration::from_millis(250);
const ANSWER_BYTES_MAX: usize = 8 << 20;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The volume plugins of this machine. Clones share the cached state about the plugins.
#[derive(Debug, Clone, Default)]
pub(crate) struct Plugins {
    greetings: Arc<Mutex<BTreeMap<String, Greeting>>>,
    /// The volumes in each plugin's most recent listing.
    listed: Arc<Mutex<BTreeMap<String, BTreeSet<String>>>>,
}

/// The handshake with a plugin.
#[derive(Debug)]
struct Greeting {
    /// The inode and the change time of the plugin's file. They reveal a restart of the plugin,
    /// because it then creates a new socket.
    file: (u64, i64, i64),
    is_running: bool,
    /// The handshake result. It is `None` until the plugin has responded, and `Some(None)` if it is
    /// not a volume plugin.
    plugin: Option<Option<VolumePlugin>>,
}

/// A plugin's socket or spec file.
#[derive(Debug, Clone)]
pub(crate) struct Plugin {
    pub(crate) name: String,
    file: PathBuf,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Question<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    opts: Option<&'a Labels>,
    #[serde(rename = "ID", skip_serializing_if = "Option::is_none")]
    id: Option<&'a str>,
}

/// The fields of all plugin responses, as [`decode`] returns them.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Answer {
    err: Option<String>,
    implements: Option<Vec<String>>,
    capabilities: Option<Capabilities>,
    mountpoint: Option<PathBuf>,
    volume: Option<Named>,
    volumes: Option<Vec<Named>>,
}

impl Answer {
    fn is_good(&self) -> bool {
        self.err.as_ref().is_none_or(String::is_empty)
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Capabilities {
    scope: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Named {
    name: String,
}

#[derive(Default, Deserialize)]
struct JsonSpec {
    #[serde(rename = "addr")]
    address: String,
    #[serde(rename = "tlsconfig")]
    tls: Option<serde::de::IgnoredAny>,
}

impl Plugins {
    /// Returns the plugin with this name, after it has confirmed that it provides volumes.
    pub(crate) async fn find(&self, name: &str) -> Result<Plugin> {
        let Some(plugin) = self.scan().into_iter().find(|it| it.name == name) else {
            let message = format!(
                "plugin {name:?} not found: start it with its socket in `{}`, or with a spec file in `{}`",
                DOCKER_DIRS[0], DOCKER_DIRS[1]
            );
            return Err(EngineError::PluginAbsent { kind: ErrorKind::NotFound, message });
        };
        let absent = |err: EngineError| EngineError::PluginAbsent {
            kind: err.kind(),
            message: err.to_string(),
        };
        if !plugin.provides_volumes(WORK_TIMEOUT).await.map_err(absent)? {
            return Err(EngineError::bad_setting(format!(
                "plugin {name:?} is not a volume driver"
            )));
        }
        Ok(plugin)
    }

    /// Like [`Self::find`], but gives the plugin [`START_TIMEOUT`] to start.
    pub(crate) async fn find_soon(&self, name: &str) -> Result<Plugin> {
        let deadline = tokio::time::Instant::now() + START_TIMEOUT;
        loop {
            match self.find(name).await {
                Err(EngineError::PluginAbsent { .. }) if tokio::time::Instant::now() < deadline => {
                    tokio::time::sleep(START_PERIOD).await;
                }
                found => return found,
            }
        }
    }

    /// Checks that the plugin is among the [known](Self::known) ones. It never waits.
    pub(crate) fn check_known(&self, name: &str) -> Result<()> {
        if self.known().iter().any(|plugin| plugin.name == name) {
            return Ok(());
        }
        let message = format!("volume plugin `{name}` does not respond on this node");
        Err(EngineError::PluginAbsent { kind: ErrorKind::Unavailable, message })
    }

    /// Returns the volume plugins that have responded so far, sorted by name. This never waits, so
    /// a new plugin appears only in a later call.
    pub(crate) fn known(&self) -> Vec<VolumePlugin> {
        let found = self.scan();
        let mut greetings = self.greetings();
        greetings.retain(|name, _| found.iter().any(|it| it.name == *name));
        for plugin in found {
            let Ok(meta) = plugin.file.metadata() else { continue };
            let file = (meta.ino(), meta.ctime(), meta.ctime_nsec());
            let fresh = Greeting { file, is_running: false, plugin: None };
            let greeting = greetings.entry(plugin.name.clone()).or_insert(fresh);
            if !greeting.is_running && (greeting.plugin.is_none() || greeting.file != file) {
                greeting.is_running = true;
                drop(shoal_spawn::spawn(self.clone().greet(plugin, file)));
            }
        }
        greetings.values().filter_map(|it| it.plugin.clone().flatten()).collect()
    }

    /// Returns the names of each plugin's volumes. If a plugin does not respond in time, its
    /// previous listing is used.
    pub(crate) async fn list(&self) -> Vec<(String, BTreeSet<String>)> {
        let list = async |plugin: Plugin| (plugin.name.clone(), self.names(&plugin).await);
        join_all(self.scan().into_iter().map(list)).await
    }

    /// Returns the name of a plugin that has this volume. An unresponsive plugin still counts if it
    /// has listed the volume before. Otherwise an empty local volume would be created under that
    /// name.
    pub(crate) async fn owner(&self, volume: &str) -> Option<String> {
        let has = async |plugin: Plugin| {
            let question = Question { name: Some(volume), ..Question::default() };
            let asked = plugin.ask("Get", question);
            let (answer, names) = tokio::join!(asked, self.names(&plugin));
            let found = answer.and_then(|answer| answer.volume).is_some_and(|it| it.name == volume);
            (found || names.contains(volume)).then(|| plugin.name.clone())
        };
        join_all(self.scan().into_iter().map(has)).await.into_iter().flatten().next()
    }

    async fn names(&self, plugin: &Plugin) -> BTreeSet<String> {
        let answer = plugin.ask("List", Question::default()).await.filter(Answer::is_good);
        let mut listed = self.listed.lock();
        let names = listed.entry(plugin.name.clone()).or_default();
        if let Some(answer) = answer {
            *names = answer.volumes.into_iter().flatten().map(|it| it.name).collect();
        }
        names.clone()
    }

    async fn greet(self, plugin: Plugin, file: (u64, i64, i64)) {
        let answer = plugin.describe().await;
        self.names(&plugin).await;
        if let Some(greeting) = self.greetings().get_mut(&plugin.name) {
            greeting.is_running = false;
            if let Ok(described) = answer {
                (greeting.file, greeting.plugin) = (file, Some(described));
            }
        }
    }

    /// Finds `NAME.sock`, `NAME.spec` and `NAME.json`, including in a subdirectory `NAME`. If a
    /// name occurs several times, the first file wins.
    fn scan(&self) -> Vec<Plugin> {
        let entries = |dir: &str| std::fs::read_dir(dir).into_iter().flatten().flatten();
        let mut found = BTreeMap::new();
        for entry in DOCKER_DIRS.into_iter().flat_map(entries) {
            let inside = entry.path().join(entry.file_name());
            let inside = ["sock", "spec", "json"].map(|kind| inside.with_added_extension(kind));
            for file in std::iter::once(entry.path()).chain(inside) {
                let kind = file.extension().and_then(|extension| extension.to_str());
                if let Some(name) = file.file_stem().and_then(|stem| stem.to_str())
                    && matches!(kind, Some("sock" | "spec" | "json"))
                    && name != "local"
                    && file.metadata().is_ok_and(|metadata| !metadata.is_dir())
                {
                    found.entry(name.to_owned()).or_insert_with(|| file.clone());
                }
            }
        }
        found.into_iter().map(|(name, file)| Plugin { name, file }).collect()
    }

    fn greetings(&self) -> MutexGuard<'_, BTreeMap<String, Greeting>> {
        self.greetings.lock()
    }
}

impl Plugin {
    /// Creates a volume, unless the plugin already has it.
    pub(crate) async fn create(&self, volume: &str, options: &Labels) -> Result<()> {
        let name = Some(volume);
        if self.work("Get", Question { name, ..Question::default() }).await?.volume.is_none() {
            self.order("Create", Question { name, opts: Some(options), id: None }).await?;
        }
        Ok(())
    }

    /// Removes a volume. The plugin decides whether the volume's data is deleted too.
    pub(crate) async fn remove(&self, volume: &str) -> Result<()> {
        let question = Question { name: Some(volume), ..Question::default() };
        let Err(refusal) = self.order("Remove", question).await else { return Ok(()) };
        // The protocol has no error code for a volume that no longer exists, for example because
        // another node has removed it. So the plugin's error is reported only if the plugin still
        // lists the volume.
        let listed = self.order("List", Question::default()).await?.volumes;
        if listed.iter().flatten().any(|it| it.name == volume) { Err(refusal) } else { Ok(()) }
    }

    /// Mounts a volume under the mount id `id`, and returns the mount point.
    pub(crate) async fn mount(&self, volume: &str, id: &str) -> Result<PathBuf> {
        let question = Question { name: Some(volume), opts: None, id: Some(id) };
        let path = self
            .order("Mount", question)
            .await?
            .mountpoint
            .filter(|mountpoint| mountpoint.is_absolute());
        path.ok_or_else(|| {
            self.error("VolumeDriver.Mount", "its response contains no absolute mount point")
        })
    }

    pub(crate) async fn unmount(&self, volume: &str, id: &str) -> Result<()> {
        self.order("Unmount", Question { name: Some(volume), opts: None, id: Some(id) }).await?;
        Ok(())
    }

    async fn provides_volumes(&self, limit: Duration) -> Result<bool> {
        let answer = self.call("Plugin.Activate", Question::default(), limit).await?;
        let answer = self.accepted("Plugin.Activate", answer)?;
        Ok(answer.implements.iter().flatten().any(|it| it == "VolumeDriver"))
    }

    /// Queries the plugin's capabilities. Returns `None` if it is not a volume plugin. As in
    /// Docker, a plugin without the call `Capabilities` has the scope `local`.
    async fn describe(&self) -> Result<Option<VolumePlugin>> {
        if !self.provides_volumes(WORK_TIMEOUT).await? {
            return Ok(None);
        }
        let capabilities = self.work("Capabilities", Question::default()).await?.capabilities;
        let is_global = capabilities
            .is_some_and(|capabilities| capabilities.scope.eq_ignore_ascii_case("global"));
        Ok(Some(VolumePlugin { name: self.name.clone(), is_global }))
    }

    async fn ask(&self, verb: &str, question: Question<'_>) -> Option<Answer> {
        let method = format!("VolumeDriver.{verb}");
        let answer = self.call(&method, question, QUESTION_TIMEOUT).await;
        answer
            .inspect_err(
                |err| tracing::debug!(%err, "skipped a volume plugin because a call to it failed"),
            )
            .ok()
    }

    /// Calls the plugin. If the plugin refuses, its error is returned in [`Answer::err`].
    async fn work(&self, verb: &str, question: Question<'_>) -> Result<Answer> {
        self.call(&format!("VolumeDriver.{verb}"), question, WORK_TIMEOUT).await
    }

    /// Calls the plugin, and returns an error if the plugin refuses.
    async fn order(&self, verb: &str, question: Question<'_>) -> Result<Answer> {
        let answer = self.work(verb, question).await?;
        self.accepted(&format!("VolumeDriver.{verb}"), answer)
    }

    fn accepted(&self, method: &str, answer: Answer) -> Result<Answer> {
        match answer.err.as_deref() {
            None | Some("") => Ok(answer),
            Some(reason) => Err(self.error(method, reason)),
        }
    }

    async fn call(&self, method: &str, question: Question<'_>, limit: Duration) -> Result<Answer> {
        match tokio::time::timeout(limit, self.send(method, &question)).await {
            Ok(answer) => answer.map_err(|err| self.error(method, &chain(&*err))),
            Err(_) => Err(self.error(method, &format!("no answer within {limit:?}"))),
        }
    }

    async fn send(&self, method: &str, question: &Question<'_>) -> Result<Answer, Failure> {
        let request = http::Request::post(format!("/{method}"))
            .header(http::header::HOST, "plugin")
            .header(http::header::ACCEPT, "application/vnd.docker.plugins.v1.2+json")
            .body(Full::new(Bytes::from(serde_json::to_vec(question)?)))?;
        let address = self.address()?;
        match address.split_once("://") {
            Some(("unix", path)) => exchange(UnixStream::connect(path).await?, request).await,
            Some(("tcp" | "http", host)) => {
                exchange(TcpStream::connect(host.trim_end_matches('/')).await?, request).await
            }
            _ => Err(format!("`{address}` starts with neither unix:// nor tcp://").into()),
        }
    }

    fn address(&self) -> Result<String, Failure> {
        match self.file.extension().and_then(|extension| extension.to_str()) {
            Some("spec") => Ok(std::fs::read_to_string(&self.file)?.trim().to_owned()),
            Some("json") => {
                let spec: JsonSpec = decode(&std::fs::read_to_string(&self.file)?)?;
                match spec.tls {
                    Some(_) => Err("`TLSConfig` is not supported: use a unix socket".into()),
                    None => Ok(spec.address),
                }
            }
            _ => Ok(format!("unix://{}", self.file.display())),
        }
    }

    fn error(&self, method: &str, reason: &str) -> EngineError {
        let message =
            format!("plugin `{}` failed at {method}: {}", self.name, printable(reason, 1_000));
        EngineError::Setting { kind: ErrorKind::Internal, message }
    }
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: http::Request<Full<Bytes>>,
) -> Result<Answer, Failure> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let answer = async move {
        let response = sender.send_request(request).await?;
        let status = response.status();
        let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await?.to_bytes();
        read_answer(status, String::from_utf8_lossy(&body).trim())
    };
    // The connection closes when the sender is dropped. If it breaks earlier, the response future
    // returns the error.
    tokio::join!(answer, connection).0
}

/// Parses a response from its status and body. For a failure, the reason is the `Err` field, or
/// else the body itself.
fn read_answer(status: http::StatusCode, body: &str) -> Result<Answer, Failure> {
    let answer = decode::<Answer>(body);
    if status.is_success() {
        return answer.map_err(|err| format!("its response can't be read ({err}): {body}").into());
    }
    let reason = match answer.ok().and_then(|answer| answer.err) {
        Some(reason) if !reason.is_empty() => reason,
        _ if body.is_empty() => status.to_string(),
        _ => format!("{status}: {body}"),
    };
    Ok(Answer { err: Some(reason), ..Answer::default() })
}

/// Parses JSON as Go's decoder does, because plugins are tested against that decoder. Only the
/// first value is read, keys are case-insensitive, and `null` is the same as a missing field. The
/// field names of `T` must be in lower case.
fn decode<T: DeserializeOwned + Default>(text: &str) -> serde_json::Result<T> {
    let first = serde_json::Deserializer::from_str(text).into_iter::<Value>().next();
    match first.transpose()?.and_then(normalized) {
        Some(value) => serde_json::from_value(value),
        None => Ok(T::default()),
    }
}

/// The value with its keys in lower case, and without any `null`.
fn normalized(value: Value) -> Option<Value> {
    let field = |(key, value): (String, Value)| Some((key.to_lowercase(), normalized(value)?));
    match value {
        Value::Null => None,
        Value::Array(items) => Some(items.into_iter().filter_map(normalized).collect()),
        Value::Object(fields) => {
            Some(Value::Object(fields.into_iter().filter_map(field).collect()))
        }
        Value::Bool(_) | Value::Number(_) | Value::String(_) => Some(value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::StatusCode;

    #[test]
    fn answers_are_read_as_go_reads_them() {
        let read = |body: &str| read_answer(StatusCode::OK, body).unwrap();
        for body in ["", "null", "{}\n{}", "null\n{\"Err\": \"second\"}", "{\"Err\": null} x"] {
            assert!(read(body).is_good(), "{body}");
        }
        assert_eq!(read(r#"{"mountPoint": "/a"}{"#).mountpoint, Some("/a".into()));
        assert_eq!(read(r#"{"Capabilities": {"Scope": null}}"#).capabilities.unwrap().scope, "");
        let listed = read(r#"{"Volumes": [null, {"Name": "a", "Status": null}]}"#);
        assert_eq!(listed.volumes.unwrap()[0].name, "a");
    }

    #[test]
    fn a_reason_is_shown_in_whatever_form_it_comes() {
        let reason = |body: &str| read_answer(StatusCode::BAD_GATEWAY, body).unwrap().err.unwrap();
        assert_eq!(reason("{\"Err\": \"no quota\"}\n{}"), "no quota");
        assert_eq!(reason("no quota"), "502 Bad Gateway: no quota");
        assert_eq!(reason(""), "502 Bad Gateway");
        let err = read_answer(StatusCode::OK, "no quota").unwrap_err();
        assert!(err.to_string().ends_with(": no quota"), "{err}");
    }
}
