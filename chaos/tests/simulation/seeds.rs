//! Runs seeds of the large simulation, each in its own process, so that runs can't affect each
//! other.

use parking_lot::Mutex;
use std::process::Command;
use std::thread;

/// The CPU time after which a run counts as stuck in a loop. A sound run takes under a tenth
/// of it.
const CPU_SECONDS_MAX: u32 = 900;

/// Runs the seeds in parallel, and prints each result. Fails at the end if any run has failed.
pub(crate) fn check_all(seeds: impl Iterator<Item = u64> + Send, at_a_time: usize) {
    let (passed, failed) = (Mutex::new(Vec::new()), Mutex::new(Vec::new()));
    for_each(seeds, at_a_time, |seed| {
        let (list, text) = match run(seed) {
            Ok(summary) => (&passed, summary),
            Err(output) => (&failed, output),
        };
        println!("{text}");
        list.lock().push(seed);
    });
    let (passed, failed) = (passed.into_inner(), failed.into_inner());
    println!("{} of {} seeds passed", passed.len(), passed.len() + failed.len());
    assert!(
        failed.is_empty(),
        "seeds {failed:?} failed. `cargo xtask simulate seed SEED` repeats one. \
         Once it is fixed, add it to `SEEDS` in chaos/tests/simulation/main.rs"
    );
    assert!(!passed.is_empty(), "no seed was run");
}

/// Returns the line with the run's summary, or all of its output if it has failed.
pub(crate) fn run(seed: u64) -> Result<String, String> {
    let mut command = child("one_seed");
    let output = command.env("SHOAL_SEED", seed.to_string()).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    // With only one thread, the test harness begins the same line with the test's name.
    let start = format!("seed {seed}: ");
    match text.lines().find_map(|line| line.get(line.find(&start)?..)) {
        Some(line) if output.status.success() => Ok(line.to_owned()),
        _ => {
            let errors = String::from_utf8_lossy(&output.stderr);
            Err(format!("seed {seed} ended with {}{text}{errors}", output.status))
        }
    }
}

/// Calls `act` for each item, on the given number of threads.
pub(crate) fn for_each<T>(
    items: impl Iterator<Item = T> + Send,
    threads: usize,
    act: impl Fn(T) + Sync,
) {
    let items = Mutex::new(items);
    let next = || items.lock().next();
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| std::iter::from_fn(next).for_each(&act));
        }
    });
}

/// The command that runs one ignored test of this program, with a limit on its CPU time.
pub(crate) fn child(test: &str) -> Command {
    let mut command = Command::new("prlimit");
    command.arg(format!("--cpu={CPU_SECONDS_MAX}")).arg(std::env::current_exe().unwrap());
    command.args(["--exact", test, "--ignored", "--nocapture"]);
    command
}
