//! The context that `context use` has chosen.
//!
//! `shoal` stores its current context separately from Docker's, so that `docker compose up` on the
//! user's computer never goes to a cluster unexpectedly. Until one is stored, it uses Docker's
//! current context. When invoked as `docker`, it uses only Docker's.

use super::config::{self, ConfigFile};
use super::context::DEFAULT;
use crate::error::Result;
use crate::json::text;
use crate::program::program_name;
use std::path::PathBuf;

const DOCKERS_KEY: &str = "currentContext";

/// The name of this program's current context. It is empty if none was ever chosen.
pub(crate) fn chosen() -> String {
    let own = if program_name() == "docker" { None } else { own() };
    own.unwrap_or_else(|| dockers().to_owned())
}

/// The current context of Docker's client, or an empty text.
pub(crate) fn dockers() -> &'static str {
    text(config::setting(DOCKERS_KEY))
}

/// Makes a context the current one of this program.
pub(crate) fn choose(name: &str) -> Result<()> {
    if program_name() == "docker" { choose_for_docker(name) } else { choose_for_shoal(name) }
}

/// Deselects a context that is being removed: any program that has it as its current context
/// returns to the default.
pub(crate) fn withdraw(name: &str) -> Result<()> {
    if own().is_some_and(|own| own == name) {
        choose_for_shoal(DEFAULT)?;
    }
    if dockers() == name {
        choose_for_docker(DEFAULT)?;
    }
    Ok(())
}

/// Returns the file that stores `shoal`'s current context. It is a separate file because Docker's
/// client drops unknown keys from `config.json`.
fn own_file() -> PathBuf {
    config::dir().join("shoal-context")
}

fn own() -> Option<String> {
    let content = std::fs::read_to_string(own_file()).ok()?;
    Some(content.trim().to_owned()).filter(|name| !name.is_empty())
}

fn choose_for_shoal(name: &str) -> Result<()> {
    config::write_private(&own_file(), format!("{name}\n").as_bytes())
}

fn choose_for_docker(name: &str) -> Result<()> {
    let mut file = ConfigFile::load()?;
    match name {
        DEFAULT => file.content.remove(DOCKERS_KEY),
        _ => file.content.insert(DOCKERS_KEY.to_owned(), name.into()),
    };
    file.save()
}
