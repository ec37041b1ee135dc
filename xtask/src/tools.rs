//! Installs the programs that checks need below `target`, if this machine lacks them.

use crate::commands::{cargo, output, root, run};
use crate::machine::is_installed;
use anyhow::{Context, Result};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The version of Node.js that is installed. `web/package.json` requires its major version.
pub(crate) const NODEJS_VERSION: &str = "26.10.0";

/// The path of a program that is written in Rust. It is compiled only if conda-forge's build can't
/// be had.
pub(crate) fn rust_program(name: &str, version: &str) -> Result<PathBuf> {
    if is_installed(name) {
        return Ok(name.into());
    }
    if let Some(program) = from_conda_forge(name, version, name) {
        return Ok(program);
    }
    let dir = root().join(format!("target/{name}-{version}"));
    let package = format!("{name}@{version}");
    run(cargo(&["install", &package, "--locked", "--debug", "--root"]).arg(&dir))?;
    Ok(dir.join("bin").join(name))
}

/// The path of a program that is written in Go. `package` is what `go install` takes, with a
/// version.
pub(crate) fn go_program(name: &str, package: &str) -> Result<PathBuf> {
    if is_installed(name) {
        return Ok(name.into());
    }
    from_go(name, package)
}

/// Returns the path of a program from a current Pebble. Debian's version supports neither profiles
/// nor renewal information.
pub(crate) fn pebble(name: &str) -> Result<PathBuf> {
    from_go(name, &format!("github.com/letsencrypt/pebble/v2/cmd/{name}@v2.10.1"))
}

/// The path of the linearizability checker, which is built from `tests/porcupine`. Its `go.sum`
/// pins Porcupine.
pub(crate) fn porcupine() -> Result<PathBuf> {
    let root = root().canonicalize()?;
    let program = root.join("target/porcupine/judge");
    let mut build = Command::new("go");
    build.args(["build", "-buildvcs=false", "-o"]).arg(&program);
    run(build.current_dir(root.join("tests/porcupine"))).context("install Go")?;
    Ok(program)
}

/// The path of today's rclone. Debian's can't serve S3.
pub(crate) fn rclone() -> Result<PathBuf> {
    todays("rclone", "1.73.3", "github.com/rclone/rclone")
}

/// The path of today's restic, which the tests use in addition to Debian's.
pub(crate) fn restic() -> Result<PathBuf> {
    todays("restic", "0.18.1", "github.com/restic/restic/cmd/restic")
}

/// The path of a Prometheus that discovers Docker's containers. Debian builds it without that.
pub(crate) fn prometheus() -> PathBuf {
    from_conda_forge("prometheus", "2.34.0", "prometheus").unwrap_or_else(|| "prometheus".into())
}

/// The path of `rabbitmq-server`. Debian's package would start it as a service of the machine.
pub(crate) fn rabbitmq() -> Option<PathBuf> {
    from_conda_forge("rabbitmq-server", "4.2.5", "rabbitmq-server")
}

/// The path of the Nomad that benchmarks compare Shoal with, unless `SHOAL_BENCH_NOMAD` names
/// another one.
pub(crate) fn nomad() -> PathBuf {
    let named = std::env::var_os("SHOAL_BENCH_NOMAD").map(PathBuf::from);
    named.or_else(|| from_conda_forge("nomad", "1.11.3", "nomad")).unwrap_or_else(|| "nomad".into())
}

fn todays(name: &str, version: &str, package: &str) -> Result<PathBuf> {
    from_conda_forge(name, version, name)
        .map_or_else(|| from_go(name, &format!("{package}@v{version}")), Ok)
}

fn from_go(name: &str, package: &str) -> Result<PathBuf> {
    let dir = root().canonicalize()?.join("target").join(package.replace(['/', '@'], "-"));
    if !dir.join(name).exists() {
        run(Command::new("go").args(["install", package]).env("GOBIN", &dir))
            .with_context(|| format!("install Go, or put `{name}` on the PATH"))?;
    }
    Ok(dir.join(name))
}

/// A value for `PATH` with which the tests find these programs first.
pub(crate) fn path_with(programs: &[PathBuf]) -> Result<OsString> {
    let programs =
        [programs, installed_node().as_slice(), python_behind_shim().as_slice()].concat();
    let dirs = programs.iter().filter_map(|program| program.parent()).filter(|dir| dir.is_dir());
    let usual = std::env::var_os("PATH").unwrap_or_default();
    let all = dirs.map(Path::to_owned).chain(std::env::split_paths(&usual));
    Ok(std::env::join_paths(all)?)
}

/// The directory that has `node`, if the machine's own Node.js is too old.
pub(crate) fn node_directory() -> Result<PathBuf> {
    Ok(root().canonicalize()?.join(format!("target/node-{NODEJS_VERSION}")))
}

/// The path of `node` in [`node_directory`], if it is installed there.
pub(crate) fn installed_node() -> Option<PathBuf> {
    Some(node_directory().ok()?.join("node")).filter(|program| program.exists())
}

/// The real `python3`, if pyenv or its like hides it behind a script. Such a script takes ten times
/// as long as Python's own start, and the tests start it in their loops.
fn python_behind_shim() -> Option<PathBuf> {
    let ask = |script| output(Command::new("sh").args(["-c", script])).ok();
    ask("command -v python3").filter(|found| found.ends_with("/shims/python3"))?;
    let real = PathBuf::from(ask("python3 -c 'import sys; print(sys.executable)'")?);
    // A Python below `/usr` is left out, because its system directory must not move to the front of
    // the `PATH`.
    (!real.starts_with("/usr")).then_some(real)
}

/// The path of `program` in a package of conda-forge. `None` if the machine has no micromamba, or
/// that fails.
pub(crate) fn from_conda_forge(package: &str, version: &str, program: &str) -> Option<PathBuf> {
    let dir = root().canonicalize().ok()?.join(format!("target/{package}-{version}"));
    let program = dir.join("bin").join(program);
    if !program.exists() && is_installed("micromamba") {
        let mut create = Command::new("micromamba");
        create.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]);
        if let Err(error) = run(create.arg(&dir).arg(format!("{package}={version}"))) {
            println!("{error:#}; compiling {package} instead");
        }
    }
    program.exists().then_some(program)
}
