//! Installs the current clients of the Engine API.

use crate::commands::{root, run};
use crate::{nodejs, tools};
use anyhow::{Context, Result, bail};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;

/// For each client: the environment variable that gives the tests its path, its Go module, and the
/// package of its command.
const PROGRAMS: [(&str, &str, &str); 5] = [
    ("SHOAL_DOCKER", "github.com/docker/cli@v29.10.2+incompatible", "./cmd/docker"),
    ("SHOAL_BUILDX", "github.com/docker/buildx@v0.39.1", "./cmd/buildx"),
    ("SHOAL_COMPOSE", "github.com/docker/compose/v5@v5.8.1", "./cmd"),
    ("SHOAL_BUILDKITD", "github.com/moby/buildkit@v0.35.1", "./cmd/buildkitd"),
    ("SHOAL_BUILDCTL", "github.com/moby/buildkit@v0.35.1", "./cmd/buildctl"),
];
/// The first three of [`PROGRAMS`], as conda-forge has them: package, version and program. CI needs
/// only these.
const EVERYDAY: [(&str, &str, &str); 3] = [
    ("docker-cli", "29.5.2", "docker"),
    ("docker-buildx", "0.34.1", "docker-buildx"),
    ("docker-compose", "5.5.1", "docker-compose"),
];
const PYTHON_SDK: &str = "docker==7.2.0";
const PYTHON_PACKAGES: [&str; 3] = [PYTHON_SDK, "testcontainers==4.15.0", "ansible==12.3.0"];
const NODE_PACKAGE: &str = "dockerode@5.0.1";

/// The environment that tells the tests where the clients are.
pub(crate) type Variables = Vec<(&'static str, PathBuf)>;

/// Installs Docker's client, buildx, Compose and the SDK for Python.
pub(crate) fn install_everyday() -> Result<Variables> {
    install(&PROGRAMS[..EVERYDAY.len()], &EVERYDAY, &[PYTHON_SDK])
}

/// Also installs BuildKit and the other libraries. All programs are compiled, because Compose
/// refuses conda-forge's buildx.
pub(crate) fn install_all() -> Result<Variables> {
    let variables = install(&PROGRAMS, &[], &PYTHON_PACKAGES)?;
    run(nodejs::npm()?.args(["install", "--ignore-scripts", NODE_PACKAGE, "--prefix"]).arg(dir()))?;
    Ok(variables)
}

/// The path of Compose alone, for the tests that run it against a real dockerd.
pub(crate) fn compose() -> Result<PathBuf> {
    let [_, _, (package, version, program)] = EVERYDAY;
    let [_, _, (_, module, command), ..] = PROGRAMS;
    std::fs::create_dir_all(dir())?;
    tools::from_conda_forge(package, version, program)
        .map_or_else(|| build(&dir(), module, command), Ok)
}

fn dir() -> PathBuf {
    root().join("target/clients")
}

/// Installs the programs that the environment does not name, from their `conda` packages if
/// possible, and packages for Python.
fn install(
    programs: &[(&'static str, &str, &str)],
    conda: &[(&str, &str, &str)],
    python_packages: &[&str],
) -> Result<Variables> {
    let dir = dir();
    std::fs::create_dir_all(&dir)?;
    let mut variables = vec![("SHOAL_LIBRARIES", dir.clone())];
    for (number, (variable, module, package)) in programs.iter().copied().enumerate() {
        let prebuilt = || {
            let (package, version, program) = conda.get(number)?;
            tools::from_conda_forge(package, version, program)
        };
        let program = match std::env::var_os(variable).map(PathBuf::from).or_else(prebuilt) {
            Some(ready) => std::fs::canonicalize(ready).context(variable)?,
            None => build(&dir, module, package).with_context(|| {
                format!(
                    "failed to build `{module}`: install Go, or set {variable} to the program's \
                     path"
                )
            })?,
        };
        variables.push((variable, program));
    }
    let pip = dir.join("python/bin/pip");
    if !pip.exists() {
        run(Command::new("virtualenv").arg(dir.join("python")))?;
    }
    run(Command::new(pip).args(["install", "--quiet", "--no-compile"]).args(python_packages))?;
    Ok(variables)
}

/// Builds a program in a copy of its Go module. `go install` can't build all of them, because
/// Compose excludes versions, and Docker's client names its `go.mod` `vendor.mod`.
fn build(dir: &Path, module: &str, package: &str) -> Result<PathBuf> {
    let copy = dir.join(module.replace(['/', '@'], "-"));
    let output = Command::new("go").args(["mod", "download", "-json", module]).output()?;
    let found: Value = serde_json::from_slice(&output.stdout)?;
    let Some(source) = found["Dir"].as_str() else { bail!("{}", found["Error"]) };
    run(Command::new("cp").args(["-RT", "--no-preserve=mode", source]).arg(&copy))?;
    if copy.join("vendor.mod").exists() {
        std::fs::rename(copy.join("vendor.mod"), copy.join("go.mod"))?;
        std::fs::rename(copy.join("vendor.sum"), copy.join("go.sum"))?;
    }
    let mut go = Command::new("go");
    // Compose refuses a buildx that does not know its own version.
    let stamp = format!("-ldflags=-X {}", module.replace('@', "/version.Version="));
    let program = format!("{}.program", package.replace(['.', '/'], ""));
    go.args(["build", "-mod=readonly", "-buildvcs=false", &stamp, "-o", &program, package]);
    run(go.env("CGO_ENABLED", "0").current_dir(&copy))?;
    Ok(copy.join(program))
}
