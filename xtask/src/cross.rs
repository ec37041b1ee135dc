//! `cargo xtask cross`: compiles and links for the systems that this machine can't run.

use crate::commands::run;
use crate::toolchain::{Target, Toolchain};
use anyhow::{Context as _, Result};

/// Lints and links the client for macOS, and all of Shoal for Linux. Without `triples`, for every
/// foreign target.
pub(crate) fn cross(triples: &[&str]) -> Result<()> {
    for target in chosen(triples)? {
        let (package, name) = if target.is_mac() {
            ("shoal-portable", "shoal-portable")
        } else {
            ("shoal-cli", "shoal")
        };
        let toolchain = Toolchain::install(target)?;
        // Clippy runs for each target, because `cargo xtask check` sees only the code for this
        // machine.
        let mut lint = toolchain.cargo("clippy")?;
        // xtask is linted too, because a Mac installs the client with it.
        lint.args(["--package", package, "--package", "shoal-xtask"]);
        run(lint.args(["--", "-D", "warnings"]))?;
        println!("{}", toolchain.build(package, name, "dev")?.display());
    }
    Ok(())
}

fn chosen(triples: &[&str]) -> Result<Vec<Target>> {
    if triples.is_empty() {
        return Ok(Target::ALL.into_iter().filter(|target| !target.is_native()).collect());
    }
    let known = Target::ALL.map(Target::triple).join(", ");
    let named = |triple: &&str| {
        let target = Target::ALL.into_iter().find(|target| target.triple() == *triple);
        target.with_context(|| format!("`{triple}` is not a supported target: choose from {known}"))
    };
    triples.iter().map(named).collect()
}
