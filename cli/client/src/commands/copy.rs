//! `cp`: between a container and the user's files, by the rules of cp(1).

use crate::archive::extract::Extraction;
use crate::archive::{self, pack};
use crate::args::container::CpArgs;
use crate::client::{Call, Client, protocol};
use crate::error::{CliError, Result};
use base64::Engine as _;
use hyper::Method;
use shoal_wire::docker::container::PathStat;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

/// Bits of Go's file modes.
const MODE_DIR: u32 = 1 << 31;
const MODE_SYMLINK: u32 = 1 << 27;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Missing,
    Directory,
    Other,
}

pub(crate) async fn cp(client: &Client, args: CpArgs) -> Result<()> {
    cp_with(client, remote(&args)?.0, &args).await
}

/// Returns the container name and the path from whichever `cp` argument is not a local path.
pub(crate) fn remote(args: &CpArgs) -> Result<(&str, &str)> {
    match (in_container(&args.source), in_container(&args.destination)) {
        (Some(side), None) | (None, Some(side)) => Ok(side),
        (None, None) => Err(CliError::refused("must specify at least one container source")),
        _ => Err(CliError::refused("copying between containers is not supported")),
    }
}

/// Copies to or from the container `name`, ignoring the container name in the arguments.
pub(crate) async fn cp_with(client: &Client, name: &str, args: &CpArgs) -> Result<()> {
    let (container, (_, path)) = (Container { client, name }, remote(args)?);
    match in_container(&args.source) {
        Some(_) => container.copy_out(path, args).await?,
        None => container.copy_in(path, args).await?,
    }
    if !args.quiet && io::stdout().is_terminal() {
        eprintln!("Successfully copied to {}", args.destination);
    }
    Ok(())
}

/// Splits `CONTAINER:PATH`, or returns `None` for a local path. A local path that contains a colon
/// must begin with `/` or `.`.
pub(crate) fn in_container(word: &str) -> Option<(&str, &str)> {
    word.split_once(':').filter(|_| !word.starts_with(['/', '.']))
}

/// Returns the last component of a path; empty if the path means a directory's content, as `dir/.`
/// does.
fn last_name(path: &str) -> PathBuf {
    let name = path.trim_end_matches('/').rsplit('/').next();
    name.filter(|name| !matches!(*name, "." | "..")).unwrap_or_default().into()
}

/// The directory to unpack in, and the name that the source gets there.
fn target(source: (&str, Kind), (path, kind): (&str, Kind)) -> Result<(PathBuf, PathBuf)> {
    let name = last_name(path);
    let no_directory = || Err(CliError::Refused(format!("no such directory: `{path}`")));
    match (source.1, kind) {
        (_, Kind::Directory) => Ok((path.into(), last_name(source.0))),
        (Kind::Directory, Kind::Other) => {
            Err(CliError::Refused(format!("cannot copy a directory to a file: `{path}`")))
        }
        (Kind::Other, _) if path.ends_with('/') => no_directory(),
        _ if name.as_os_str().is_empty() => no_directory(),
        _ => Ok((Path::new(".").join(path).with_file_name(""), name)),
    }
}

fn local_destination(path: &str) -> Result<Kind> {
    let refuse = |why| Err(CliError::Refused(format!("invalid output path: `{path}` {why}")));
    match std::fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => Ok(Kind::Directory),
        Ok(found) if found.is_file() => Ok(Kind::Other),
        // Refuse a symbolic link. An earlier `cp` from the container may have created it, and this
        // copy would then overwrite a file that the container chose.
        Ok(found) if found.is_symlink() => {
            refuse("is a symbolic link: name its target, or add `/` for a directory")
        }
        Ok(_) => refuse("must be a directory or a regular file"),
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(Kind::Missing),
        Err(err) => Err(CliError::file("look at", path.as_ref())(err)),
    }
}

struct Container<'a> {
    client: &'a Client,
    name: &'a str,
}

impl Container<'_> {
    fn archive(&self, method: Method, path: &str) -> Call {
        self.client.docker(method, &["containers", self.name, "archive"]).query(&[("path", path)])
    }

    /// Looks up the path and kind of a file. With `follow`, a link resolves to its target.
    async fn look(&self, path: &str, follow: bool) -> Result<(String, Kind)> {
        let header =
            match self.archive(Method::HEAD, path).header("X-Docker-Container-Path-Stat").await {
                // This error response has no body. The transfer will get the same error, together
                // with its reason.
                Err(CliError::Daemon { .. }) => return Ok((path.to_owned(), Kind::Missing)),
                other => other?,
            };
        let stat = base64::engine::general_purpose::STANDARD.decode(header).map_err(protocol)?;
        let PathStat { mode, link_target, .. } = serde_json::from_slice(&stat).map_err(protocol)?;
        if follow && mode & MODE_SYMLINK != 0 {
            let end = Path::new(path).with_file_name(link_target);
            return Box::pin(self.look(&end.to_string_lossy(), false)).await;
        }
        Ok((path.to_owned(), if mode & MODE_DIR == 0 { Kind::Other } else { Kind::Directory }))
    }

    async fn copy_out(&self, path: &str, args: &CpArgs) -> Result<()> {
        let (mut source, kind) = self.look(path, args.follow_link).await?;
        let from = last_name(&source);
        if source.trim_end_matches('/').ends_with("/..") {
            source.push_str("/.");
        }
        let chunks = self.archive(Method::GET, &source).chunks().await?;
        if args.destination == "-" {
            return archive::write_all(chunks, &mut io::stdout()).await;
        }
        let (dir, to) =
            target((path, kind), (&args.destination, local_destination(&args.destination)?))?;
        let owners = args.archive && nix::unistd::geteuid().is_root();
        archive::unpack(chunks, Extraction { dir, from, to, owners }).await
    }

    async fn copy_in(&self, path: &str, args: &CpArgs) -> Result<()> {
        let (path, kind) = self.look(path, true).await?;
        let options = (("noOverwriteDirNonDir", true), ("copyUIDGID", args.archive));
        let put = |dir: &str, chunks| {
            self.archive(Method::PUT, dir).query(&options).archive(chunks).send()
        };
        if args.source == "-" {
            return put(&path, pack::pieces(Box::new(tokio::io::stdin()))).await;
        }
        let given = Path::new(&args.source);
        let failed = || CliError::file("read", given);
        let source =
            if args.follow_link { given.canonicalize().map_err(failed())? } else { given.into() };
        let is_dir = source.symlink_metadata().map_err(failed())?.is_dir();
        let source_kind = if is_dir { Kind::Directory } else { Kind::Other };
        let (dir, name) = target((&args.source, source_kind), (&path, kind))?;
        put(&dir.to_string_lossy(), pack::pack(source, name)).await
    }
}
