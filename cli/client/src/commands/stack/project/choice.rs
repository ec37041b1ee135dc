//! Decides whether a relative bind mount is uploaded or becomes a data directory. Pure.

use super::scan::Found;
use shoal_compose::{PathKind, PathSource};

/// The inputs for deciding how one bind mount path is handled.
#[derive(Clone, Copy)]
pub(super) struct Facts<'a> {
    pub(super) name: &'a str,
    pub(super) found: &'a Found,
    /// The kind that `x-paths` declares for the path.
    pub(super) stated: Option<PathKind>,
    /// How the path was handled before, as recorded in the stack.
    pub(super) before: Option<&'a PathSource>,
    pub(super) is_writable: bool,
    /// An enclosing directory that is already a volume.
    pub(super) outer_data: Option<&'a str>,
    /// The data is about to be adopted from Docker's containers.
    pub(super) is_moving_in: bool,
}

#[derive(Debug)]
pub(super) enum Choice {
    Files,
    Data,
    /// The path could be either an upload or a data directory, so the user is asked. Contains the
    /// reason.
    Ask(String),
    /// The path is uploaded only if the user accepts this warning.
    Confirm(String),
    Refuse(String),
}

pub(super) fn choose(facts: &Facts<'_>) -> Choice {
    let Facts { name, found, stated, before, .. } = *facts;
    let refuse = |why: &str, kind: &str| {
        Choice::Refuse(format!("{why}, or write `x-paths: {{{name}: {kind}}}`"))
    };
    let was_data = before.map(|source| *source == PathSource::Data);
    match (stated.map(|kind| kind == PathKind::Data).or(was_data), found) {
        (_, Found::Special) => {
            refuse("it is neither a file nor a directory: bind an absolute path", "host")
        }
        (Some(true), Found::File { .. }) => Choice::Refuse(format!(
            "it is a file here, but the stack uses it as a data directory: to send the file \
             instead, write `x-paths: {{{name}: files}}`"
        )),
        // The path became a data directory while it was empty, and git-tracked files have been
        // added since. Airflow's DAG directory is an example.
        (Some(true), Found::Tracked) if stated.is_none() => refuse(
            &format!(
                "git tracks files in it, but the stack uses it as a data directory, so they would \
                 not be uploaded: to send them with each release, write `x-paths: {{{name}: \
                 files}}`"
            ),
            "data",
        ),
        (Some(true), _) => Choice::Data,
        (Some(false), Found::Nothing) => {
            refuse("it is part of the release, but is missing here: restore it", "data")
        }
        (Some(false), _) if stated.is_some() => Choice::Files,
        (_, Found::File { is_database: true }) => {
            Choice::Confirm("it is a local database, and would be uploaded".to_owned())
        }
        (Some(false), Found::Database(file)) => Choice::Confirm(format!(
            "`{file}` in it belongs to a local database, and would be uploaded"
        )),
        (Some(false), _) | (None, Found::File { .. }) => Choice::Files,
        (None, _) => new_directory(facts),
    }
}

fn new_directory(facts: &Facts<'_>) -> Choice {
    let Facts { name, found, is_writable, outer_data, is_moving_in, .. } = *facts;
    match (found, outer_data) {
        (Found::Tracked, _) => Choice::Files,
        (_, Some(outer)) => Choice::Refuse(format!(
            "it would start without the data that the volume of `{outer}` has at this path: adopt \
             that data with `shoal volume adopt`, or write `x-paths: {{{name}: data}}`"
        )),
        (Found::Nothing | Found::Placeholders, _) if is_writable => Choice::Data,
        (Found::Placeholders, _) => Choice::Files,
        (Found::Nothing, _) => Choice::Refuse(format!(
            "it does not exist, and no service can write to it: create it, or write `x-paths: \
             {{{name}: data}}`"
        )),
        _ if is_moving_in && is_writable => Choice::Data,
        (Found::Database(file), _) => {
            Choice::Ask(format!("`{file}` in it belongs to a local database"))
        }
        _ => Choice::Ask("it is not empty, and git does not track it".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(found: &Found, words: &str, expected: &str) {
        let has = |word: &str| words.contains(word);
        let files = has("was files").then(|| PathSource::Files(String::new()));
        let before = files.or(has("was data").then_some(PathSource::Data));
        let stated = has("says files").then_some(PathKind::Files);
        let choice = choose(&Facts {
            name: "./a/b",
            found,
            stated: stated.or(has("says data").then_some(PathKind::Data)),
            before: before.as_ref(),
            is_writable: !has("read-only"),
            outer_data: has("in a volume").then_some("./a"),
            is_moving_in: has("moving in"),
        });
        assert!(format!("{choice:?}").starts_with(expected), "{found:?}, {words}: {choice:?}");
    }

    #[test]
    fn a_new_path_gets_its_kind_from_what_is_there() {
        check(&Found::File { is_database: false }, "", "Files");
        check(&Found::Tracked, "", "Files");
        check(&Found::Nothing, "", "Data");
        check(&Found::Placeholders, "", "Data");
        check(&Found::Placeholders, "read-only", "Files");
        check(&Found::Nothing, "read-only", "Refuse");
        check(&Found::Nothing, "in a volume", "Refuse");
        check(&Found::Untracked, "", "Ask");
        check(&Found::Untracked, "moving in", "Data");
    }

    #[test]
    fn only_the_file_changes_a_kind() {
        check(&Found::Tracked, "was data", "Refuse");
        check(&Found::Tracked, "was data, says data", "Data");
        check(&Found::Untracked, "was data", "Data");
        check(&Found::File { is_database: false }, "was data", "Refuse");
        check(&Found::Untracked, "was files", "Files");
        check(&Found::Nothing, "was files", "Refuse");
        check(&Found::Nothing, "was files, says data", "Data");
        check(&Found::Untracked, "was data, says files", "Files");
    }

    #[test]
    fn a_database_is_never_sent_unasked() {
        let directory = Found::Database("PG_VERSION".to_owned());
        check(&directory, "", "Ask");
        check(&directory, "was files", "Confirm");
        check(&Found::File { is_database: true }, "was files", "Confirm");
        check(&directory, "says files", "Files");
    }
}
