//! Private copies of the files that a build reads: from an archive, a URL, or a directory of the
//! client.

use crate::address;
use crate::client::{Archive, Client, Input, Secrets, permit};
use crate::error::{Result, blocking, failed, invalid};
use crate::fetch;
use crate::options::BuildOptions;
use crate::origin;
use crate::workspace::{Scratch, Workspace, private_dir, set_access};
use nix::errno::Errno;
use shoal_engine::EngineHandle;
use shoal_image::{Algorithm, ChunkReader, Reach};
use shoal_tree::budget::Budget;
use shoal_tree::{Clash, Entry, Extractor, IgnoreRules, Root, normal, read_archive};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead};
use std::path::Path;
use std::sync::Arc;
use tokio::sync::Mutex;

/// The maximum size of a Dockerfile or a `.dockerignore` file.
const TEXT_BYTES_MAX: u64 = 4 << 20;
/// If a step needs more paths than this, it requests the whole directory.
const PATHS_MAX: usize = 256;
/// BuildKit's build argument that keeps the `.git` directory in a git context.
const KEEP_GIT_DIR: &str = "BUILDKIT_CONTEXT_KEEP_GIT_DIR";
const READING: &str = "read the build context";

/// Files on this machine. They are removed when the value is dropped.
pub struct Files {
    pub root: Arc<Root>,
    pub(crate) origin: Origin,
    _dir: Scratch,
}

#[derive(PartialEq)]
pub(crate) enum Origin {
    Archive,
    Git,
    /// A download that is not an archive.
    File,
}

/// Everything needed to fetch files.
#[derive(Clone, Copy)]
pub(crate) struct Fetcher<'a> {
    pub(crate) workspace: &'a Workspace,
    pub(crate) engine: &'a EngineHandle,
    pub(crate) options: Option<&'a BuildOptions>,
}

impl<'a> Fetcher<'a> {
    fn client(self) -> Option<&'a dyn Client> {
        self.options?.client.as_deref()
    }

    fn secrets(self) -> Secrets<'a> {
        self.options.map(BuildOptions::all_secrets).unwrap_or_default()
    }

    fn reach(self) -> Reach {
        self.options.map(origin::reach).unwrap_or_default()
    }

    pub(crate) async fn archive(self, tar: Archive) -> Result<Files> {
        // The thread owns the directory, so that it is removed only after the last write.
        let dir = self.workspace.scratch().await?;
        blocking(READING, move || unpack(&mut ChunkReader::feed(tar), dir)).await
    }

    /// Fetches a repository or an archive. Any other download is stored as the single file `name`.
    pub(crate) async fn remote(self, url: &str, name: &str) -> Result<Files> {
        let is_git = address::is_git(url) || url.starts_with("github.com/");
        permit(self.client(), if is_git { Input::Git(url) } else { Input::Url(url) }).await?;
        if let Some(tar) = self.client().and_then(|client| client.upload(url)) {
            return self.archive(tar).await;
        }
        if is_git {
            let scheme = if address::is_git(url) { "" } else { "https://" };
            let dir = self.workspace.scratch().await?;
            let keep = self.options.and_then(|options| options.args.get(KEEP_GIT_DIR));
            let clone = fetch::Cloning {
                named_by: fetch::NamedBy::Client,
                reach: self.reach(),
                keeps_git_dir: keep
                    .map_or(Ok(false), |text| address::switch(KEEP_GIT_DIR, text))?,
                secrets: self.secrets(),
                client: self.options.and_then(|options| options.client.clone()),
            };
            let url = format!("{scheme}{url}");
            let checkout = clone.run(&url, &dir.0).await?;
            if let Some(options) = self.options {
                options.attest.materials.add_commit(&url, &checkout.commit, true);
            }
            return Ok(Files { root: checkout.root.into(), origin: Origin::Git, _dir: dir });
        }
        let files = self.download(url, name).await?;
        let name = name.to_owned();
        let dir = self.workspace.scratch().await?;
        blocking(READING, move || {
            let file = files.root.node(Path::new(&name))?;
            if fetch::holds_archive(&file)? {
                unpack(&mut std::io::BufReader::new(file.open()?), dir)
            } else {
                Ok(files)
            }
        })
        .await
    }

    pub(crate) async fn download(self, url: &str, name: &str) -> Result<Files> {
        let name = Path::new(name).file_name();
        let name =
            name.ok_or_else(|| invalid(format!("the download `{url}` needs a file name")))?;
        let dir = self.workspace.scratch().await?;
        let digest = fetch::download(
            self.engine,
            (self.secrets(), self.reach()),
            url,
            &dir.0.join(name),
            Algorithm::Sha256,
        )
        .await?;
        if let Some(options) = self.options {
            options.attest.materials.add_download(url, &digest, true);
        }
        let root = Root::open(&dir.0).map_err(failed(READING))?.into();
        Ok(Files { root, origin: Origin::File, _dir: dir })
    }

    pub(crate) async fn directory(
        self,
        name: &str,
        paths: &[String],
        excluded: &[String],
    ) -> Result<Files> {
        let client = self.client().ok_or_else(|| {
            invalid(format!(
                "the directory `{name}` is on the client, but the client has no open session"
            ))
        })?;
        permit(self.client(), Input::Directory(name)).await?;
        self.archive(client.directory(name, paths, excluded)).await
    }
}

/// A lazily fetched build context. It is fetched when a step first reads it. From a client's
/// directory, only the files that the step reads are fetched.
pub(crate) struct Supply {
    from: ContextOrigin,
    state: Mutex<Fetched>,
}

pub(crate) enum ContextOrigin {
    Here(Files),
    Remote(String),
    Directory(String),
}

#[derive(Default)]
struct Fetched {
    /// The ignore rules, or `None` if `.dockerignore` has not been read yet.
    rules: Option<IgnoreRules>,
    /// The local copies, keyed by the list of requested paths. The copy for the empty list contains
    /// all files.
    copies: BTreeMap<Vec<String>, Files>,
}

impl Supply {
    /// If `rules` are given, they are used instead of a directory's `.dockerignore`.
    pub(crate) fn new(from: ContextOrigin, rules: Option<IgnoreRules>) -> Self {
        Self { from, state: Mutex::new(Fetched { rules, ..Fetched::default() }) }
    }

    /// Returns the rules in the context's `.dockerignore`.
    pub(crate) async fn rules(&self, fetcher: Fetcher<'_>) -> Result<IgnoreRules> {
        let mut state = self.state.lock().await;
        if let Some(rules) = &state.rules {
            return Ok(rules.clone());
        }
        let fetched;
        let root = Arc::clone(match &self.from {
            ContextOrigin::Here(files) => &files.root,
            ContextOrigin::Remote(_) => return Ok(IgnoreRules::default()),
            ContextOrigin::Directory(name) => {
                fetched = fetcher.directory(name, &[".dockerignore".to_owned()], &[]).await?;
                &fetched.root
            }
        });
        let budget = fetcher.options.map(|it| it.budget.clone()).unwrap_or_default();
        let rules = blocking(READING, move || read_rules(&root, ".dockerignore", &budget)).await?;
        Ok(state.rules.insert(rules.unwrap_or_default()).clone())
    }

    /// Returns a root directory that contains at least the files that match `paths`.
    pub(crate) async fn root(&self, fetcher: Fetcher<'_>, paths: &[String]) -> Result<Arc<Root>> {
        let excluded = match self.from {
            ContextOrigin::Directory(_) => self.rules(fetcher).await?.patterns(),
            ContextOrigin::Here(_) | ContextOrigin::Remote(_) => Vec::new(),
        };
        let (mut state, mut paths) = (self.state.lock().await, selection(paths));
        if let Some(files) = state.copies.get(&Vec::new()).or(state.copies.get(&paths)) {
            return Ok(Arc::clone(&files.root));
        }
        let files = match &self.from {
            ContextOrigin::Here(files) => return Ok(Arc::clone(&files.root)),
            ContextOrigin::Remote(url) => {
                paths.clear();
                fetcher.remote(url, "context").await?
            }
            ContextOrigin::Directory(name) => fetcher.directory(name, &paths, &excluded).await?,
        };
        Ok(Arc::clone(&state.copies.entry(paths).or_insert(files).root))
    }
}

/// Converts `paths` to patterns for the client. An empty result selects all files, and is also
/// returned if the client would misinterpret one of the paths.
pub(crate) fn selection(paths: &[String]) -> Vec<String> {
    let relative = |path: &String| normal(Path::new(path)).to_string_lossy()[1..].to_owned();
    let paths: BTreeSet<_> = paths.iter().map(relative).collect();
    let is_plain = |path: &String| {
        let is_usual = |c: char| c.is_alphanumeric() || "/.*?_-@ ".contains(c);
        !path.is_empty() && path.trim() == path && path.chars().all(is_usual)
    };
    let fits = paths.len() <= PATHS_MAX && paths.iter().all(is_plain);
    paths.into_iter().filter(|_| fits).collect()
}

fn unpack(tar: &mut dyn BufRead, scratch: Scratch) -> io::Result<Files> {
    let dir = scratch.0.join("context");
    private_dir(&dir)?;
    set_access(&dir, (0, 0), 0o755)?;
    let root = Root::open(&dir)?;
    let mut extractor = Extractor::new(&root, Path::new("/"), Clash::Replace);
    read_archive(tar, &mut |entry, data| extractor.put(Entry { uid: 0, gid: 0, ..entry }, data))
        .and_then(|()| extractor.finish())
        .map_err(blame_context)?;
    Ok(Files { root: root.into(), origin: Origin::Archive, _dir: scratch })
}

/// Marks an error as a client error if the file names and entries in the client's context can cause
/// it. Other errors, such as a full disk, remain node errors.
pub(crate) fn blame_context(err: io::Error) -> io::Error {
    const CAUSES: [Errno; 11] = [
        Errno::ENOENT,
        Errno::ENOTDIR,
        Errno::EISDIR,
        Errno::EEXIST,
        Errno::ENOTEMPTY,
        Errno::EINVAL,
        Errno::ENAMETOOLONG,
        Errno::ELOOP,
        Errno::EMLINK,
        Errno::EFBIG,
        // Creating a hard link to a directory fails with this error.
        Errno::EPERM,
    ];
    // An error that was wrapped with its file's name has lost its errno, so only the kinds are
    // compared.
    let is_cause = |errno: &Errno| io::Error::from(*errno).kind() == err.kind();
    // No system call fails with these two error kinds. They come from decompression and parsing.
    let is_unreadable = matches!(err.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::Other);
    if is_unreadable || CAUSES.iter().any(is_cause) {
        io::Error::new(io::ErrorKind::InvalidData, shoal_model::primitives::error::chain(&err))
    } else {
        err
    }
}

pub(crate) fn read_rules(
    root: &Root,
    name: &str,
    budget: &Budget,
) -> io::Result<Option<IgnoreRules>> {
    read_text(root, name)?.map(|text| IgnoreRules::parse_within(&text, budget)).transpose()
}

pub(crate) fn read_text(root: &Root, name: &str) -> io::Result<Option<String>> {
    match root.read(Path::new(name), TEXT_BYTES_MAX + 1).map_err(blame_context)? {
        Some(bytes) if bytes.len() as u64 > TEXT_BYTES_MAX => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("`{name}` is larger than {TEXT_BYTES_MAX} bytes"),
        )),
        bytes => Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned())),
    }
}
