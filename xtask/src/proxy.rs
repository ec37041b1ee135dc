//! Tests the HTTPS proxy with third-party tools, and compares it with other proxies.

use crate::commands::{cargo, example, run, sealed};
use crate::machine::{install, is_installed};
use crate::tools;
use anyhow::{Context, Result};
use std::path::PathBuf;

const CHECKER_PACKAGES: &[(&str, &str)] = &[("testssl.sh", "testssl"), ("chromium", "chromium")];
const GO_JUDGES: [(&str, &str); 2] = [
    ("h2spec", "github.com/summerwind/h2spec/cmd/h2spec@v2.2.1+incompatible"),
    ("grpcurl", "github.com/fullstorydev/grpcurl/cmd/grpcurl@v1.9.3"),
];
const BENCH_PACKAGES: &[(&str, &str)] = &[
    ("nghttp2-client", "h2load"),
    ("haproxy", "haproxy"),
    ("nginx", "nginx"),
    ("openssl", "openssl"),
    ("curl", "curl"),
];
/// The proxies to compare with, and their versions. They come from conda-forge, because Debian has
/// an old Caddy and no Traefik.
const RIVALS: [(&str, &str); 2] = [("caddy", "2.11.2"), ("traefik", "3.7.1")];

/// Installs the third-party tools that the proxy's long tests use, and returns the paths of those
/// that Debian does not have.
pub(crate) fn judges() -> Result<Vec<PathBuf>> {
    install(CHECKER_PACKAGES)?;
    GO_JUDGES.iter().map(|(name, package)| tools::go_program(name, package)).collect()
}

/// The paths of Caddy and Traefik. They are the reference for what the proxy forwards. Traefik is
/// also the reference for the routes that its labels define.
pub(crate) fn rivals() -> Result<Vec<PathBuf>> {
    RIVALS.into_iter().map(rival).collect()
}

fn rival((name, version): (&str, &str)) -> Result<PathBuf> {
    if is_installed(name) {
        return Ok(name.into());
    }
    tools::from_conda_forge(name, version, name)
        .with_context(|| format!("install micromamba, or put `{name}` on the PATH"))
}

pub(crate) fn bench(rounds: &[&str]) -> Result<()> {
    install(BENCH_PACKAGES)?;
    let programs = rivals()?;
    let mut build = cargo(&["build", "--profile", "dist", "--package", "shoal-proxy"]);
    run(build.args(["--example", "serve", "--example", "rivals"]))?;
    run(sealed(example("rivals", "dist")?).args(rounds).env("PATH", tools::path_with(&programs)?))
}
