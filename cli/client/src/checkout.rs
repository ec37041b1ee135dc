//! Normalizes a project's files, by removing what differs between two checkouts of one commit.

use shoal_tree::{Kind, path_of};
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

/// Git's information about the directory that contains a Compose file. If git is unavailable, no
/// file counts as tracked.
#[derive(Debug, Default)]
pub(crate) struct Checkout {
    /// The real paths of the tracked files, and of the directories above them.
    tracked: BTreeSet<PathBuf>,
    /// The default mode of new files in this checkout, inferred from the Compose file's mode.
    usual_mode: u32,
}

impl Checkout {
    /// `directory` is the real path of the directory that contains `compose_file`.
    pub(crate) fn of(directory: &Path, compose_file: &Path) -> Self {
        let listing = git(directory, &["ls-files", "-z", "--recurse-submodules", "--", ":/"]);
        let mut tracked = BTreeSet::new();
        for name in listing.split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
            let path = shoal_tree::normal(&directory.join(path_of(name)));
            tracked.extend(path.ancestors().map(Path::to_owned));
        }
        let file = compose_file.metadata().ok().filter(std::fs::Metadata::is_file);
        Self { tracked, usual_mode: file.map_or(0o644, |file| file.mode() & 0o666) }
    }

    pub(crate) fn tracks(&self, path: &Path) -> bool {
        self.tracked.contains(path)
    }

    /// Returns the mode that the file would have under the umask 022. A non-default mode is kept.
    /// An untracked file, such as a key, never gains permissions.
    pub(crate) fn mode(&self, path: &Path, kind: Kind, mode: u32) -> u32 {
        let own = match kind {
            // Use a fixed mode for symlinks, because their mode can vary only on macOS.
            Kind::Symlink => return 0o777,
            // Clear the setgid bit, because directories inherit it from their parent.
            Kind::Directory => mode & !0o2000,
            _ => mode,
        };
        let (usual, standard) = match own & 0o100 {
            0 => (self.usual_mode, 0o644),
            _ => (self.usual_mode | ((self.usual_mode & 0o444) >> 2), 0o755),
        };
        match (own == usual, self.tracks(path)) {
            (true, true) => standard,
            (true, false) => own & standard,
            (false, _) => own,
        }
    }
}

/// Whether the current commit contains the file with this content.
pub(crate) fn is_committed(path: &Path, content: &[u8]) -> bool {
    let path = path.canonicalize().unwrap_or_default();
    let Some((dir, name)) = path.parent().zip(path.file_name()) else { return false };
    let object = format!("HEAD:./{}", name.to_string_lossy());
    !content.is_empty() && git(dir, &["cat-file", "blob", object.as_str()]) == content
}

/// Whether everything at `path` is tracked by the git repository that contains `dir`.
pub(crate) fn is_public(dir: &Path, path: &Path) -> bool {
    let Ok(real) = path.canonicalize() else { return !path.exists() };
    let real = real.to_string_lossy();
    let lists = |which: &str| {
        !git(dir, &["--literal-pathspecs", "ls-files", which, "--", &*real]).is_empty()
    };
    lists("--cached") && !lists("--others")
}

/// Runs a git command that only lists something, and returns its output. The output is empty if the
/// command fails.
pub(crate) fn git(dir: &Path, arguments: &[impl AsRef<std::ffi::OsStr>]) -> Vec<u8> {
    let mut command = Command::new("git");
    // This also runs for `--plan`. A repository's config can make a listing start only two
    // programs: a file system monitor and the fetch of a missing object. With both disabled, it is
    // safe to read a repository of any owner.
    command.env("GIT_ALLOW_PROTOCOL", "none").env("GIT_NO_LAZY_FETCH", "1");
    command.args(["-c", "core.fsmonitor=", "-c", "safe.directory=*"]).args(arguments);
    let output = command.current_dir(dir).stdin(Stdio::null()).output();
    output.map(|output| output.stdout).unwrap_or_default()
}

/// Controls how a deployment's build context is sent.
#[derive(Debug, Clone)]
pub(crate) struct ContextFilter {
    pub(crate) checkout: Arc<Checkout>,
    /// Paths in the context that are not uploaded, including everything below them.
    pub(crate) left_out: Vec<PathBuf>,
    /// Whether everything that is called `.git` or `.DS_Store` is left out of the context.
    pub(crate) omits_git: bool,
}

impl ContextFilter {
    pub(crate) fn omits(&self, path: &Path) -> bool {
        (self.omits_git && is_bookkeeping(path))
            || self.left_out.iter().any(|it| path.starts_with(it))
    }
}

/// Whether the path is metadata of git or of the Mac's Finder, and so not part of a commit.
pub(crate) fn is_bookkeeping(path: &Path) -> bool {
    path.iter()
        .any(|part| shoal_model::storage::uploaded_mount::LEFT_OUT.iter().any(|name| part == *name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_umask_has_done_is_undone() {
        for (usual_mode, path, mode, expected) in [
            (0o664, "/tracked", 0o664, 0o644),
            (0o664, "/other", 0o775, 0o755),
            (0o600, "/tracked", 0o700, 0o755),
            (0o600, "/other", 0o600, 0o600),
            (0o644, "/tracked", 0o600, 0o600),
            (0o644, "/tracked", 0o777, 0o777),
        ] {
            let checkout = Checkout { tracked: ["/tracked".into()].into(), usual_mode };
            assert_eq!(checkout.mode(path.as_ref(), Kind::File, mode), expected, "{path} {mode:o}");
        }
    }
}
