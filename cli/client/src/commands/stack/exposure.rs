//! Finds the secrets and env files that a build could copy into its image, and so onto the disks of
//! the nodes.

use crate::repository;
use shoal_compose::Build;
use shoal_tree::IgnoreRules;
use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// A warning for each of the `private` files that is in the context of one of the builds, and is
/// not excluded there.
pub(super) fn warnings<'a>(
    builds: impl Iterator<Item = &'a Build>,
    private: &BTreeSet<PathBuf>,
) -> BTreeSet<String> {
    let existing = private.iter().filter(|path| path.is_file());
    let files: Vec<_> = existing.filter_map(|path| path.canonicalize().ok()).collect();
    builds.filter_map(|build| of_build(build, &files)).flatten().collect()
}

/// `None` if the context is remote, or if it or its rules can't be read, which the build reports.
fn of_build(build: &Build, files: &[PathBuf]) -> Option<Vec<String>> {
    let context = Path::new(&build.context).canonicalize().ok()?;
    let dockerfile = build.file.as_ref().map_or_else(|| context.join("Dockerfile"), PathBuf::from);
    let own = dockerfile.with_added_extension("dockerignore");
    let ignore_file = if own.is_file() { own } else { context.join(".dockerignore") };
    let rules = read_rules(&ignore_file)?;
    let inside = files.iter().filter_map(|file| file.strip_prefix(&context).ok());
    let sent = inside.filter(|path| !rules.excludes(path.as_os_str().as_bytes()).unwrap_or(false));
    let warning = |path: &Path| {
        format!(
            "`{path}` is a secret or an env file, and lies in a build's context, so `COPY . .` puts \
             it into the image and onto the nodes' disks: add the line `{path}` to {}",
            ignore_file.display(),
            path = path.display(),
        )
    };
    Some(sent.map(warning).collect())
}

fn read_rules(path: &Path) -> Option<IgnoreRules> {
    if !path.is_file() {
        return Some(IgnoreRules::default());
    }
    repository::check_inside(path.parent()?, path, "replace it with a copy").ok()?;
    IgnoreRules::parse(&std::fs::read_to_string(path).ok()?).ok()
}
