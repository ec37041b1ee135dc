//! Runs tests on another kernel: a QEMU virtual machine with Debian's kernel, which has cgroup v2
//! only and in-kernel WireGuard. `cargo xtask guest` runs this program as root.
//!
//! The guest sees the host's files read-only, and writes only to its own memory and disk. This
//! program creates and starts the guest. It is also the guest's process 1, which runs the tests
//! there and powers it off.

mod boot;
mod cases;
mod initramfs;
mod kernel;
mod machine;
mod plan;
mod runner;

use anyhow::{Context, Result, bail};
use cases::CASES;
use plan::Plan;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

/// The first argument that makes this program run the cases inside the guest.
const RUNNER_ARG: &str = "--in-the-guest";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let outcome = if std::process::id() == 1 {
        boot::main()
    } else if args.first().is_some_and(|arg| arg == RUNNER_ARG) {
        runner::main()
    } else {
        drive(&args)
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("guest: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Runs on the host: prepares everything that the guest needs, and boots it.
fn drive(words: &[String]) -> Result<()> {
    if words.iter().any(|word| word == "--list") {
        for case in CASES {
            println!("{:<12} {}", case.name, case.about);
        }
        return Ok(());
    }
    let (names, filters) = match words.iter().position(|word| word == "--") {
        Some(at) => (&words[..at], &words[at + 1..]),
        None => (words, &[][..]),
    };
    for name in names {
        if !CASES.iter().any(|case| case.name == name) {
            bail!("there is no case `{name}`: `--list` shows them");
        }
    }
    let dir = cache_dir()?;
    std::fs::create_dir_all(&dir).with_context(|| format!("failed to make `{}`", dir.display()))?;
    let kernel = kernel::get(&dir)?;
    println!("guest: Debian's kernel {}", kernel.release);
    let plan = Plan {
        modules: kernel.modules(),
        names: names.to_vec(),
        filters: filters.to_vec(),
        programs: programs(names)?,
    };
    machine::run(&dir, &kernel, &plan)
}

/// Returns the directory that caches the kernel between runs, next to cargo's build output.
fn cache_dir() -> Result<PathBuf> {
    let own = std::env::current_exe().context("failed to find this program")?;
    let target = own.ancestors().nth(3);
    Ok(target.context("this program lies nowhere")?.join("guest"))
}

/// Builds the test programs of the cases, and finds where they are.
fn programs(names: &[String]) -> Result<Vec<(String, PathBuf)>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let wanted = CASES.iter().filter(|case| case.is_in(names));
    let mut command = Command::new(cargo);
    command.current_dir(root).args(["test", "--no-run"]);
    command.arg("--message-format=json-render-diagnostics");
    // The whole workspace is built, whichever cases are wanted. With another selection of packages,
    // cargo would build other variants of the shared dependencies.
    command.arg("--workspace");
    command.stderr(std::process::Stdio::inherit());
    let output = command.output().context("failed to run cargo")?;
    if !output.status.success() {
        bail!("the tests could not be built: {}", output.status);
    }
    let built = String::from_utf8_lossy(&output.stdout);
    let mut found = Vec::new();
    for case in wanted {
        let mut lines = built.lines();
        let path = lines.find_map(|line| executable_of(line, case));
        let path = path.with_context(|| format!("cargo did not build case `{}`", case.name))?;
        found.push((case.name.to_owned(), path));
    }
    Ok(found)
}

/// Returns the path of a case's test program, if this line of cargo's output reports it.
fn executable_of(line: &str, case: &cases::Case) -> Option<PathBuf> {
    let message: serde_json::Value = serde_json::from_str(line).ok()?;
    let target = &message["target"];
    let id = message["package_id"].as_str()?;
    let is_test = message["profile"]["test"].as_bool()? && target["kind"][0] == "test";
    // A package id is a URL with the crate's directory before the `#`. The crate's name follows
    // only if it differs from the directory's.
    let directory = case.directory();
    let ours = id.contains(&format!("/{directory}#"));
    if !is_test || !ours || target["name"] != case.target {
        return None;
    }
    Some(message["executable"].as_str()?.into())
}
