//! Gives a history to the program in `tests/porcupine`.

use super::record::History;
use std::path::Path;
use std::process::Command;

/// Porcupine's result for a history.
#[derive(Debug)]
pub(super) enum HistoryOutcome {
    Correct,
    /// The text has a line for each promise that was broken.
    Wrong(String),
}

/// Leaves `NAME.jsonl` in `dir`, and Porcupine's picture `NAME.html` if the history is not
/// linearizable.
pub(super) fn evaluate(history: &History, dir: &Path, name: &str) -> HistoryOutcome {
    let program = std::env::var_os("SHOAL_PORCUPINE");
    let program = program.expect("`SHOAL_PORCUPINE` is not set: use `cargo xtask long histories`");
    let file = dir.join(format!("{name}.jsonl"));
    history.save(&file);
    let output = Command::new(program).arg(file).output().unwrap();
    match output.status.code() {
        Some(0) => HistoryOutcome::Correct,
        Some(1) => HistoryOutcome::Wrong(String::from_utf8_lossy(&output.stdout).into_owned()),
        _ => panic!("Porcupine gave no result: {}", String::from_utf8_lossy(&output.stderr)),
    }
}
