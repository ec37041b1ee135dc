//! Builds all test programs in one call of cargo, and runs them.
//!
//! The multi-host tests mostly wait for timeouts and elections, so most other programs run beside them.

use crate::clients::Variables;
use crate::{cargo_for_tests, run, web};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::ScopedJoinHandle;

/// Multi-host tests that run at a time. Two cores carry this many clusters without starving one.
const CLUSTERS_MAX: &str = "3";

/// When a test program runs.
#[derive(Clone, Copy, PartialEq)]
enum Turn {
    /// Beside the multi-host tests.
    Beside,
    /// Also beside them, at the lowest priority: simulated time does not mind.
    Idle,
    /// After them, since it has short real timeouts (elections), and keeps all cores busy.
    Alone,
    /// Together at the end: these have short real timeouts too (probes), but mostly wait.
    Last,
}

/// The test programs of the workspace.
pub(crate) struct Suite {
    multi_host: Program,
    others: Vec<Program>,
}

struct Program {
    executable: PathBuf,
    source: PathBuf,
    package_dir: PathBuf,
}

impl Suite {
    /// Also builds `shoal` and the other programs that tests start. Always the whole workspace: another selection of
    /// packages has other features, and would compile the dependencies again.
    pub(crate) fn build() -> Result<Self> {
        web::build_if_stale()?;
        let output = cargo_for_tests(&["build", "--workspace", "--bins", "--tests"])
            .args(["--example", "shim", "--example", "netd", "--example", "serve"])
            .arg("--message-format=json-render-diagnostics")
            .stderr(Stdio::inherit())
            .output()
            .context("failed to run cargo")?;
        ensure!(output.status.success(), "failed to build the tests");
        let messages = String::from_utf8_lossy(&output.stdout);
        let mut others: Vec<_> = messages.lines().filter_map(Program::announced_by).collect();
        others.sort_by(|one, other| one.source.cmp(&other.source));
        let found = others
            .iter()
            .position(|program| program.source == program.package_dir.join("it/main.rs"));
        let multi_host = others.remove(found.context("cargo did not build `tests/it`")?);
        Ok(Self { multi_host, others })
    }

    /// The command that runs the multi-host tests.
    pub(crate) fn multi_host(&self) -> Command {
        let mut command = self.multi_host.command();
        command.env("RUST_TEST_THREADS", CLUSTERS_MAX);
        command
    }

    /// The command that runs the test program whose source ends with `path`.
    pub(crate) fn program(&self, path: &str) -> Result<Command> {
        let found = self.others.iter().find(|program| program.source.ends_with(path));
        Ok(found.with_context(|| format!("cargo did not build `{path}`"))?.command())
    }

    /// Runs these ignored multi-host tests. A name that matches no test is an error, so none is left out unnoticed.
    pub(crate) fn run_ignored(&self, names: &[&str], variables: Variables) -> Result<()> {
        let listed = self.multi_host().args(["--list", "--ignored"]).output()?;
        let listed = String::from_utf8_lossy(&listed.stdout);
        for name in names {
            let exists = listed.lines().any(|line| line.strip_suffix(": test") == Some(name));
            ensure!(exists, "there is no ignored test `{name}`");
        }
        run(self.multi_host().envs(variables).args(["--ignored", "--exact"]).args(names))
    }

    /// Runs every program with `args`, even after one has failed.
    pub(crate) fn run(&self, args: &[&str]) -> Result<()> {
        let of = |turn| self.others.iter().filter(move |program| program.turn() == turn);
        let mut multi_host = self.multi_host().args(args).spawn()?;
        let mut failed =
            run_lanes(vec![of(Turn::Beside).collect(), of(Turn::Idle).collect()], args);
        if !multi_host.wait()?.success() {
            failed.push(self.multi_host.source.display().to_string());
        }
        failed.extend(run_lanes(vec![of(Turn::Alone).collect()], args));
        failed.extend(run_lanes(of(Turn::Last).map(|program| vec![program]).collect(), args));
        ensure!(failed.is_empty(), "tests failed in:\n  {}", failed.join("\n  "));
        println!("\nAll {} test programs passed.", self.others.len() + 1);
        Ok(())
    }
}

/// Runs the lanes side by side, and the programs of each in order. Returns the failures.
fn run_lanes(lanes: Vec<Vec<&Program>>, args: &[&str]) -> Vec<String> {
    let failure = |program: &Program| {
        Some(format!("{}: {}", program.source.display(), program.run(args).err()?))
    };
    std::thread::scope(|scope| {
        let start = |lane: Vec<_>| {
            scope.spawn(move || lane.into_iter().filter_map(failure).collect::<Vec<_>>())
        };
        let running: Vec<_> = lanes.into_iter().map(start).collect();
        let end = |lane: ScopedJoinHandle<'_, _>| {
            lane.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        };
        running.into_iter().flat_map(end).collect()
    })
}

impl Program {
    fn announced_by(message: &str) -> Option<Self> {
        let message: Value = serde_json::from_str(message).ok()?;
        let program = Self {
            executable: message["executable"].as_str()?.into(),
            source: message["target"]["src_path"].as_str()?.into(),
            package_dir: Path::new(message["manifest_path"].as_str()?).parent()?.into(),
        };
        (message["profile"]["test"] == true).then_some(program)
    }

    fn turn(&self) -> Turn {
        match self.package_dir.file_name().and_then(|name| name.to_str()) {
            Some("chaos") => Turn::Idle,
            Some("manager" | "proxy") => Turn::Alone,
            Some("overlay-net" | "transport") => Turn::Last,
            _ => Turn::Beside,
        }
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.executable);
        if self.turn() == Turn::Idle {
            command = Command::new("nice");
            command.arg("-n19").arg(&self.executable);
        }
        command.current_dir(&self.package_dir).stdin(Stdio::null());
        command
    }

    /// Prints the output in one piece, so that it does not mix with that of the multi-host tests.
    fn run(&self, args: &[&str]) -> Result<()> {
        let (mut reader, writer) = std::io::pipe()?;
        let mut child =
            self.command().args(args).stdout(writer.try_clone()?).stderr(writer).spawn()?;
        let mut output = Vec::new();
        reader.read_to_end(&mut output)?;
        let (status, output) = (child.wait()?, String::from_utf8_lossy(&output));
        println!("\nRan {}\n{output}", self.source.display());
        ensure!(status.success(), "{status}");
        Ok(())
    }
}
