//! Determines the commit, branch and message of a release. Only the client runs `git`: the daemon
//! never sees the repository.

use crate::connection::config::variable;
use shoal_model::stack::release::Release;
use shoal_wire::v1::stack as wire;
use std::path::Path;
use std::process::{Command, Stdio};

/// The environment variables in which CI services report the commit and its branch. They are needed
/// because CI checks out a detached commit, and some jobs have no `git`.
const COMMIT_VARIABLES: [&str; 6] = [
    "GITHUB_SHA",
    "CI_COMMIT_SHA",
    "BITBUCKET_COMMIT",
    "BUILDKITE_COMMIT",
    "CIRCLE_SHA1",
    "GIT_COMMIT",
];
const BRANCH_VARIABLES: [&str; 9] = [
    "GITHUB_HEAD_REF",
    "GITHUB_REF_NAME",
    "CI_COMMIT_REF_NAME",
    "CI_COMMIT_BRANCH",
    "BITBUCKET_BRANCH",
    "BUILDKITE_BRANCH",
    "CIRCLE_BRANCH",
    "BRANCH_NAME",
    "GIT_BRANCH",
];

/// Returns the release metadata for the current content of `directory`. Fields that can't be
/// determined stay empty, and never stop a deployment.
pub(super) fn of_directory(directory: &Path, message: Option<&str>) -> wire::Release {
    let status =
        git(directory, &["status", "--porcelain=v2", "--branch", "--untracked-files=normal"]);
    let mut release = status.as_deref().map(from_status).unwrap_or_default();
    if release.commit.is_empty() {
        release.commit = first_set(&COMMIT_VARIABLES);
    }
    if release.branch.is_empty() && !release.commit.is_empty() {
        release.branch = first_set(&BRANCH_VARIABLES);
    }
    let subject = || git(directory, &["log", "-1", "--no-show-signature", "--format=%s"]);
    release.message = message.map(str::to_owned).or_else(subject).unwrap_or_default();
    let Release { commit, branch, is_dirty, message, stamps } = release.bounded();
    wire::Release { commit, branch, dirty: is_dirty, message, stamps }
}

/// The release of a version, in the form that can be printed.
pub(super) fn of_version(version: &wire::StackVersion) -> Release {
    let wire::Release { commit, branch, dirty, message, stamps } = version.release.clone();
    Release { commit, branch, is_dirty: dirty, message, stamps }.bounded()
}

/// Formats a version with its release, such as `version 3 (1a2b3c4 on main, "Fix the checkout")`.
pub(super) fn title(number: u64, release: &Release) -> String {
    if release.is_empty() {
        return format!("version {number}");
    }
    format!("version {number} ({release})")
}

fn from_status(status: &str) -> Release {
    let header = |start: &str, unknown: &str| {
        let value = status.lines().find_map(|line| line.strip_prefix(start));
        value.filter(|value| *value != unknown).unwrap_or_default().to_owned()
    };
    Release {
        commit: header("# branch.oid ", "(initial)"),
        branch: header("# branch.head ", "(detached)"),
        is_dirty: status.lines().any(|line| !line.starts_with('#')),
        ..Release::default()
    }
}

fn first_set(names: &[&str]) -> String {
    names.iter().find_map(|name| variable(name)).unwrap_or_default()
}

/// Runs a git command, and returns its output if it succeeds.
fn git(directory: &Path, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    // Without these options, `git status` may write the index and start a file system monitor.
    command.args(["--no-optional-locks", "-c", "core.fsmonitor="]).args(arguments);
    let output = command.current_dir(directory).stdin(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_of_git_gives_the_commit_the_branch_and_whether_the_tree_differs() {
        for (status, expected) in [
            ("# branch.oid 1a2b3c4d\n# branch.head main\n# branch.ab +0 -0\n", "1a2b3c4 on main"),
            ("# branch.oid 1a2b3c4d\n# branch.head (detached)\n? new.py\n", "1a2b3c4-dirty"),
            ("# branch.oid (initial)\n# branch.head main\n? new.py\n", "on main"),
        ] {
            assert_eq!(from_status(status).to_string(), expected);
        }
    }
}
