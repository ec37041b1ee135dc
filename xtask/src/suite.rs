//! Builds the tests, chooses among them, and gives them to nextest.
//!
//! A module `ci` or `long` in a test's path selects its test suite. `.config/nextest.toml` says how
//! many tests run at a time, and for how long.

use crate::commands::{cargo, output, root, run, target_dir, without_package};
use crate::{nodejs, tools, web};
use anyhow::Result;
use std::path::PathBuf;
use std::process::Command;

const NEXTEST_VERSION: &str = "0.9.132";
/// nextest's slots for each core. The configuration says how many of them a test takes.
const SLOTS_PER_CORE: usize = 6;
/// The most cores that count for nextest's slots. With more test clusters at a time, they would
/// wait for the disk, and for locks of the kernel.
const CORES_MAX: usize = 8;

/// A set of tests, in [nextest's language](https://nexte.st/docs/filtersets/).
#[derive(Clone)]
pub(crate) struct Tests(String);

impl Tests {
    pub(crate) fn all() -> Self {
        Self("all()".to_owned())
    }

    /// The tests with any of these words in their names, or all tests if there is no word.
    pub(crate) fn named(words: &[&str]) -> Self {
        let each = words.iter().map(|word| Self(format!("test(~{word})")));
        each.reduce(|one, other| one.or(&other)).unwrap_or_else(Self::all)
    }

    /// The tests that the command in the README runs: those in neither `ci` nor `long`.
    pub(crate) fn everyday() -> Self {
        Self::of_ci().without(&Self::in_module("ci"))
    }

    /// The tests of CI.
    pub(crate) fn of_ci() -> Self {
        Self::all().without(&Self::long())
    }

    /// The tests of `cargo xtask long`.
    pub(crate) fn long() -> Self {
        Self::in_module("long")
    }

    /// The tests whose tool can't be installed on this machine. nextest counts them as skipped.
    fn impossible_here() -> Self {
        let version = output(Command::new("/usr/bin/docker").arg("--version"));
        if version.is_ok_and(|version| !version.contains(" 20.10.")) {
            return Self::named(&["root_docker_20_"]);
        }
        Self("none()".to_owned())
    }

    /// The tests that have a module of this name anywhere in their path.
    fn in_module(name: &str) -> Self {
        Self(format!("test(/(^|::){name}::/)"))
    }

    pub(crate) fn and(&self, other: &Self) -> Self {
        Self(format!("({}) & ({})", self.0, other.0))
    }

    pub(crate) fn without(&self, other: &Self) -> Self {
        Self(format!("({}) - ({})", self.0, other.0))
    }

    fn or(&self, other: &Self) -> Self {
        Self(format!("({}) | ({})", self.0, other.0))
    }
}

/// The test programs of the workspace, once they are built.
pub(crate) struct Suite {
    /// The file with nextest's list of the test programs. With it nextest builds nothing, and so
    /// does not wait for the lock of a cargo that runs at the same time.
    programs: PathBuf,
}

impl Suite {
    /// Builds the tests, `shoal`, and the other programs that tests start. It always builds the
    /// whole workspace: another selection of packages has other features, and would compile the
    /// dependencies again.
    pub(crate) fn build() -> Result<Self> {
        nodejs::install()?;
        web::build_if_stale()?;
        let mut build = cargo(&["build", "--workspace", "--bins", "--tests"]);
        run(build.args(["--example", "shim", "--example", "netd", "--example", "serve"]))?;
        let mut list = nextest("list")?;
        list.args(["--workspace", "--bins", "--tests", "--cargo-quiet"]);
        list.args(["--list-type", "binaries-only", "--message-format", "json"]);
        let programs = target_dir()?.join("test-programs.json");
        std::fs::write(&programs, output(&mut list)?)?;
        Ok(Self { programs })
    }

    /// Whether `tests` has any test.
    pub(crate) fn has(&self, tests: &Tests) -> Result<bool> {
        let mut list = self.nextest("list", tests)?;
        Ok(!output(list.args(["--message-format", "oneline"]))?.is_empty())
    }

    /// The command that runs `tests` side by side. It fails if there are none.
    pub(crate) fn command(&self, tests: &Tests) -> Result<Command> {
        let cores = std::thread::available_parallelism()?.get().min(CORES_MAX);
        let mut command = self.nextest("run", tests)?;
        command.env("NEXTEST_TEST_THREADS", (cores * SLOTS_PER_CORE).to_string());
        Ok(command)
    }

    /// The command that runs `tests` one at a time, also the ignored ones, and shows what they
    /// print.
    pub(crate) fn command_in_turn(&self, tests: &Tests) -> Result<Command> {
        let mut command = self.nextest("run", tests)?;
        command.args(["--run-ignored", "all", "--no-capture"]);
        Ok(command)
    }

    fn nextest(&self, verb: &str, tests: &Tests) -> Result<Command> {
        let mut command = nextest(verb)?;
        command.arg("--binaries-metadata").arg(&self.programs);
        let tests = tests.without(&Tests::impossible_here());
        command.arg("--filterset").arg(&tests.0).env("PATH", tools::path_with(&[])?);
        Ok(command)
    }
}

/// `cargo nextest VERB`. nextest is installed if this machine lacks it.
pub(crate) fn nextest(verb: &str) -> Result<Command> {
    let mut command = Command::new(tools::rust_program("cargo-nextest", NEXTEST_VERSION)?);
    command.env("CARGO", cargo(&[]).get_program()).current_dir(root());
    without_package(&mut command).args(["nextest", verb]);
    Ok(command)
}
