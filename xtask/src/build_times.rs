//! `cargo xtask bench build [COMMIT…]`: how long the first build and a rebuild take, each commit in
//! a fresh clone.

use crate::commands::{cargo, run};
use crate::upgrade::in_clone;
use anyhow::{Result, ensure};
use std::path::Path;
use std::time::Instant;

/// The files that are edited to measure a rebuild. One line of each is changed: the text of its
/// first error.
const EDITED: [&str; 3] =
    ["model/src/primitives/id.rs", "manager/src/manager/recovery.rs", "node/engine/src/error.rs"];

/// Measures `others`, then `HEAD`.
pub(crate) fn measure(others: &[&str]) -> Result<()> {
    let mut commits = others.iter().chain(&["HEAD"]);
    commits.try_for_each(|commit| in_clone(commit, |clone| measure_in(clone, commit)))
}

fn measure_in(clone: &Path, commit: &str) -> Result<()> {
    run(cargo(&["fetch", "--quiet"]).current_dir(clone))?;
    build_and_run(clone, &format!("{commit} from nothing"))?;
    for file in EDITED {
        let text = std::fs::read_to_string(clone.join(file))?;
        let edited = text.replacen("#[error(\"", "#[error(\"changed: ", 1);
        ensure!(edited != text, "`{file}` has no error text to change");
        std::fs::write(clone.join(file), edited)?;
        build_and_run(clone, &format!("{commit} after a change in {file}"))?;
    }
    Ok(())
}

fn build_and_run(clone: &Path, label: &str) -> Result<()> {
    let start = Instant::now();
    let cpu_before = children_cpu_seconds()?;
    let mut build = cargo(&["run", "--quiet", "--target-dir", "target", "--", "--version"]);
    // Clear the inherited variables, so that each commit is built only with what its own
    // `.cargo/config.toml` sets.
    run(build.current_dir(clone).env_remove("CFLAGS").env_remove("MALLOC_CONF"))?;
    let cpu = children_cpu_seconds()? - cpu_before;
    println!("{label}: {:.1} s, CPU time {cpu:.1} s", start.elapsed().as_secs_f64());
    Ok(())
}

/// Returns the CPU time of child processes, from `cutime` and `cstime` of proc_pid_stat(5), which
/// count hundredths of a second.
fn children_cpu_seconds() -> Result<f64> {
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    Ok(fields.skip(13).take(2).map(str::parse::<f64>).sum::<Result<f64, _>>()? / 100.0)
}
