//! Identifies which binary is running, and the name that it was invoked under.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

static HAS_SERVER: AtomicBool = AtomicBool::new(true);

pub(crate) fn set_has_server(has_server: bool) {
    HAS_SERVER.store(has_server, Ordering::Relaxed);
}

/// Whether this binary includes the daemon. The client-only binary does not, even on Linux, so it
/// must never be installed on a server.
pub(crate) fn has_server() -> bool {
    HAS_SERVER.load(Ordering::Relaxed)
}

/// `docker` if the program was called by that name, else `shoal`.
pub(crate) fn program_name() -> &'static str {
    let called = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    if called.ends_with("docker") { "docker" } else { "shoal" }
}

/// Rewrites the commands that a daemon's message recommends, so that they use this program's name.
/// The daemon itself keeps Docker's wording, because tools match on it.
pub(crate) fn with_own_hints(message: &str) -> String {
    let name = program_name();
    message
        .replace("\"docker swarm ", &format!("\"{name} swarm "))
        .replace("'docker login'", &format!("'{name} login'"))
}
