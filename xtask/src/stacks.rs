//! Counts how many of other people's stack and Compose files Shoal accepts, compared with Docker's
//! tools.

use crate::commands::sealed;
use anyhow::{Context, Result};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

/// Tries every file with services below `dir`, prints why Shoal refuses one that Docker reads, and
/// then the counts.
///
/// `shoal` plans each file on the cluster of `SHOAL_HOST`, which gets the external networks,
/// secrets and configs that the files name. So it should be a playground.
pub(crate) fn measure(shoal: &str, dir: &str) -> Result<()> {
    let host = std::env::var("SHOAL_HOST").context("set SHOAL_HOST to a playground's socket")?;
    let shoal = Shoal { program: std::fs::canonicalize(shoal)?, host };
    let tool = |name, usual: &str| std::env::var(name).unwrap_or_else(|_| usual.to_owned());
    let docker = tool("SHOAL_DOCKER", "docker");
    let compose = tool("SHOAL_COMPOSE", "docker-compose");
    // For each format: how many files Docker's tool parses, how many of those Shoal parses, and how
    // many its managers accept.
    let mut counts = [("Swarm files", [0; 3]), ("Compose files", [0; 3])];
    for (file, text) in files(&std::fs::canonicalize(dir)?)? {
        let reads = |program: &str, words: &str| -> Result<bool> {
            Ok(command(program.as_ref(), words, &file).output()?.status.success())
        };
        let is_swarm = text.lines().any(|line| line.trim() == "deploy:");
        let kinds = [
            is_swarm && reads(&docker, "stack config -c FILE")?,
            reads(&compose, "-p s -f FILE config -q")?,
        ];
        if !kinds.contains(&true) {
            continue;
        }
        let is_read = shoal.run("stack config -c FILE", &file)?.status.success();
        let refusal = shoal.refusal(&file)?;
        refusal.iter().for_each(|why| println!("{}\n{why}\n", file.display()));
        for ((_, count), _) in counts.iter_mut().zip(kinds).filter(|(_, is_of_kind)| *is_of_kind) {
            let steps = count.iter_mut().zip([true, is_read, refusal.is_none()]);
            steps.for_each(|(count, passed)| *count += u32::from(passed));
        }
    }
    for (kind, [all, read, taken]) in counts {
        println!("{kind}: Docker reads {all}, Shoal reads {read}, its managers take {taken}");
    }
    Ok(())
}

/// The YAML files with a section `services`, and their text.
fn files(dir: &Path) -> Result<Vec<(PathBuf, String)>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let (kind, path) = entry.and_then(|entry| Ok((entry.file_type()?, entry.path())))?;
        if kind.is_dir() {
            found.extend(files(&path)?);
        } else if kind.is_file()
            && path.extension().is_some_and(|extension| extension == "yml" || extension == "yaml")
        {
            let text = String::from_utf8_lossy(&std::fs::read(&path)?).into_owned();
            let has_services = text.lines().any(|line| line.starts_with("services:"));
            found.extend(has_services.then_some((path, text)));
        }
    }
    found.sort();
    Ok(found)
}

/// The command that runs `program` with `words`, in which `FILE` stands for `file`. The user's
/// variables, other than `PATH`, are cleared so that the file can't see them.
fn command(program: &Path, words: &str, file: &Path) -> Command {
    let mut command = sealed(program);
    command.args(words.split(' ').map(|word| if word == "FILE" { file } else { Path::new(word) }));
    command.env_clear().envs([("HOME", "/root"), ("PWD", "/srv")]);
    command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
    command.current_dir(file.with_file_name(""));
    command
}

struct Shoal {
    program: PathBuf,
    host: String,
}

impl Shoal {
    /// Runs `shoal` with `words`. Its standard input has one byte, as the data for a command that
    /// creates a secret or config.
    fn run(&self, words: &str, file: &Path) -> Result<Output> {
        let (input, mut data) = std::io::pipe()?;
        data.write_all(b"x")?;
        drop(data);
        let mut command = command(&self.program, words, file);
        Ok(command.env("SHOAL_HOST", &self.host).stdin(Stdio::from(input)).output()?)
    }

    /// Returns why Shoal refuses to deploy the file, if it does. A plan that only lacks suitable
    /// nodes does not count as a refusal.
    fn refusal(&self, file: &Path) -> Result<Option<String>> {
        loop {
            let plan = self.run("stack deploy --plan --resolve-image never -c FILE s", file)?;
            let stderr = String::from_utf8_lossy(&plan.stderr);
            if plan.status.success() || stderr.contains("the plan does not fit") {
                return Ok(None);
            }
            let mut has_created = false;
            for missing in stderr.split("the external ").skip(1) {
                let [kind, name, ..] = missing.split('`').collect::<Vec<_>>()[..] else { continue };
                let words = match kind.trim() {
                    "network" => format!("network create -d overlay {name}"),
                    kind => format!("{kind} create {name} -"),
                };
                has_created |= self.run(&words, file)?.status.success();
            }
            if !has_created {
                let errors = stderr.lines().filter(|line| !line.starts_with("WARNING"));
                return Ok(Some(errors.collect::<Vec<_>>().join("\n")));
            }
        }
    }
}
