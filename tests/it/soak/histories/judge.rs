//! Gives a history to the program in `tests/porcupine`.

use super::record::History;
use std::path::Path;
use std::process::Command;

/// What the judge says about a history.
#[derive(Debug)]
pub(super) enum HistoryVerdict {
    Correct,
    /// The text has a line for each promise that was broken.
    Wrong(String),
}

/// Leaves `NAME.jsonl` in `dir`, and Porcupine's picture `NAME.html` if the history is not
/// linearizable.
pub(super) fn judge(history: &History, dir: &Path, name: &str) -> HistoryVerdict {
    let program = std::env::var_os("SHOAL_PORCUPINE");
    let program = program.expect("`SHOAL_PORCUPINE` is not set: use `cargo xtask long histories`");
    let file = dir.join(format!("{name}.jsonl"));
    history.save(&file);
    let output = Command::new(program).arg(file).output().unwrap();
    match output.status.code() {
        Some(0) => HistoryVerdict::Correct,
        Some(1) => HistoryVerdict::Wrong(String::from_utf8_lossy(&output.stdout).into_owned()),
        _ => panic!("the judge has no verdict: {}", String::from_utf8_lossy(&output.stderr)),
    }
}
