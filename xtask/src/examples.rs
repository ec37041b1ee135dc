//! Downloads the dependencies of examples/django and examples/nextjs below `target`, because their
//! tests build them without a network.

use crate::commands::{root, run};
use crate::{nodejs, tools};
use anyhow::{Context, Result};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

const PYTHON_VERSION: &str = "3.15.1";

/// The directory in which conda-forge's Python is installed. Debian's is too old for Django.
pub(crate) fn python() -> Result<PathBuf> {
    installation("python", PYTHON_VERSION, "python3")
}

/// The directory with the wheels of examples/django, for [`python`].
pub(crate) fn django_packages() -> Result<PathBuf> {
    let source = root().join("examples/django/requirements.txt");
    let dir = root().canonicalize()?.join("target/django-packages");
    let downloaded = dir.join("downloaded.txt");
    if fs::read(&downloaded).ok() != Some(fs::read(&source)?) {
        run(Command::new("rm").arg("-rf").arg(&dir))?;
        let mut pip = Command::new(python()?.join("bin/python3"));
        pip.args(["-m", "pip", "download", "--quiet", "--only-binary", ":all:", "--dest"]);
        run(pip.arg(&dir).arg("--requirement").arg(&source))?;
        fs::copy(source, downloaded)?;
    }
    Ok(dir)
}

/// The directory in which conda-forge's Node.js is installed. Debian's is too old for Next.js.
pub(crate) fn nodejs() -> Result<PathBuf> {
    installation("nodejs", tools::NODEJS_VERSION, "node")
}

/// Installs a package of conda-forge, and returns the directory that has `bin/PROGRAM`.
fn installation(package: &str, version: &str, program: &str) -> Result<PathBuf> {
    let path = tools::from_conda_forge(package, version, program);
    let path = path.with_context(|| format!("install micromamba, which downloads {package}"))?;
    Ok(path.ancestors().nth(2).context("the program is not in a `bin` directory")?.to_owned())
}

/// A cache of npm with the packages of examples/nextjs. No script of a package is run.
pub(crate) fn nextjs_packages() -> Result<PathBuf> {
    let source = root().join("examples/nextjs");
    let dir = root().canonicalize()?.join("target/nextjs-packages");
    let downloaded = dir.join("downloaded.json");
    if fs::read(&downloaded).ok() != Some(fs::read(source.join("package-lock.json"))?) {
        fs::create_dir_all(&dir)?;
        for file in ["package.json", "package-lock.json"] {
            fs::copy(source.join(file), dir.join(file))?;
        }
        let mut npm = nodejs::npm()?;
        npm.args(["ci", "--ignore-scripts", "--no-audit", "--no-fund", "--cache", "cache"]);
        run(npm.current_dir(&dir))?;
        fs::remove_dir_all(dir.join("node_modules"))?;
        fs::copy(source.join("package-lock.json"), downloaded)?;
    }
    Ok(dir.join("cache"))
}
