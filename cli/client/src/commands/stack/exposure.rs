//! Excludes from a build context what is not part of the commit: git's own files, temporary files
//! of tools, and untracked secrets and env files. `COPY . .` would put them into the image, and so
//! onto the disks of the nodes, and each laptop would build a different image.

use super::files::Loaded;
use super::litter::is_litter;
use crate::checkout::{ContextFilter, git, is_bookkeeping};
use crate::commands::build_context::LocalContext;
use shoal_model::stack::Dialect;
use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// How many files one note names.
const NAMES_MAX: usize = 5;

/// The words that mark a file as a copy of another, as in `.env.bak`. `t` and `z` are included
/// because they occur in timestamps.
const COPY_WORDS: &str =
    "another back backup bak bk bkp copy old orig original prev previous save swo swp t temp tmp z";

/// Which files of its context a build receives, and the notes about that for the user.
pub(super) struct Exposure {
    pub(super) filter: ContextFilter,
    /// The secrets and env files that are excluded.
    pub(super) private: Vec<PathBuf>,
    pub(super) env_files: EnvFiles,
    pub(super) warnings: Vec<String>,
    pub(super) notes: Vec<String>,
}

/// The `.env*` files in a build context that the project does not refer to.
#[derive(Default)]
pub(super) struct EnvFiles {
    pub(super) sent: BTreeSet<PathBuf>,
    /// The env files that are excluded because git ignores them.
    pub(super) withheld: Vec<PathBuf>,
}

/// Decides which files of the build context are sent. Files that the Dockerfile or an exception in
/// `.dockerignore` names are always sent. With Swarm's defaults everything is sent, because an
/// existing stack may rely on that.
pub(super) fn filter(context: &LocalContext, loaded: &Loaded) -> Exposure {
    let dockerfile = String::from_utf8_lossy(&context.dockerfile);
    let lines = dockerfile.lines().filter(|line| !line.trim_start().starts_with('#'));
    let is_border = |letter: char| !letter.is_alphanumeric() && !"._-".contains(letter);
    let words = Vec::from_iter(lines.flat_map(|line| line.split(is_border)));
    let patterns = context.rules.patterns();
    let is_excepted = |path: &Path| patterns.contains(&format!("!{}", path.display()));
    let is_wanted = |path: &Path| {
        let name = path.file_name().unwrap_or_default();
        loaded.stack.dialect == Dialect::Swarm
            || is_excepted(path)
            || words.iter().any(|word| name == *word)
    };
    let omits_git = !is_wanted(Path::new(".git")) && !words.contains(&"git");
    let checkout = loaded.paths.checkout.clone();
    let (mut left_out, mut warnings) = (Vec::new(), Vec::new());
    let private_files = with_copies(&loaded.private_files);
    let existing = private_files.iter().filter(|path| path.is_file());
    for file in existing.filter_map(|path| path.canonicalize().ok()) {
        let Ok(path) = file.strip_prefix(&context.dir) else { continue };
        if is_excepted(path) || context.rules.excludes(path.as_os_str().as_bytes()).unwrap_or(false)
        {
            continue;
        }
        let (name, rules) = (path.display(), rules_name(context));
        if is_wanted(path) || checkout.tracks(&file) {
            warnings.push(format!(
                "`{name}` is a secret or an env file inside a build context, so `COPY . .` would \
                 put it into the image and onto the nodes' disks: add the line `{name}` to {rules}"
            ));
        } else {
            left_out.push(path.to_owned());
        }
    }
    let ignored = ignored_by_git(context, &private_files);
    let (env_files, mut ignored): (Vec<_>, Vec<_>) =
        ignored.into_iter().partition(|path| is_env_file(path));
    let (named, withheld): (Vec<_>, Vec<_>) = env_files.into_iter().partition(|it| is_wanted(it));
    left_out.extend(withheld.iter().cloned());
    let private = left_out.clone();
    let env_files = EnvFiles { sent: other_env_files(context).chain(named).collect(), withheld };
    ignored.retain(|path| !is_excepted(path) && !words.iter().any(|word| path == Path::new(word)));
    let (litter, sent): (Vec<_>, Vec<_>) =
        ignored.into_iter().partition(|path| is_litter(path, &dockerfile) && !is_wanted(path));
    left_out.extend(litter);
    let notes = notes(context, &left_out, &sent);
    let filter = ContextFilter { checkout, left_out, omits_git };
    Exposure { filter, private, env_files, warnings, notes }
}

/// The path of the context's `.dockerignore`, from the working directory if it is below that.
fn rules_name(context: &LocalContext) -> String {
    let here = std::env::current_dir().unwrap_or_default();
    context.rules_path.strip_prefix(here).unwrap_or(&context.rules_path).display().to_string()
}

/// Whether any component of the path starts with `.env`. Directories count too, because some
/// project templates use paths such as `.envs/.production`.
fn is_env_file(path: &Path) -> bool {
    path.iter().any(|name| name.as_bytes().starts_with(b".env"))
}

/// The env files that git does not ignore, or those at the top of a context outside of git.
fn other_env_files(context: &LocalContext) -> impl Iterator<Item = PathBuf> {
    let listing = git(&context.dir, &["ls-files", "-zco", "--exclude-standard"]);
    let mut all =
        Vec::from_iter(String::from_utf8_lossy(&listing).split_terminator('\0').map(PathBuf::from));
    if all.is_empty() {
        let entries = context.dir.read_dir().into_iter().flatten().flatten();
        all.extend(entries.map(|entry| PathBuf::from(entry.file_name())));
    }
    all.retain(|it| {
        is_env_file(it) && !context.rules.excludes(it.as_os_str().as_bytes()).unwrap_or(false)
    });
    all.into_iter()
}

/// Returns the notes for the user about the context's files. `sent` lists the files that the build
/// receives although git ignores them.
fn notes(context: &LocalContext, left_out: &[PathBuf], sent: &[PathBuf]) -> Vec<String> {
    let mut notes = Vec::new();
    if let Some(first) = left_out.first() {
        notes.push(format!(
            "The build context excludes {}. If the build needs such a file, add a line like `!{}` \
             to {}",
            listed(left_out),
            first.display(),
            rules_name(context)
        ));
    }
    if !sent.is_empty() {
        notes.push(format!(
            "The build context includes files that git ignores, so another checkout may produce a \
             different image: {}. Unless the build needs them, list them in {}",
            listed(sent),
            rules_name(context)
        ));
    }
    notes
}

/// Returns `files`, plus any copies of them in the same directory or next to their symlink targets.
fn with_copies(files: &BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
    let targets = Vec::from_iter(files.iter().filter_map(|file| file.canonicalize().ok()));
    let copies = files.iter().chain(&targets).flat_map(|file| {
        let beside = file.parent().and_then(|directory| directory.read_dir().ok());
        let beside = beside.into_iter().flatten().flatten().map(|entry| entry.path());
        beside.filter(move |other| is_named_as_copy(other, file))
    });
    copies.chain(files.iter().cloned()).collect()
}

/// Whether `path` has a name that people, editors or the Finder give to a copy of `original`. Any
/// other name, such as `.env.production`, may be an input of the build.
fn is_named_as_copy(path: &Path, original: &Path) -> bool {
    let [name, original] = [path, original].map(|it| it.file_name().unwrap_or_default());
    let (name, original) = (name.to_string_lossy(), original.to_string_lossy());
    let dot = original.rfind('.').filter(|at| *at > 0);
    let (stem, extension) = original.split_at(dot.unwrap_or(original.len()));
    let Some((before, after)) = name.split_once(stem) else { return false };
    let marks = format!("{before} {}", after.replacen(extension, "", 1)).to_lowercase();
    let words = marks.split(|letter: char| !letter.is_alphabetic());
    let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
    // `db.env.1` and `db.bak` are copies of `db.env`, but `db.1` and `backup-db` are not.
    let replaces_extension = before.is_empty() && after.starts_with('.') && !words.is_empty();
    name != original
        && !after.starts_with(char::is_alphanumeric)
        && (after.contains(extension) || replaces_extension)
        && words.iter().all(|word| COPY_WORDS.split(' ').any(|known| known == *word))
}

/// Whether the path is one of the private `files`, or a directory with nothing else in it.
fn is_private(path: &Path, files: &BTreeSet<PathBuf>) -> bool {
    files.contains(path)
        || path.read_dir().is_ok_and(|all| all.flatten().all(|it| files.contains(&it.path())))
}

/// The topmost paths that git ignores, and that no other rule keeps out of the context.
fn ignored_by_git(context: &LocalContext, private_files: &BTreeSet<PathBuf>) -> Vec<PathBuf> {
    let listing = git(&context.dir, &["ls-files", "-zoi", "--exclude-standard", "--directory"]);
    let listing = String::from_utf8_lossy(&listing);
    let is_stray = |name: &&str| {
        *name != "."
            && !is_bookkeeping(Path::new(name))
            && !is_private(&context.dir.join(name), private_files)
            && !context.rules.excludes(name.as_bytes()).unwrap_or(false)
    };
    ignored_paths(&listing).into_iter().filter(is_stray).map(PathBuf::from).collect()
}

/// If git ignores everything in a directory, it lists the directory before its content, even though
/// the directory itself is not ignored. In that case only the content is returned, because other
/// rules may already exclude it.
fn ignored_paths(listing: &str) -> Vec<&str> {
    let mut names = listing.split_terminator('\0').peekable();
    let mut paths = Vec::new();
    while let Some(name) = names.next() {
        if !(name.ends_with('/') && names.peek().is_some_and(|next| next.starts_with(name))) {
            paths.push(name.trim_end_matches('/'));
        }
    }
    paths
}

pub(super) fn listed(paths: &[PathBuf]) -> String {
    let names = paths.iter().take(NAMES_MAX).map(|path| format!("`{}`", path.display()));
    let names = Vec::from_iter(names).join(", ");
    match paths.len().saturating_sub(NAMES_MAX) {
        0 => names,
        more => format!("{names} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_only_holds_ignored_files_is_not_ignored_itself() {
        let listing = ["a", "a.log", "dist/", "sub/", "sub/.envs/", ""].join("\0");
        assert_eq!(ignored_paths(&listing), ["a", "a.log", "dist", "sub/.envs"]);
    }

    #[test]
    fn a_copy_of_a_private_file_is_known_by_its_name() {
        let is_copy = |name, original| is_named_as_copy(Path::new(name), Path::new(original));
        for name in [".env.bak", ".env.BAK2", ".env~", ".env copy 2", ".env.2027-01-04", ".env-old"]
        {
            assert!(is_copy(name, ".env"), "{name}");
        }
        for name in [".env.swp", "#.env#", ".env.bak.old", ".env.bk-2027-01-04T10", " - Copy.env"] {
            assert!(is_copy(name, ".env"), "{name}");
        }
        for name in ["token.bak", ".token.txt.swp", "old-token.txt"] {
            assert!(is_copy(name, "token.txt"), "{name}");
        }
        for name in ["token copy.txt", "token.old.txt", "token.txt.save.1", "token (1).txt"] {
            assert!(is_copy(name, "token.txt"), "{name}");
        }
        for name in [".env", ".env.production", ".env.local", ".env.example", ".envrc", "db.env"] {
            assert!(!is_copy(name, ".env"), "{name}");
        }
        for name in [
            "token.js",
            "tokens.txt",
            "token2.txt",
            "token.old.js",
            "token.txt.d",
            "token",
            "token.1",
            "backup-token",
            "token_old",
        ] {
            assert!(!is_copy(name, "token.txt"), "{name}");
        }
    }
}
