//! Runs the searches of `chaos` that are too long for CI: the model checker and the simulation.

use crate::commands::{cargo, example, run};
use anyhow::{Result, bail};
use std::process::Command;

/// Builds with the profile that is optimised and keeps all assertions. Both packages are always
/// selected, so that their dependencies get the same features and are compiled once.
const BUILD: [&str; 6] = ["--profile", "search", "-p", "shoal-chaos", "-p", "shoal-checker"];

/// Runs `cargo xtask model-check` with these arguments.
pub(crate) fn model_check(arguments: &[&str]) -> Result<()> {
    run(cargo(&["build"]).args(BUILD).args(["--bin", "model-check"]))?;
    run(Command::new(example("", "search")?.with_file_name("model-check")).args(arguments))
}

/// Runs `cargo xtask simulate` with these arguments.
pub(crate) fn simulate(arguments: &[&str]) -> Result<()> {
    match *arguments {
        ["seed", seed] if seed.parse::<u64>().is_ok() => {
            run_test("one_seed", &[("SHOAL_SEED", seed)])
        }
        ["seed", seed] => {
            bail!("`{seed}` is not a seed: use the whole number that a failed run has printed")
        }
        ["replay", name] => run_test("one_schedule", &[("SHOAL_SCHEDULE", &schedule(name)?)]),
        ["shrink", name, guarantee] => run_test(
            "one_schedule_is_shrunk",
            &[("SHOAL_SCHEDULE", &schedule(name)?), ("SHOAL_GUARANTEE", guarantee)],
        ),
        ["large", minutes] => search("new_seeds_find_nothing", minutes),
        [minutes] => search("new_schedules_find_nothing", minutes),
        _ => {
            bail!("`simulate` does not accept these arguments: run `cargo xtask` to see the usage")
        }
    }
}

/// Begins new seeds for `minutes`, on all cores, and fails if any of them fails.
fn search(test: &str, minutes: &str) -> Result<()> {
    let Ok(1..) = minutes.parse::<u16>() else {
        bail!("`{minutes}` is not a number of minutes: use `cargo xtask simulate MINUTES`");
    };
    run_test(test, &[("SHOAL_MINUTES", minutes)])
}

/// Returns `name` if it is a seed. Otherwise returns the absolute path of the file, because the
/// test runs in another directory.
fn schedule(name: &str) -> Result<String> {
    if name.parse::<u64>().is_ok() {
        return Ok(name.to_owned());
    }
    let Ok(path) = std::fs::canonicalize(name) else {
        bail!(
            "`{name}` is neither a seed nor a file: use a seed or file that a failed search has \
             printed"
        );
    };
    Ok(path.display().to_string())
}

fn run_test(name: &str, variables: &[(&str, &str)]) -> Result<()> {
    let mut test = cargo(&["test"]);
    test.args(BUILD);
    test.args(["--test", "simulation", "--", "--exact", name, "--ignored", "--nocapture"]);
    run(test.envs(variables.iter().copied()))
}
