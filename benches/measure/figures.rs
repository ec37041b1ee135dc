//! Results in a form that `cargo xtask bench report` reads.

use anyhow::Result;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io::Write as _;
use std::time::Duration;

/// Whether to skip the slow parts that the report does not show.
pub(crate) fn is_brief() -> bool {
    std::env::var_os("SHOAL_BENCH_BRIEF").is_some()
}

/// Returns `all`, or only the first `count` of them if [`is_brief`].
pub(crate) fn first_if_brief<T>(all: &[T], count: usize) -> &[T] {
    if is_brief() { &all[..count] } else { all }
}

/// Appends a line to the file that `SHOAL_BENCH_FIGURES` names. Without that variable it does
/// nothing.
fn append(line: &str) -> Result<()> {
    if let Some(path) = std::env::var_os("SHOAL_BENCH_FIGURES") {
        let mut file = std::fs::File::options().append(true).create(true).open(path)?;
        writeln!(file, "{line}")?;
    }
    Ok(())
}

/// Records a result as `WHAT<tab>WHO<tab>VALUE`.
pub(crate) fn record(what: &str, who: &str, value: f64) -> Result<()> {
    append(&format!("{what}\t{who}\t{value:.3}"))
}

/// Prints the name and version of a measured program, and records them as `version<tab>TEXT`. It
/// does so once for each program.
pub(crate) fn record_version(text: &str) -> Result<()> {
    static KNOWN: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if !KNOWN.lock().insert(text.to_owned()) {
        return Ok(());
    }
    println!("version: {text}");
    append(&format!("version\t{text}"))
}

/// Records a time in milliseconds. Zero, the median of an empty series, means that nothing was
/// measured.
pub(crate) fn record_time(what: &str, who: &str, time: Duration) -> Result<()> {
    if time.is_zero() { Ok(()) } else { record(what, who, time.as_secs_f64() * 1_000.0) }
}
