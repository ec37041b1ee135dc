//! Runs the cases in the guest one after the other, and reports their results.

use crate::boot::{PLAN_AFTERWARDS, SCRATCH};
use crate::cases::{CASES, Case};
use crate::plan::Plan;
use anyhow::{Context, Result, bail};
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const PASSED: &str = "guest: every case passed";
const FAILED: &str = "guest: cases failed: ";
/// The `PATH` in which tests find Debian's programs.
pub(crate) const SEARCH_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// How often a silent program is polled.
const POLL_PERIOD: Duration = Duration::from_millis(50);

/// The overall result, if this line from the guest reports it.
pub(crate) fn outcome(line: &str) -> Option<bool> {
    if line.starts_with(FAILED) {
        return Some(false);
    }
    line.starts_with(PASSED).then_some(true)
}

pub(crate) fn main() -> Result<()> {
    let plan = Plan::read(Path::new(PLAN_AFTERWARDS))?;
    let mut failed = Vec::new();
    for case in CASES.iter().filter(|case| case.is_in(&plan.names)) {
        println!("\nguest: case {}: {}", case.name, case.about);
        let began = Instant::now();
        let outcome = run(case, &plan);
        let took = began.elapsed().as_secs_f64();
        match outcome {
            Ok(tests) => println!("guest: case {} passed: {tests} tests, {took:.1} s", case.name),
            Err(error) => {
                println!("guest: case {} FAILED after {took:.1} s: {error:#}", case.name);
                failed.push(case.name);
            }
        }
    }
    if failed.is_empty() {
        println!("{PASSED}");
    } else {
        println!("{FAILED}{}", failed.join(" "));
    }
    Ok(())
}

/// Runs one case, and returns how many tests passed.
fn run(case: &Case, plan: &Plan) -> Result<u32> {
    let program = plan.programs.iter().find(|(name, _)| name == case.name);
    let (_, program) = program.context("it has no program")?;
    let mut command = Command::new(program);
    if plan.filters.is_empty() {
        command.args(case.tests);
    } else {
        command.args(&plan.filters);
    }
    for (test, reason) in case.not {
        println!("guest: without {test}: {reason}");
        command.args(["--skip", test]);
    }
    command
        .args(case.options)
        .env_clear()
        .envs([("PATH", SEARCH_PATH), ("HOME", "/root"), ("TMPDIR", SCRATCH)])
        .env("RUST_TEST_THREADS", "1")
        .envs(case.env.iter().copied())
        .current_dir(SCRATCH)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .process_group(0);
    let mut child = command.spawn().context("it could not be started")?;
    let output = child.stdout.take().context("it has no output")?;
    let reader = std::thread::spawn(move || {
        let mut summary = Summary::default();
        for line in BufReader::new(output).lines().map_while(Result::ok) {
            println!("{line}");
            summary.read(&line);
        }
        summary
    });
    let ended = wait(&mut child, Duration::from_secs(case.seconds_max.into()));
    let Ok(summary) = reader.join() else {
        bail!("its output could not be read");
    };
    ended?;
    summary.evaluate(plan.filters.is_empty(), case)
}

/// Waits for a program; one that takes too long is killed with everything that it started in its
/// process group.
fn wait(child: &mut Child, wait_max: Duration) -> Result<()> {
    let began = Instant::now();
    loop {
        if let Some(status) = child.try_wait()? {
            if !status.success() {
                bail!("it ended with {status}");
            }
            return Ok(());
        }
        if began.elapsed() > wait_max {
            let group = nix::unistd::Pid::from_raw(child.id() as i32);
            nix::sys::signal::killpg(group, nix::sys::signal::Signal::SIGKILL)?;
            child.wait()?;
            bail!("it did not end within {wait_max:?} of the guest's time");
        }
        std::thread::park_timeout(POLL_PERIOD);
    }
}

/// The summary that a test program prints at its end.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Summary {
    passed: u32,
    failed: u32,
    skipped: u32,
    seen: bool,
}

impl Summary {
    /// Reads `test result: ok. 3 passed; 0 failed; 1 ignored; …`.
    fn read(&mut self, line: &str) {
        let Some(counts) = line.strip_prefix("test result: ") else {
            return;
        };
        self.seen = true;
        let counts = counts.split_once(". ").map_or(counts, |(_, counts)| counts);
        for count in counts.split("; ") {
            let (number, word) = count.split_once(' ').unwrap_or_default();
            let number: u32 = number.parse().unwrap_or(0);
            match word {
                "passed" => self.passed += number,
                "failed" => self.failed += number,
                "ignored" => self.skipped += number,
                _ => {}
            }
        }
    }

    /// Evaluates a case from its summary. A case without tests fails, because it has proven
    /// nothing. If `whole`, it must have skipped exactly as many tests as it declares.
    fn evaluate(&self, whole: bool, case: &Case) -> Result<u32> {
        if !self.seen {
            bail!("it did not say how its tests ended");
        }
        if self.failed > 0 {
            bail!("{} tests failed", self.failed);
        }
        if self.skipped != case.ignored && whole {
            bail!("{} tests were skipped, {} may be", self.skipped, case.ignored);
        }
        if self.passed == 0 || (whole && self.passed < case.tests.len() as u32) {
            bail!("only {} tests ran", self.passed);
        }
        Ok(self.passed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the result for a program that prints `lines` and may ignore one test. `expected` is
    /// the number of passed tests, or `None` for a failure.
    fn check(lines: &[&str], expected: Option<u32>) {
        let case = Case { ignored: 1, ..CASES[0] };
        let mut summary = Summary::default();
        lines.iter().for_each(|line| summary.read(line));
        assert_eq!(summary.evaluate(true, &case).ok(), expected, "{lines:?}");
    }

    #[test]
    fn what_failed_or_did_not_run_has_not_passed() {
        let end = "; 0 measured; 3 filtered out; finished in 2.03s";
        let said = |counts: &str| format!("test result: ok. {counts}{end}");
        check(&[&said("4 passed; 0 failed; 1 ignored")], Some(4));
        check(&[&said("4 passed; 0 failed; 2 ignored")], None);
        check(&[&said("4 passed; 0 failed; 0 ignored")], None);
        check(&[&said("0 passed; 0 failed; 1 ignored")], None);
        check(&["test result: FAILED. 4 passed; 1 failed; 1 ignored"], None);
        check(&["running 4 tests", "test a ... ok"], None);
    }

    #[test]
    fn the_guest_says_how_it_ended() {
        assert_eq!(outcome(PASSED), Some(true));
        assert_eq!(outcome(&format!("{FAILED}mesh")), Some(false));
        assert_eq!(outcome("test result: ok."), None);
    }
}
