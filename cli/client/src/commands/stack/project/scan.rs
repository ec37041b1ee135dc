//! Inspects the local source of a bind mount. Symlinks inside a directory are not followed.

use crate::checkout::git;
use crate::error::{CliError, Result};
use crate::render::human;
use shoal_compose::BoundPath;
use shoal_model::storage::sqlite::HEADER as SQLITE_HEADER;
use shoal_model::storage::uploaded_mount::{BYTES_MAX, ENTRIES_MAX, LEFT_OUT};
use shoal_tree::local::Node;
use shoal_tree::{Kind, TreeNode as _, fingerprint, path_of};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

/// Placeholder files, which only keep a directory in git or describe its purpose.
const PLACEHOLDERS: [&str; 8] = [
    ".gitkeep",
    ".gitignore",
    ".keep",
    ".empty",
    ".placeholder",
    "README",
    "README.md",
    "README.txt",
];
/// File names that identify a data directory of PostgreSQL, MySQL, MariaDB, MongoDB or Redis.
const DATABASE_FILES: [&str; 7] = [
    "PG_VERSION",
    "ibdata1",
    "aria_log_control",
    "WiredTiger",
    "dump.rdb",
    "appendonly.aof",
    "appendonly.aof.manifest",
];

/// The kind of content found at a path. Database files count only if git does not track them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) enum Found {
    #[default]
    Nothing,
    /// A socket, a pipe or a device.
    Special,
    File {
        is_database: bool,
    },
    /// A directory that contains no files other than placeholders.
    Placeholders,
    /// A directory with a git-tracked file that is not a placeholder.
    Tracked,
    Untracked,
    /// A directory that contains this database file.
    Database(String),
}

#[derive(Default)]
pub(super) struct Scan {
    /// The path with all symlinks resolved.
    pub(super) real: PathBuf,
    pub(super) found: Found,
    /// The entries that would be uploaded, as paths relative to [`Self::real`].
    pub(super) entries: BTreeSet<Vec<u8>>,
    /// The error that left `entries` incomplete. This is harmless for a data directory, which often
    /// belongs to another user.
    pub(super) failure: Option<io::Error>,
    files: usize,
    bytes: u64,
}

impl Scan {
    /// Scans `path`. A subdirectory for which `stays_here` returns true is treated as empty.
    pub(super) fn of(path: &BoundPath, stays_here: &dyn Fn(&Path) -> bool) -> Result<Self> {
        let real = match path.local.canonicalize() {
            // A missing path is accepted, unless it is a dangling symlink, which the user can't
            // have meant as a new directory.
            Err(err) if err.kind() == io::ErrorKind::NotFound && !path.local.is_symlink() => {
                return Ok(Self::default());
            }
            Err(err) if err.kind() == io::ErrorKind::PermissionDenied => {
                let real = path.local.clone();
                let failure = Some(err);
                return Ok(Self { real, found: Found::Untracked, failure, ..Self::default() });
            }
            real => real.map_err(CliError::file("read", &path.local))?,
        };
        let top = Node::at(&real).map_err(CliError::file("read", &path.local))?;
        let mut scan = Self { real, found: Found::Special, ..Self::default() };
        if top.is_dir() {
            scan.add_directory(&top, &path.covered, stays_here);
        } else if top.is_file() {
            scan.failure = scan.add(b"", &top).err();
            let name = scan.real.file_name().unwrap_or_default();
            let is_database =
                is_database(name, &top) && tracked(&scan.real.with_file_name(""), name).is_empty();
            scan.found = Found::File { is_database };
        }
        Ok(scan)
    }

    /// Formats the number and total size of the files, such as `3 files, 12kB`.
    pub(super) fn amount(&self) -> String {
        let noun = if self.files == 1 { "file" } else { "files" };
        format!("{} {noun}, {}", self.files, human::size(self.bytes.cast_signed()))
    }

    /// The fingerprint of each file that would be sent.
    pub(super) fn prints(&self) -> io::Result<BTreeMap<String, String>> {
        let mut prints = BTreeMap::new();
        Node::at(&self.real)?.walk(&mut |path, node| {
            let is_sent = self.entries.contains(path);
            if is_sent && let Some(print) = fingerprint::of_file(node)? {
                prints.insert(path_of(path).display().to_string(), print);
            }
            Ok(is_sent)
        })?;
        Ok(prints)
    }

    fn add_directory(
        &mut self,
        top: &Node,
        covered: &BTreeSet<PathBuf>,
        stays_here: &dyn Fn(&Path) -> bool,
    ) {
        let tracked = tracked(&self.real, OsStr::new("."));
        let mut found = Found::Placeholders;
        let walked = top.walk(&mut |path, node| {
            let inner = path_of(path);
            let name = inner.file_name().unwrap_or_default();
            let is_ordinary = node.is_dir() || node.is_file() || node.kind() == Some(Kind::Symlink);
            if !is_ordinary || is_among(name, &LEFT_OUT) || covered.contains(inner) {
                return Ok(false);
            }
            if node.is_dir() && !path.is_empty() && stays_here(inner) {
                return Ok(false);
            }
            let counts = !node.is_dir() && !is_among(name, &PLACEHOLDERS);
            if counts && !matches!(found, Found::Database(_)) {
                if tracked.contains(path) {
                    found = Found::Tracked;
                } else if is_database(name, node) {
                    found = Found::Database(inner.display().to_string());
                } else if found == Found::Placeholders {
                    found = Found::Untracked;
                }
            }
            self.add(path, node).map(|()| true)
        });
        self.failure = walked.err();
        let is_unknown = self.failure.is_some() && found == Found::Placeholders;
        self.found = if is_unknown { Found::Untracked } else { found };
    }

    fn add(&mut self, path: &[u8], node: &Node) -> io::Result<()> {
        self.entries.insert(path.to_vec());
        if !node.is_dir() {
            self.files += 1;
            self.bytes = self.bytes.saturating_add(node.stat.st_size.cast_unsigned());
        }
        if self.bytes > BYTES_MAX || self.entries.len() as u64 > ENTRIES_MAX {
            return Err(io::Error::other(format!(
                "it has more than {} MiB or {ENTRIES_MAX} files: mount a smaller directory, or \
                 build the files into an image",
                BYTES_MAX >> 20
            )));
        }
        Ok(())
    }
}

fn is_among(name: &OsStr, names: &[&str]) -> bool {
    names.iter().any(|known| name == *known)
}

fn is_database(name: &OsStr, file: &Node) -> bool {
    let mut header = [0_u8; SQLITE_HEADER.len()];
    let read = file.open().and_then(|mut file| file.read_exact(&mut header));
    is_among(name, &DATABASE_FILES) || (read.is_ok() && header == *SQLITE_HEADER)
}

/// The files that git tracks at `name` in `dir`, relative to `dir`. Without git there are none.
fn tracked(dir: &Path, name: &OsStr) -> BTreeSet<Vec<u8>> {
    let words = ["--literal-pathspecs", "ls-files", "-z", "--"].map(OsStr::new);
    let listing = git(dir, &[&words[..], &[name]].concat());
    listing.split(|byte| *byte == 0).filter(|path| !path.is_empty()).map(<[u8]>::to_vec).collect()
}
