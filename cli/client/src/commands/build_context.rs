//! A build context in a local directory.

use crate::args::build::BuildArgs;
use crate::checkout::{ContextFilter, git, is_bookkeeping};
use crate::error::{CliError, Result};
use crate::repository;
use shoal_model::image::digest::{Algorithm, Digest};
use shoal_model::image::hash::{Hasher, sha256};
use shoal_tree::local::{Node, Root};
use shoal_tree::{Entry, IgnoreRules, Kind, Packer, Sink, TreeNode as _, path_of};
use std::io::{self, BufRead, Read as _, Write as _};
use std::path::{Path, PathBuf};

pub(super) struct LocalContext {
    /// The real path of the directory.
    pub(super) dir: PathBuf,
    pub(super) dockerfile_path: PathBuf,
    pub(super) dockerfile: Vec<u8>,
    pub(super) rules: IgnoreRules,
    /// The path of the ignore file, which need not exist.
    pub(super) rules_path: PathBuf,
    root: Root,
    filter: Option<ContextFilter>,
}

impl LocalContext {
    pub(super) fn open(args: &BuildArgs) -> Result<Self> {
        let dir = Path::new(&args.context);
        let root = Root::open(dir).map_err(CliError::file("open the context", dir))?;
        let (path, top, dockerfile) = read_dockerfile(args)?;
        let own = path.with_added_extension("dockerignore");
        let (top, rules_path) = if own.exists() {
            (top.unwrap_or_else(|| Path::new(".").join(&path).with_file_name("")), own)
        } else {
            (dir.to_owned(), dir.join(".dockerignore"))
        };
        let rules = rules_path.exists().then(|| {
            repository::check_inside(&top, &rules_path, "replace it with a copy")
                .and_then(|()| std::fs::read_to_string(&rules_path))
                .and_then(|text| IgnoreRules::parse(&text))
                .map_err(CliError::file("read", &rules_path))
        });
        Ok(Self {
            dir: dir.canonicalize().map_err(CliError::file("open the context", dir))?,
            dockerfile_path: path,
            dockerfile,
            rules: rules.transpose()?.unwrap_or_default(),
            rules_path,
            root,
            filter: args.filter.clone(),
        })
    }

    /// Gives the files to `sink`.
    pub(super) fn pack(&self, sink: &mut Sink<'_>) -> io::Result<()> {
        let mut sink = |entry: Entry, data: &mut dyn BufRead| {
            sink(Entry { mode: self.mode(&entry), ..entry }, data)
        };
        let mut packer = Packer::new(&mut sink);
        self.walk(&mut |path, node| {
            packer.add(path, node).map_err(|err| {
                io::Error::other(format!("failed to send `{}`: {err}", path_of(path).display()))
            })
        })
    }

    /// Hashes the Dockerfile, and the names, modes and content of the files. Git's own files differ
    /// in each clone, so if they are sent, the commit id is hashed instead of them.
    pub(super) fn digest(&self) -> io::Result<Digest> {
        let mut hasher = Hasher::new(Algorithm::Sha256);
        writeln!(hasher, "{}", sha256(&self.dockerfile))?;
        self.walk(&mut |path, node| {
            if path == b".git" {
                hasher.update(&git(&self.dir, &["rev-parse", "HEAD"]));
            }
            if path.is_empty() || node.kind().is_none() || is_bookkeeping(path_of(path)) {
                return Ok(());
            }
            let (entry, _) = node.entry(path)?;
            let mode = self.mode(&entry);
            // Don't hash directories with the default mode. A commit has no empty directories, and
            // non-empty ones are implied by the paths of their files.
            if entry.kind == Kind::Directory && mode == 0o755 {
                return Ok(());
            }
            let (name, link) = (path.escape_ascii(), entry.link.escape_ascii());
            writeln!(hasher, "{name}\0{link}\0{} {mode:o} {}", node.is_file(), entry.size)?;
            if node.is_file() {
                io::copy(&mut node.open()?.take(entry.size), &mut hasher)?;
            }
            Ok(())
        })?;
        Ok(hasher.finish())
    }

    fn walk(&self, visit: &mut dyn FnMut(&[u8], &Node) -> io::Result<()>) -> io::Result<()> {
        self.rules.walk(&self.root.top()?, &mut |path, node| {
            let is_omitted = self.filter.as_ref().is_some_and(|filter| filter.omits(path_of(path)));
            if is_omitted { Ok(()) } else { visit(path, node) }
        })
    }

    fn mode(&self, entry: &Entry) -> u32 {
        let Some(filter) = &self.filter else { return entry.mode };
        filter.checkout.mode(&self.dir.join(path_of(&entry.path)), entry.kind, entry.mode)
    }
}

/// The path of the Dockerfile, the directory that its symlinks must stay in, and its content.
pub(super) fn read_dockerfile(args: &BuildArgs) -> Result<(PathBuf, Option<PathBuf>, Vec<u8>)> {
    let dir = Path::new(&args.context);
    let usual = ["Dockerfile", "dockerfile"].into_iter().find(|name| dir.join(name).exists());
    let path =
        args.file.as_ref().map_or_else(|| dir.join(usual.unwrap_or("Dockerfile")), PathBuf::from);
    let top = match args.file {
        Some(_) => repository::around(dir, &path).map_err(CliError::file("read", &path))?,
        None => Some(dir.to_owned()),
    };
    let dockerfile = match (&args.dockerfile, args.file.as_deref()) {
        (Some(text), _) => text.clone().into_bytes(),
        (_, Some("-")) => read_input(u64::MAX)?,
        _ => (top.as_ref())
            .map_or(Ok(()), |top| {
                repository::check_inside(top, &path, "name its target with --file")
            })
            .and_then(|()| std::fs::read(&path))
            .map_err(CliError::file("read", &path))?,
    };
    Ok((path, top, dockerfile))
}

pub(super) fn read_input(bytes_max: u64) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    io::stdin()
        .take(bytes_max)
        .read_to_end(&mut bytes)
        .map_err(CliError::io("read from standard input"))?;
    Ok(bytes)
}
