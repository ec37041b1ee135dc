//! The resources that `build` serves to the daemon while it runs: ssh agents, named contexts,
//! caches, and `--output` targets.

use crate::archive::{self, extract::Extraction, pack::directory};
use crate::args::build::BuildArgs;
use crate::client::{Chunks, Client};
use crate::error::{CliError, Result};
use crate::spec::parse;
use futures_util::future::{self, BoxFuture};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use hyper::body::Bytes;
use serde::Serialize;
use shoal_buildkit::names::{UPLOAD_URL, random_id};
use shoal_buildkit::session::{SessionOffer, top_of};
use shoal_model::image::reference::LAYOUT_SCHEME;
use shoal_spawn::AbortOnDropHandle;
use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::mpsc;

/// An open session, if the build needs one.
pub(crate) struct Session {
    /// The parameters of the build.
    pub(crate) query: SessionQuery,
    pub(crate) cache_to: Vec<String>,
    serving: Option<AbortOnDropHandle<()>>,
    outputs: Vec<(OutputTarget, mpsc::Sender<io::Result<Bytes>>, Chunks)>,
    /// The ssh-agent processes. Dropping one stops that agent.
    ssh_agents: Vec<Child>,
}

/// The parameters of `POST /build` that refer to the session.
#[derive(Default, Serialize)]
pub(crate) struct SessionQuery {
    session: Option<String>,
    /// The location of each named context.
    contexts: BTreeMap<String, String>,
    cachefrom: Vec<String>,
    outputs: Vec<Exporter>,
}

/// The settings of one `--output` flag that are sent to the daemon.
#[derive(Serialize)]
struct Exporter {
    #[serde(rename = "Type")]
    kind: String,
    #[serde(rename = "Attrs")]
    attributes: BTreeMap<String, String>,
}

/// A script that loads keys into a new ssh-agent. It stops the agent when standard input closes,
/// which happens however this process exits.
const SSH_AGENT_SCRIPT: &str = r#"trap 'kill $SSH_AGENT_PID' EXIT; trap exit HUP INT PIPE TERM
for key; do ssh-add -q - <"$key" || exit; done; echo "$SSH_AUTH_SOCK"; read -r line"#;

enum OutputTarget {
    Directory(PathBuf),
    File(PathBuf),
    Stdout,
}

impl Session {
    pub(crate) async fn open(client: &Client, args: &BuildArgs) -> Result<Self> {
        let mut offer = SessionOffer::default();
        let mut query = SessionQuery::default();
        let mut outputs = Vec::new();
        let mut ssh_agents = Vec::new();
        for text in &args.ssh {
            let (id, socket) = agent(text, &mut ssh_agents).await?;
            offer.agents.insert(id, socket);
        }
        for (number, text) in args.build_context.iter().enumerate() {
            let (name, place) = named_context(text, number, &mut offer)?;
            query.contexts.insert(name.to_owned(), place);
        }
        query.cachefrom = cache_sources(&args.cache_from, &mut offer)?;
        let cache_to = cache_targets(&args.cache_to, &mut offer)?;
        let mut number = 0;
        for (exporter, place) in exporters(args)? {
            if let Some(place) = place {
                let (sender, mut chunks) = mpsc::channel(1);
                offer.outputs.insert(format!("{number}"), sender.clone());
                outputs.push((
                    place,
                    sender,
                    stream::poll_fn(move |cx| chunks.poll_recv(cx)).boxed(),
                ));
            }
            number += usize::from(exporter.kind != "cacheonly");
            query.outputs.push(exporter);
        }
        let directories = offer.uploads.len() + offer.readable.len() + offer.writable.len();
        if offer.agents.is_empty() && directories == 0 && outputs.is_empty() {
            return Ok(Self { query, cache_to, serving: None, outputs, ssh_agents });
        }
        let id = random_id();
        let connection = client.post(&["session"]).session(&id).await?;
        query.session = Some(id);
        let serving =
            Some(AbortOnDropHandle::new(shoal_spawn::spawn(offer.serve(Box::new(connection)))));
        Ok(Self { query, cache_to, serving, outputs, ssh_agents })
    }

    /// Whether standard output carries an archive.
    pub(crate) fn takes_stdout(&self) -> bool {
        self.outputs.iter().any(|(place, ..)| matches!(place, OutputTarget::Stdout))
    }

    /// Writes the outputs while the build runs.
    pub(crate) async fn during<T: Default>(self, build: BoxFuture<'_, Result<T>>) -> Result<T> {
        let Self { serving, outputs, ssh_agents: _ssh_agents, .. } = self;
        if outputs.is_empty() {
            return build.await;
        }
        let mut senders = Vec::new();
        let writes = FuturesUnordered::new();
        for (place, sender, chunks) in outputs {
            senders.push(sender);
            writes.push(place.write(chunks));
        }
        let building = async move {
            let mut closed = Vec::new();
            for sender in &senders {
                closed.push(sender.closed().boxed());
            }
            let built = tokio::select! {
                built = build => Some(built),
                _ = future::select_all(closed) => None,
            };
            drop(serving);
            if !matches!(built, Some(Ok(_))) {
                for sender in &senders {
                    // An incomplete file must not replace the previous output.
                    drop(sender.send(Err(io::ErrorKind::Interrupted.into())).await);
                }
            }
            built
        };
        let (built, written) = future::join(building, writes.collect::<Vec<_>>()).await;
        let result = built.transpose()?.unwrap_or_default();
        written.into_iter().collect::<Result<()>>().map(|()| result)
    }
}

impl OutputTarget {
    async fn write(self, chunks: Chunks) -> Result<()> {
        match self {
            Self::Stdout => archive::save(future::ok(chunks).boxed(), None).await,
            Self::File(path) => archive::save(future::ok(chunks).boxed(), Some(&path)).await,
            Self::Directory(dir) => {
                std::fs::create_dir_all(&dir).map_err(CliError::file("create", &dir))?;
                let (from, to) = Default::default();
                archive::unpack(chunks, Extraction { dir, from, to, owners: false }).await
            }
        }
    }
}

/// Returns the id and the agent socket for an `--ssh` flag. If the flag names key files, a new
/// agent is started for them.
async fn agent(text: &str, ssh_agents: &mut Vec<Child>) -> Result<(String, PathBuf)> {
    let (id, socket) = match text.split_once('=') {
        Some((id, keys)) if keys.split(',').all(|key| Path::new(key).is_file()) => {
            let mut command = Command::new("ssh-agent");
            command.args(["sh", "-c", SSH_AGENT_SCRIPT, "sh"]).args(keys.split(','));
            let started = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
            let mut ssh_agent = started.map_err(CliError::io("run `ssh-agent` for --ssh"))?;
            let mut socket = String::new();
            if let Some(output) = ssh_agent.stdout.take() {
                let read = BufReader::new(output).read_line(&mut socket).await;
                read.map_err(CliError::io("read from `ssh-agent`"))?;
            }
            ssh_agents.push(ssh_agent);
            (id, PathBuf::from(socket.trim_end()))
        }
        Some((id, socket)) => (id, socket.into()),
        None => (text, PathBuf::from(std::env::var_os("SSH_AUTH_SOCK").unwrap_or_default())),
    };
    if !socket.metadata().is_ok_and(|found| found.file_type().is_socket()) {
        let way_out = "expected private keys or the socket of an agent after `=`, or a socket in SSH_AUTH_SOCK";
        return Err(parse::invalid("--ssh", text, way_out));
    }
    Ok((id.to_owned(), socket))
}

/// Parses `--build-context` into the context's name and the location at which the daemon can reach
/// it.
fn named_context<'a>(
    text: &'a str,
    number: usize,
    offer: &mut SessionOffer,
) -> Result<(&'a str, String)> {
    let wrong = |expected| parse::invalid("--build-context", text, expected);
    let (name, place) =
        text.split_once('=').ok_or_else(|| wrong("expected NAME=DIRECTORY or NAME=URL"))?;
    if let Some(image) = place.strip_prefix(LAYOUT_SCHEME) {
        let (image, digest) = image.split_once('@').map_or((image, None), |it| (it.0, Some(it.1)));
        let (dir, tag) = image.rsplit_once(':').map_or((image, None), |it| (it.0, Some(it.1)));
        let top = digest.map(str::to_owned).or_else(|| top_of(Path::new(dir), tag));
        let top = top.ok_or_else(|| wrong("expected an OCI layout that has this tag"))?;
        offer.readable.insert(format!("oci:{number}"), dir.into());
        return Ok((name, format!("{LAYOUT_SCHEME}{number}@{top}")));
    }
    if place.contains("://") || place.starts_with("git@") {
        return Ok((name, place.to_owned()));
    }
    offer.uploads.insert(number.to_string(), directory(Path::new(place))?);
    Ok((name, format!("{UPLOAD_URL}{number}")))
}

/// Parses `--cache-from`: comma-separated names, or BuildKit's fields.
fn cache_sources(texts: &[String], offer: &mut SessionOffer) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for text in texts {
        let mut fields = parse::pairs(&parse::fields(text));
        let [kind, name, dir, tag] = ["type", "ref", "src", "tag"].map(|key| fields.remove(key));
        match (kind.as_deref(), name, dir) {
            _ if !text.contains('=') => names.extend(parse::fields(text)),
            (Some("registry") | None, Some(name), None) if fields.is_empty() && tag.is_none() => {
                names.push(name);
            }
            (Some("local"), None, Some(dir)) if fields.is_empty() => {
                let Some(top) = top_of(Path::new(&dir), tag.as_deref()) else {
                    eprintln!("WARNING: `{dir}` contains no build cache");
                    continue;
                };
                let id = format!("local:{}", names.len());
                names.push(format!("{LAYOUT_SCHEME}{id}@{top}"));
                offer.readable.insert(id, dir.into());
            }
            _ => {
                let expected = "expected NAME, type=registry,ref=NAME or type=local,src=DIRECTORY";
                return Err(parse::invalid("--cache-from", text, expected));
            }
        }
    }
    Ok(names)
}

/// Parses `--cache-to`, and replaces each local directory with its index in the session.
fn cache_targets(texts: &[String], offer: &mut SessionOffer) -> Result<Vec<String>> {
    let mut targets = Vec::new();
    for (number, text) in texts.iter().enumerate() {
        let mut fields = parse::fields(text);
        for field in &mut fields {
            if field.starts_with("tag=") || field.starts_with("reset=") {
                return Err(parse::invalid("--cache-to", text, "`tag` and `reset` need buildx"));
            }
            if let Some(dir) = field.strip_prefix("dest=") {
                offer.writable.insert(format!("local:{number}"), dir.into());
                *field = format!("dest={number}");
            }
        }
        targets.push(fields.join(","));
    }
    Ok(targets)
}

/// Returns an exporter for each output, with the annotations applied. If no output is requested,
/// the image is stored on the node.
fn exporters(args: &BuildArgs) -> Result<Vec<(Exporter, Option<OutputTarget>)>> {
    let mut all = parse::each(&args.output, exporter)?;
    if all.iter().filter(|(_, place)| matches!(place, Some(OutputTarget::Stdout))).count() > 1 {
        return Err(CliError::refused("only one --output can go to standard output"));
    }
    let keeps = all.iter().any(|(exporter, _)| exporter.kind == "image");
    if all.is_empty() || ((args.push || args.load) && !keeps) {
        all.push((Exporter { kind: "image".to_owned(), attributes: BTreeMap::new() }, None));
    }
    for text in &args.annotation {
        let wrong = || parse::invalid("--annotation", text, "expected [LEVEL:]KEY=VALUE");
        let (key, value) = text.split_once('=').ok_or_else(wrong)?;
        let (levels, key) = key.split_once(':').unwrap_or(("manifest", key));
        for level in levels.split(',') {
            for (exporter, _) in &mut all {
                exporter.attributes.insert(format!("annotation-{level}.{key}"), value.to_owned());
            }
        }
    }
    Ok(all)
}

/// Splits an `--output` flag into the daemon's exporter and the local target. A directory is
/// transferred as an archive.
fn exporter(text: &str) -> Result<(Exporter, Option<OutputTarget>)> {
    let mut fields = parse::pairs(&parse::fields(text));
    let (kind, dest) = match text {
        _ if text.contains('=') => {
            (fields.remove("type").unwrap_or_default(), fields.remove("dest"))
        }
        _ => {
            fields.clear();
            (if text == "-" { "tar" } else { "local" }.to_owned(), Some(text.to_owned()))
        }
    };
    let is_unpacked = fields.remove("tar").is_some_and(|value| value == "false");
    let (kind, place) = match (kind.as_str(), dest.as_deref()) {
        (kind @ ("oci" | "docker"), Some(dir)) if is_unpacked && dir != "-" => {
            (kind, Some(OutputTarget::Directory(dir.into())))
        }
        _ if is_unpacked => {
            return Err(parse::invalid(
                "--output",
                text,
                "`tar=false` needs type=oci,dest=DIRECTORY",
            ));
        }
        ("registry", None) => {
            fields.insert("push".to_owned(), "true".to_owned());
            ("image", None)
        }
        ("local", Some(dir)) if dir != "-" => ("tar", Some(OutputTarget::Directory(dir.into()))),
        ("docker" | "image", None) => ("image", None),
        ("cacheonly", None) => ("cacheonly", None),
        (kind @ ("tar" | "oci" | "docker"), None | Some("-")) => (kind, Some(OutputTarget::Stdout)),
        (kind @ ("tar" | "oci" | "docker"), Some(file)) => {
            (kind, Some(OutputTarget::File(file.into())))
        }
        _ => {
            let expected = "expected DIRECTORY, type=local,dest=DIRECTORY, type=tar|oci|docker,dest=FILE or type=image|registry";
            return Err(parse::invalid("--output", text, expected));
        }
    };
    Ok((Exporter { kind: kind.to_owned(), attributes: fields.into_iter().collect() }, place))
}
