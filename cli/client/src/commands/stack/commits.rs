//! Detects that a checkout lacks the deployed commit, as when another user has deployed since the
//! last `git pull`.

use super::release;
use crate::checkout::git;
use shoal_wire::v1::stack::{DeploymentState, StackVersion};
use std::path::Path;

/// Git arguments that print a commit's id, author time and author. The last two survive a rebase or
/// an amend.
const LOG: [&str; 4] = ["log", "--no-show-signature", "--format=%H %at %ae", "--max-count=100000"];

/// Returns a warning if deploying from `directory` would undo the running release.
pub(super) fn warning(directory: &Path, versions: &[StackVersion]) -> Option<String> {
    let running =
        versions.iter().rfind(|it| !it.rolled_back && it.state != DeploymentState::Failed)?;
    let release = release::of_version(running);
    if release.commit.is_empty() {
        return None;
    }
    let text =
        |arguments: &[&str]| String::from_utf8_lossy(&git(directory, arguments)).into_owned();
    let own = text(&LOG);
    // Don't warn in a shallow clone, such as in CI, because it lacks nearly all commits anyway.
    let is_lacking = !own.is_empty()
        && !has_commit(&own, &release.commit, || {
            text(&[&LOG[..], &["--reflog", "--all"]].concat())
        })
        && text(&["rev-parse", "--is-shallow-repository"]).trim() != "true";
    is_lacking.then(|| {
        let author = running.author.as_ref().map(|name| format!(", deployed by {name}"));
        format!(
            "this checkout does not contain the commit of {}{}, so deploying would undo that \
             release. To keep the release, merge that commit first",
            release::title(running.version, &release),
            author.unwrap_or_default()
        )
    })
}

/// Whether the `history` has the commit, or a rewritten form of it. `all` lists every commit of the
/// repository.
fn has_commit(history: &str, commit: &str, all: impl FnOnce() -> String) -> bool {
    let origin = |log: &str| {
        log.lines().find_map(|line| line.strip_prefix(commit)?.strip_prefix(' ').map(str::to_owned))
    };
    let has_origin = |it: String| history.lines().any(|line| line.ends_with(&format!(" {it}")));
    origin(history).is_some() || origin(&all()).is_some_and(has_origin)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rebased_commit_counts_and_one_that_was_only_fetched_does_not() {
        let history = "c3 300 ann@x\na1 100 ann@x\n";
        let all = || format!("{history}b2 200 bob@x\nc0 300 ann@x\n");
        let found = ["a1", "c0", "b2", "d4", "a"].map(|commit| has_commit(history, commit, all));
        assert_eq!(found, [true, true, false, false, false]);
    }
}
