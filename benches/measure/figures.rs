//! Results in a form that `cargo xtask bench report` reads.

use anyhow::Result;
use std::io::Write as _;
use std::time::Duration;

/// Appends `WHAT<tab>WHO<tab>VALUE` to the file that `SHOAL_BENCH_FIGURES` names. Without that
/// variable it does nothing.
pub(crate) fn record(what: &str, who: &str, value: f64) -> Result<()> {
    if let Some(path) = std::env::var_os("SHOAL_BENCH_FIGURES") {
        let mut file = std::fs::File::options().append(true).create(true).open(path)?;
        writeln!(file, "{what}\t{who}\t{value:.3}")?;
    }
    Ok(())
}

/// Records a time in milliseconds. Zero, the median of an empty series, means that nothing was
/// measured.
pub(crate) fn record_time(what: &str, who: &str, time: Duration) -> Result<()> {
    if time.is_zero() { Ok(()) } else { record(what, who, time.as_secs_f64() * 1_000.0) }
}
