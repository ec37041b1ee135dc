//! Installs the OpenID Connect providers that Shoal's logins are tested against, below `target`.

use crate::commands::{root, run};
use crate::machine::install;
use crate::nodejs;
use anyhow::Result;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

const NPM_PACKAGE: &str = "tests/it/security/team/provider";
const LOCK_FILE: &str = "package-lock.json";
const KEYCLOAK_VERSION: &str = "26.4.0";

/// The directory whose `node_modules` has oidc-provider, as the lock file pins it. No script of a
/// package is run.
pub(crate) fn oidc_provider() -> Result<PathBuf> {
    let source = root().join(NPM_PACKAGE);
    let dir = root().canonicalize()?.join("target/oidc-provider");
    let installed = dir.join("installed.json");
    if fs::read(&installed).ok() != Some(fs::read(source.join(LOCK_FILE))?) {
        fs::create_dir_all(&dir)?;
        for file in ["package.json", LOCK_FILE] {
            fs::copy(source.join(file), dir.join(file))?;
        }
        let mut npm = nodejs::npm()?;
        run(npm.args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"]).current_dir(&dir))?;
        fs::copy(source.join(LOCK_FILE), installed)?;
    }
    Ok(dir)
}

/// The archive of Keycloak, from Maven Central.
pub(crate) fn keycloak() -> Result<PathBuf> {
    install(&[("default-jre-headless", "java"), ("maven", "mvn")])?;
    let dir = root().canonicalize()?.join("target/keycloak");
    let archive = dir.join(format!("keycloak-quarkus-dist-{KEYCLOAK_VERSION}.tar.gz"));
    if !archive.exists() {
        let mut maven = Command::new("mvn");
        maven.args(["--quiet", "--batch-mode", "--strict-checksums", "dependency:copy"]);
        maven.arg(format!(
            "-Dartifact=org.keycloak:keycloak-quarkus-dist:{KEYCLOAK_VERSION}:tar.gz"
        ));
        run(maven.arg(format!("-DoutputDirectory={}", dir.display())))?;
    }
    Ok(archive)
}
