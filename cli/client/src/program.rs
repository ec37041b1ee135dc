//! The name that this program was called by.

use std::path::PathBuf;

/// `docker` if the program was called by that name, else `shoal`.
pub(crate) fn program_name() -> &'static str {
    let called = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    if called.ends_with("docker") { "docker" } else { "shoal" }
}

/// Makes the commands that a message of the daemon recommends name this program. The daemon keeps Docker's phrases,
/// because tools look for them.
pub(crate) fn with_own_hints(message: &str) -> String {
    let name = program_name();
    message
        .replace("\"docker swarm ", &format!("\"{name} swarm "))
        .replace("'docker login'", &format!("'{name} login'"))
}
