//! Checks the dependencies against `deny.toml`.

use crate::commands::{root, run, without_package};
use crate::tools;
use anyhow::Result;
use std::process::Command;

const VERSION: &str = "0.19.0";

/// Licences, bans and sources are always checked, and advisories if their database can be fetched.
pub(crate) fn deny() -> Result<()> {
    let program = tools::rust_program("cargo-deny", VERSION)?;
    let deny = |args: &[&str]| {
        let mut command = Command::new(&program);
        run(without_package(&mut command).current_dir(root()).arg("--workspace").args(args))
    };
    deny(&["check", "licenses", "bans", "sources"])?;
    if deny(&["fetch", "db"]).is_err() {
        println!("\nadvisories were NOT checked: their database could not be fetched");
        return Ok(());
    }
    deny(&["check", "advisories"])
}
