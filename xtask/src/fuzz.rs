//! Builds the fuzzer of `tests/fuzz`, and runs its targets one after the other.

use crate::commands::{cargo, root, run, sealed};
use crate::machine::{install, is_root};
use anyhow::{Context, Result, bail, ensure};
use std::path::{Path, PathBuf};
use std::process::Command;

/// libFuzzer is written in C++, and bubblewrap confines it.
const PACKAGES: [(&str, &str); 2] = [("g++", "g++"), ("bubblewrap", "bwrap")];

/// The instrumentation that libFuzzer follows. It replaces the flags of `.cargo/config.toml`, which
/// link statically.
const RUSTFLAGS: &str = "-Cpasses=sancov-module \
    -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
    -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares";

/// An input of at most 16 KiB may take 20 seconds, and the process 1 GiB.
const LIMITS: [&str; 3] = ["-max_len=16384", "-timeout=20", "-rss_limit_mb=1024"];

/// Runs each of `chosen`, or else every target, for `minutes`. A finding stops only the target that
/// produced it.
pub(crate) fn fuzz(minutes: &str, chosen: &[&str]) -> Result<()> {
    let Ok(minutes @ 1..) = minutes.parse::<u16>() else {
        bail!("`{minutes}` is not a number of minutes: use `cargo xtask fuzz MINUTES [TARGET…]`");
    };
    let fuzzer = Fuzzer::build()?;
    let mut findings = String::new();
    for target in fuzzer.targets(chosen)? {
        let mut command = fuzzer.command(&target)?;
        command.arg(format!("-max_total_time={}", u32::from(minutes) * 60));
        command.args(["-dict=dictionary", "-exact_artifact_path=finding", "-print_final_stats=1"]);
        // By default inputs grow so slowly that a slow target never sees a large one.
        command.arg("-len_control=0");
        if run(command.args(["corpus", "seeds"])).is_err() {
            let input = fuzzer.dir.join(&target).join("finding");
            let input = input.display();
            findings += &format!("\n`{target}` failed: cargo xtask fuzz repeat {target} {input}");
        }
    }
    ensure!(
        findings.is_empty(),
        "run these commands to reproduce the fuzzer's findings:{findings}"
    );
    Ok(())
}

/// Runs a target on one input, with the same limits.
pub(crate) fn repeat(target: &str, input: &str) -> Result<()> {
    let input =
        std::fs::canonicalize(input).with_context(|| format!("failed to find `{input}`"))?;
    let fuzzer = Fuzzer::build()?;
    fuzzer.targets(&[target])?;
    run(fuzzer.command(target)?.arg(input))
}

struct Fuzzer {
    program: PathBuf,
    /// Contains a directory for each target, with its corpus and its latest finding.
    dir: PathBuf,
}

impl Fuzzer {
    fn build() -> Result<Self> {
        install(&PACKAGES)?;
        let root = root().canonicalize()?;
        let package = root.join("tests/fuzz");
        let dir = root.join("target/fuzz");
        // Copy the lock file, so that the product is fuzzed with the same dependency versions that
        // it is built with.
        std::fs::copy(root.join("Cargo.lock"), package.join("Cargo.lock"))?;
        let mut build = cargo(&["build", "--manifest-path", "tests/fuzz/Cargo.toml"]);
        run(build.arg("--target-dir").arg(&dir).env("RUSTFLAGS", RUSTFLAGS))?;
        // This program is in `target/TUPLE/debug`.
        let own = std::env::current_exe()?;
        let tuple = own.ancestors().nth(2).and_then(Path::file_name);
        let tuple = tuple.context("this program is not in a target directory")?;
        Ok(Self { program: dir.join(tuple).join("debug/shoal-fuzz"), dir })
    }

    /// `chosen` if all of them exist, or every target if it is empty.
    fn targets(&self, chosen: &[&str]) -> Result<Vec<String>> {
        let listed = Command::new(&self.program).env_remove("SHOAL_FUZZ_TARGET").output()?;
        ensure!(listed.status.success(), "the fuzzer failed to list its targets");
        let listed = String::from_utf8(listed.stdout)?;
        let all: Vec<_> = listed.lines().collect();
        if let Some(unknown) = chosen.iter().find(|name| !all.contains(name)) {
            bail!("there is no fuzz target `{unknown}`: use one of {}", all.join(", "));
        }
        Ok(if chosen.is_empty() { &all } else { chosen }.iter().map(|it| it.to_string()).collect())
    }

    /// Returns the sandboxed command for a target. The fuzzer can write only to the target's
    /// directory and to memory, so an archive that escapes its destination harms nothing.
    fn command(&self, target: &str) -> Result<Command> {
        let dir = self.dir.join(target);
        std::fs::create_dir_all(dir.join("corpus"))?;
        let mut command = sealed("bwrap");
        if !is_root()? {
            command.args(["--unshare-user", "--uid", "0", "--gid", "0", "--cap-add", "ALL"]);
        }
        command.args(["--die-with-parent", "--ro-bind", "/", "/", "--dev", "/dev"]);
        command.arg("--bind").args([&dir, &dir]).arg("--chdir").arg(&dir);
        command.env("TMPDIR", "/dev/shm").env("SHOAL_FUZZ_TARGET", target);
        command.arg(&self.program).args(LIMITS);
        Ok(command)
    }
}
