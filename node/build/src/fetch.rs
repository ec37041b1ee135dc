//! Sources on other machines, and the programs of the host that some sources need: `git`, `xz` and `bzip2`.
//!
//! Dropping one of these futures ends its download or kills its processes.

use crate::error::{Result, blocking, failed, invalid};
use futures_util::TryStreamExt as _;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use shoal_engine::image::tree::{Node, Root, is_archive};
use shoal_engine::image::{
    Algorithm, Digest, Hasher, ImageStore, LAYER_FILE_BYTES_MAX, remove_tree,
};
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::FileExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

/// The user and group of a decompressor.
const NOBODY: u32 = 65534;

pub(crate) fn is_url(text: &str) -> bool {
    text.starts_with("http://") || text.starts_with("https://")
}

pub(crate) fn is_git(text: &str) -> bool {
    let address = text.split('#').next().unwrap_or(text);
    ["git://", "git@", "ssh://"].iter().any(|start| text.starts_with(start))
        || (is_url(text) && address.ends_with(".git"))
}

/// Writes the body of a URL to a new file, and returns its digest.
pub(crate) async fn download(
    store: &ImageStore,
    url: &str,
    to: &Path,
    algorithm: Algorithm,
) -> Result<Digest> {
    let work = async {
        let mut body = store.download_url(url).await.map_err(io::Error::other)?;
        let (mut file, mut hasher, mut bytes) =
            (tokio::fs::File::create_new(to).await?, Hasher::new(algorithm), 0);
        while let Some(chunk) = body.try_next().await? {
            bytes += chunk.len() as u64;
            if bytes > LAYER_FILE_BYTES_MAX {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
            hasher.update(&chunk);
            file.write_all(&chunk).await?;
        }
        file.flush().await.map(|()| hasher.finish())
    };
    work.await.map_err(failed(&format!("download `{url}`")))
}

/// A commit's files.
pub(crate) struct Checkout {
    /// The folder that the address names.
    pub(crate) root: Root,
    pub(crate) commit: String,
}

/// Checks out `URL[#REF[:FOLDER]]`, with submodules, below `scratch`.
pub(crate) async fn clone(address: &str, scratch: &Path, keep_git_dir: bool) -> Result<Checkout> {
    let (url, fragment) = address.split_once('#').unwrap_or((address, ""));
    let (revision, folder) = fragment.split_once(':').unwrap_or((fragment, ""));
    let revision = if revision.is_empty() { "HEAD" } else { revision };
    if revision.starts_with('-') {
        return Err(invalid(format!("invalid refspec: {revision}")));
    }
    git(scratch, &["init", "-q", "--template=", "git"]).await?;
    let dir = scratch.join("git");
    git(&dir, &["remote", "add", "--", "origin", url]).await?;
    // A plain web server can't cut off the history.
    if git(&dir, &["fetch", "-q", "--depth=1", "origin", revision]).await.is_err() {
        git(&dir, &["fetch", "-q", "origin", revision]).await?;
    }
    git(&dir, &["checkout", "-q", "FETCH_HEAD"]).await?;
    git(&dir, &["submodule", "-q", "update", "--init", "--recursive"]).await?;
    let (commit, folder) = (git(&dir, &["rev-parse", "HEAD"]).await?, PathBuf::from(folder));
    blocking(&format!("open `{}` in the repository", folder.display()), move || {
        if !keep_git_dir {
            remove_tree(&dir.join(".git"))?;
        }
        let folder = Root::open(&dir)?.node(&folder.join("."))?;
        Ok(Checkout { root: Root::from_fd(folder.fd), commit })
    })
    .await
}

async fn git(dir: &Path, args: &[&str]) -> Result<String> {
    let mut command = Command::new("git");
    command.args(args).current_dir(dir).process_group(0);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    // Other protocols read files of the host, or run programs.
    command.env("GIT_ALLOW_PROTOCOL", "http:https:git:ssh").env("GIT_TERMINAL_PROMPT", "0");
    let child = command.spawn().map_err(failed("run `git`: install it on the daemon's machine"))?;
    let mut group = KillOnDrop(child.id());
    let output = child.wait_with_output().await.map_err(failed("wait for `git`"))?;
    group.0.take();
    let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
    match output.status.success() {
        true => Ok(text(&output.stdout)),
        false => Err(invalid(format!("`git {}` failed: {}", args[0], text(&output.stderr)))),
    }
}

/// A process group.
struct KillOnDrop(Option<u32>);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        if let Some(Err(err)) =
            self.0.map(|id| killpg(Pid::from_raw(id.cast_signed()), Signal::SIGKILL))
        {
            tracing::debug!(%err, "git had ended already");
        }
    }
}

/// Whether a file is a tar archive in any compression that Docker knows. Blocks.
pub(crate) fn holds_archive(file: &Node) -> io::Result<bool> {
    Ok(file.is_file() && is_archive(&mut decompressed(file.open()?)?))
}

/// Undoes xz and bzip2. The reader of archives knows the other compressions itself. Blocks.
pub(crate) fn decompressed(file: File) -> io::Result<Box<dyn BufRead>> {
    let mut magic = [0; 6];
    let count = file.read_at(&mut magic, 0)?;
    let program = match magic[..count] {
        [0xfd, b'7', b'z', b'X', b'Z', 0] => "xz",
        [b'B', b'Z', b'h', _, b'1', b'A'] => "bzip2",
        _ => return Ok(Box::new(BufReader::new(file))),
    };
    let mut command = std::process::Command::new(program);
    command
        .arg("-dc")
        .stdin(file)
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .uid(NOBODY)
        .gid(NOBODY);
    let child = command.spawn().map_err(|err| {
        io::Error::other(format!("`{program}`: {err}; install it on the daemon's machine"))
    })?;
    Ok(Box::new(BufReader::new(Filter(child))))
}

/// The output of a program.
struct Filter(std::process::Child);

impl io::Read for Filter {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.0.stdout.as_mut().map_or(Ok(0), |output| output.read(buffer))? {
            0 if !self.0.wait()?.success() => {
                Err(io::Error::other("the compressed data is damaged"))
            }
            count => Ok(count),
        }
    }
}

impl Drop for Filter {
    fn drop(&mut self) {
        if let Err(err) = self.0.kill().and_then(|()| self.0.wait()) {
            tracing::warn!(%err, "failed to end a decompressor");
        }
    }
}
