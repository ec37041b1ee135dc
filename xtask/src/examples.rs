//! Downloads the dependencies of examples/django and examples/nextjs below `target`, because their
//! tests build them without a network.

use crate::commands::{root, run};
use crate::machine::install;
use crate::tools;
use anyhow::{Context, Result};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

const NODEJS_VERSION: &str = "24.16.0";

/// The directory with the wheels of examples/django and of pip, for Debian's Python.
pub(crate) fn django_packages() -> Result<PathBuf> {
    let source = root().join("examples/django/requirements.txt");
    let dir = root().canonicalize()?.join("target/django-packages");
    let downloaded = dir.join("downloaded.txt");
    if fs::read(&downloaded).ok() != Some(fs::read(&source)?) {
        install(&[("python3-pip", "/usr/lib/python3/dist-packages/pip")])?;
        run(Command::new("rm").arg("-rf").arg(&dir))?;
        let mut pip = Command::new("/usr/bin/python3");
        pip.args(["-m", "pip", "download", "--quiet", "--only-binary", ":all:", "--dest"]);
        run(pip.arg(&dir).args(["pip", "--requirement"]).arg(&source))?;
        fs::copy(source, downloaded)?;
    }
    Ok(dir)
}

/// The directory in which conda-forge's Node.js is installed. Debian's is too old for Next.js.
pub(crate) fn nodejs() -> Result<PathBuf> {
    let node = tools::from_conda_forge("nodejs", NODEJS_VERSION, "node");
    let node = node.context("install micromamba, which downloads Node.js")?;
    Ok(node.ancestors().nth(2).context("`node` is not in a `bin` directory")?.to_owned())
}

/// A cache of npm with the packages of examples/nextjs. No script of a package is run.
pub(crate) fn nextjs_packages() -> Result<PathBuf> {
    let source = root().join("examples/nextjs");
    let dir = root().canonicalize()?.join("target/nextjs-packages");
    let downloaded = dir.join("downloaded.json");
    if fs::read(&downloaded).ok() != Some(fs::read(source.join("package-lock.json"))?) {
        install(&[("nodejs", "node"), ("npm", "npm")])?;
        fs::create_dir_all(&dir)?;
        for file in ["package.json", "package-lock.json"] {
            fs::copy(source.join(file), dir.join(file))?;
        }
        let mut npm = Command::new("npm");
        npm.args(["ci", "--ignore-scripts", "--no-audit", "--no-fund", "--cache", "cache"]);
        run(npm.current_dir(&dir))?;
        fs::remove_dir_all(dir.join("node_modules"))?;
        fs::copy(source.join("package-lock.json"), downloaded)?;
    }
    Ok(dir.join("cache"))
}
