//! What `build` serves to the daemon while it runs: ssh agents, named contexts, and the place of `--output`.

use crate::archive::{self, extract::Extraction, pack::directory};
use crate::args::build::BuildArgs;
use crate::client::{Chunks, Client};
use crate::error::{CliError, Result};
use crate::spec::parse;
use futures_util::future::{self, BoxFuture};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use hyper::body::Bytes;
use serde_json::{Value, json};
use shoal_daemon::{SessionOffer, UPLOAD_URL};
use std::io;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

/// An open session, if the build needs one.
pub(crate) struct Session {
    /// The parameters of the build.
    pub(crate) query: Value,
    serving: Option<AbortOnDropHandle<()>>,
    output: Option<(Place, mpsc::Sender<io::Result<Bytes>>, Chunks)>,
}

enum Place {
    Directory(PathBuf),
    File(PathBuf),
    Stdout,
}

impl Session {
    pub(crate) async fn open(client: &Client, args: &BuildArgs) -> Result<Self> {
        let (mut offer, mut query, mut output) = (SessionOffer::default(), json!({}), None);
        offer.agents = parse::each(&args.ssh, agent)?.into_iter().flatten().collect();
        for (number, text) in args.build_context.iter().enumerate() {
            let wrong =
                || parse::invalid("--build-context", text, "expected NAME=DIRECTORY or NAME=URL");
            let (name, place) = text.split_once('=').ok_or_else(wrong)?;
            query["contexts"][name] = if place.contains("://") || place.starts_with("git@") {
                place.into()
            } else {
                offer.uploads.insert(number.to_string(), directory(Path::new(place))?);
                format!("{UPLOAD_URL}{number}").into()
            };
        }
        if let Some(text) = &args.output {
            let (exporter, place) = exporter(text)?;
            query["outputs"] = json!([exporter]);
            if let Some(place) = place {
                let (sender, mut chunks) = mpsc::channel(1);
                offer.output = Some(sender.clone());
                output =
                    Some((place, sender, stream::poll_fn(move |cx| chunks.poll_recv(cx)).boxed()));
            }
        }
        if offer.agents.is_empty() && offer.uploads.is_empty() && output.is_none() {
            return Ok(Self { query, serving: None, output });
        }
        let id = SessionOffer::new_id();
        let connection = client.post(&["session"]).session(&id).await?;
        query["session"] = id.into();
        Ok(Self {
            query,
            serving: Some(AbortOnDropHandle::new(tokio::spawn(offer.serve(connection)))),
            output,
        })
    }

    /// Whether standard output carries an archive.
    pub(crate) fn takes_stdout(&self) -> bool {
        matches!(self.output, Some((Place::Stdout, ..)))
    }

    /// Writes the output while the build runs.
    pub(crate) async fn during(self, build: BoxFuture<'_, Result<Value>>) -> Result<Value> {
        let Some((place, sender, chunks)) = self.output else { return build.await };
        let building = async move {
            let built = tokio::select! {
                built = build => built,
                () = sender.closed() => return None,
            };
            drop(self.serving);
            if built.is_err() {
                // An unfinished file must not replace the last one.
                drop(sender.send(Err(io::ErrorKind::Interrupted.into())).await);
            }
            Some(built)
        };
        match future::join(building, place.write(chunks)).await {
            (Some(built), written) => built.and_then(|result| written.map(|()| result)),
            (None, written) => written.map(|()| Value::Null),
        }
    }
}

impl Place {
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

/// The id and the socket of `--ssh`.
fn agent(text: &str) -> Result<(String, PathBuf)> {
    let (id, socket) = match text.split_once('=') {
        Some((id, socket)) => (id, socket.into()),
        None => (text, PathBuf::from(std::env::var_os("SSH_AUTH_SOCK").unwrap_or_default())),
    };
    if !socket.metadata().is_ok_and(|found| found.file_type().is_socket()) {
        let way_out = "expected the socket of an agent, after `=` or in SSH_AUTH_SOCK; load keys with ssh-add";
        return Err(parse::invalid("--ssh", text, way_out));
    }
    Ok((id.to_owned(), socket))
}

/// The daemon's part of `--output`, and ours. A directory travels as an archive.
fn exporter(text: &str) -> Result<(Value, Option<Place>)> {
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
    let (kind, place) = match (kind.as_str(), dest.as_deref()) {
        ("local", Some(dir)) if dir != "-" => ("tar", Some(Place::Directory(dir.into()))),
        ("docker" | "image", None) => ("image", None),
        ("cacheonly", None) => ("cacheonly", None),
        (kind @ ("tar" | "oci" | "docker"), None | Some("-")) => (kind, Some(Place::Stdout)),
        (kind @ ("tar" | "oci" | "docker"), Some(file)) => (kind, Some(Place::File(file.into()))),
        _ => {
            let expected =
                "expected DIRECTORY, type=local,dest=DIRECTORY or type=tar|oci|docker,dest=FILE";
            return Err(parse::invalid("--output", text, expected));
        }
    };
    Ok((json!({ "Type": kind, "Attrs": fields }), place))
}
