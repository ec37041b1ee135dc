//! Runs the simulation of `chaos` with seeds that CI does not have.

use crate::commands::{cargo, run};
use anyhow::{Result, bail};

/// Begins new seeds for `minutes`, on all cores, and fails if any of them fails.
pub(crate) fn search(minutes: &str) -> Result<()> {
    let Ok(1..) = minutes.parse::<u16>() else {
        bail!("`{minutes}` is not a number of minutes: use `cargo xtask simulate MINUTES`");
    };
    run_test("new_seeds_find_nothing", "SHOAL_MINUTES", minutes)
}

/// Repeats the run of one seed.
pub(crate) fn repeat(seed: &str) -> Result<()> {
    if seed.parse::<u64>().is_err() {
        bail!("`{seed}` is not a seed: use the whole number that a failed run has printed");
    }
    run_test("one_seed", "SHOAL_SEED", seed)
}

/// Uses the build of the tests, so that a search after a change starts at once.
fn run_test(name: &str, variable: &str, value: &str) -> Result<()> {
    let mut test = cargo(&["test", "--workspace", "--test", "simulation", "--"]);
    run(test.args(["--exact", name, "--ignored", "--nocapture"]).env(variable, value))
}
