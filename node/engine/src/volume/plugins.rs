//! Docker's volume plugins: finding them, and their protocol (JSON over HTTP, version 1).
//!
//! No actor waits for a call, so a plugin that hangs delays only its own volumes.

use crate::error::{EngineError, ErrorKind, Result, chain};
use bytes::Bytes;
use futures_util::future::join_all;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize};
use shoal_model::Labels;
use shoal_model::error::printable;
use shoal_model::volume::VolumePlugin;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};

/// Where Docker looks for sockets and spec files.
const DOCKER_DIRS: [&str; 3] =
    ["/run/docker/plugins", "/etc/docker/plugins", "/usr/lib/docker/plugins"];
/// The longest wait for a plugin to make, mount or remove a volume, as in Docker.
const WORK_TIMEOUT: Duration = Duration::from_secs(120);
/// The longest wait for an answer on which users of other volumes wait too.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(2);
const ANSWER_BYTES_MAX: usize = 8 << 20;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The volume plugins of this machine. Clones share what is known about them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Plugins {
    greetings: Arc<Mutex<BTreeMap<String, Greeting>>>,
    /// The volumes that each plugin has last listed.
    listed: Arc<Mutex<BTreeMap<String, BTreeSet<String>>>>,
}

/// The handshake with a plugin.
#[derive(Debug)]
struct Greeting {
    /// The inode of the plugin's file and the time of its last change. A plugin that starts again makes a new socket.
    file: (u64, i64, i64),
    is_running: bool,
    /// `None` until it has answered, and `Some(None)` if it is a plugin of another kind.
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

/// The fields of all answers. Go writes `null` for what is empty.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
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

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Capabilities {
    scope: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Named {
    name: String,
}

#[derive(Deserialize)]
struct JsonSpec {
    #[serde(rename = "Addr")]
    address: String,
    #[serde(rename = "TLSConfig")]
    tls: Option<serde::de::IgnoredAny>,
}

impl Plugins {
    /// The plugin with this name, once it has said that it provides volumes.
    pub(crate) async fn find(&self, name: &str) -> Result<Plugin> {
        let Some(plugin) = self.scan().into_iter().find(|it| it.name == name) else {
            let message = format!(
                "plugin {name:?} not found: start it with its socket in `{}`, or with a spec file in `{}`",
                DOCKER_DIRS[0], DOCKER_DIRS[1]
            );
            return Err(EngineError::Setting { kind: ErrorKind::NotFound, message });
        };
        if !plugin.provides_volumes(WORK_TIMEOUT).await? {
            return Err(EngineError::bad_setting(format!("plugin {name:?} is no volume driver")));
        }
        Ok(plugin)
    }

    /// The volume plugins that have answered, by name. It never waits: a new plugin shows in a later call.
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

    /// The names of each plugin's volumes. For a plugin that does not answer soon, they are those of its last answer.
    pub(crate) async fn list(&self) -> Vec<(String, BTreeSet<String>)> {
        let list = async |plugin: Plugin| (plugin.name.clone(), self.names(&plugin).await);
        join_all(self.scan().into_iter().map(list)).await
    }

    /// The name of a plugin that has this volume. One that is silent still counts if it has listed the volume before,
    /// or else an empty local volume would take the name.
    pub(crate) async fn owner(&self, volume: &str) -> Option<String> {
        let has = async |plugin: Plugin| {
            let question = Question { name: Some(volume), ..Question::default() };
            let asked = plugin.ask("Get", question);
            let (answer, names) = tokio::join!(asked, self.names(&plugin));
            let found = answer.and_then(|it| it.volume).is_some_and(|it| it.name == volume);
            (found || names.contains(volume)).then(|| plugin.name.clone())
        };
        join_all(self.scan().into_iter().map(has)).await.into_iter().flatten().next()
    }

    async fn names(&self, plugin: &Plugin) -> BTreeSet<String> {
        let answer = plugin.ask("List", Question::default()).await.filter(Answer::is_good);
        let mut listed = self.listed.lock().unwrap_or_else(PoisonError::into_inner);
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

    /// Finds `NAME.sock`, `NAME.spec` and `NAME.json`, also in a directory `NAME`. The first of a name counts.
    fn scan(&self) -> Vec<Plugin> {
        let entries = |dir: &str| std::fs::read_dir(dir).into_iter().flatten().flatten();
        let mut found = BTreeMap::new();
        for entry in DOCKER_DIRS.into_iter().flat_map(entries) {
            let inside = entry.path().join(entry.file_name());
            let inside = ["sock", "spec", "json"].map(|kind| inside.with_added_extension(kind));
            for file in std::iter::once(entry.path()).chain(inside) {
                let kind = file.extension().and_then(|it| it.to_str());
                if let Some(name) = file.file_stem().and_then(|it| it.to_str())
                    && matches!(kind, Some("sock" | "spec" | "json"))
                    && name != "local"
                    && file.metadata().is_ok_and(|it| !it.is_dir())
                {
                    found.entry(name.to_owned()).or_insert_with(|| file.clone());
                }
            }
        }
        found.into_iter().map(|(name, file)| Plugin { name, file }).collect()
    }

    fn greetings(&self) -> MutexGuard<'_, BTreeMap<String, Greeting>> {
        // Every change leaves a whole entry behind.
        self.greetings.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Plugin {
    /// Makes a volume, unless the plugin has it already.
    pub(crate) async fn create(&self, volume: &str, options: &Labels) -> Result<()> {
        let name = Some(volume);
        if self.work("Get", Question { name, ..Question::default() }).await?.volume.is_none() {
            self.order("Create", Question { name, opts: Some(options), id: None }).await?;
        }
        Ok(())
    }

    /// Removes a volume. Whether its data goes too is up to the plugin.
    pub(crate) async fn remove(&self, volume: &str) -> Result<()> {
        let question = Question { name: Some(volume), ..Question::default() };
        let Err(refusal) = self.order("Remove", question).await else { return Ok(()) };
        // The protocol has no code for a volume that is gone already, as after its removal on another node.
        let listed = self.order("List", Question::default()).await?.volumes;
        if listed.iter().flatten().any(|it| it.name == volume) { Err(refusal) } else { Ok(()) }
    }

    /// Mounts a volume for the user `id`, and returns where.
    pub(crate) async fn mount(&self, volume: &str, id: &str) -> Result<PathBuf> {
        let question = Question { name: Some(volume), opts: None, id: Some(id) };
        let path = self.order("Mount", question).await?.mountpoint.filter(|it| it.is_absolute());
        path.ok_or_else(|| self.error("VolumeDriver.Mount", "its answer has no absolute path"))
    }

    pub(crate) async fn unmount(&self, volume: &str, id: &str) -> Result<()> {
        self.order("Unmount", Question { name: Some(volume), opts: None, id: Some(id) }).await?;
        Ok(())
    }

    async fn provides_volumes(&self, limit: Duration) -> Result<bool> {
        let answer = self.call("Plugin.Activate", Question::default(), limit).await?;
        Ok(answer.implements.iter().flatten().any(|it| it == "VolumeDriver"))
    }

    /// As in Docker, a plugin without the call `Capabilities` has the scope `local`.
    async fn describe(&self) -> Result<Option<VolumePlugin>> {
        if !self.provides_volumes(WORK_TIMEOUT).await? {
            return Ok(None);
        }
        let capabilities = self.work("Capabilities", Question::default()).await?.capabilities;
        let is_global = capabilities.is_some_and(|it| it.scope.eq_ignore_ascii_case("global"));
        Ok(Some(VolumePlugin { name: self.name.clone(), is_global }))
    }

    async fn ask(&self, verb: &str, question: Question<'_>) -> Option<Answer> {
        let method = format!("VolumeDriver.{verb}");
        let answer = self.call(&method, question, QUESTION_TIMEOUT).await;
        answer.inspect_err(|err| tracing::debug!(%err, "a volume plugin was left out")).ok()
    }

    /// A call that the plugin may refuse, which shows in [`Answer::err`].
    async fn work(&self, verb: &str, question: Question<'_>) -> Result<Answer> {
        self.call(&format!("VolumeDriver.{verb}"), question, WORK_TIMEOUT).await
    }

    /// A call whose refusal is an error.
    async fn order(&self, verb: &str, question: Question<'_>) -> Result<Answer> {
        let answer = self.work(verb, question).await?;
        match answer.err.as_deref() {
            None | Some("") => Ok(answer),
            Some(reason) => Err(self.error(&format!("VolumeDriver.{verb}"), reason)),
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
        match self.file.extension().and_then(|it| it.to_str()) {
            Some("spec") => Ok(std::fs::read_to_string(&self.file)?.trim().to_owned()),
            Some("json") => {
                let spec: JsonSpec = serde_json::from_slice(&std::fs::read(&self.file)?)?;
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
        let answer = serde_json::from_slice::<Answer>(&body);
        if status.is_success() {
            return Ok(if body.trim_ascii().is_empty() { Answer::default() } else { answer? });
        }
        let reason = answer.ok().and_then(|it| it.err).filter(|it| !it.is_empty());
        Ok(Answer { err: Some(reason.unwrap_or_else(|| status.to_string())), ..Answer::default() })
    };
    // The connection ends when the sender is dropped. If it breaks earlier, the answer has the error.
    tokio::join!(answer, connection).0
}
