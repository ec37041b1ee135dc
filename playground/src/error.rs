//! Errors of the playground.

use std::io;
use std::path::PathBuf;

/// Why something on the playground failed.
#[derive(Debug, thiserror::Error)]
pub enum PlaygroundError {
    /// An operation on the network between the hosts failed.
    #[error("failed to {action}")]
    Network {
        action: String,
        #[source]
        err: Box<dyn std::error::Error + Send + Sync>,
    },
    /// An operation on one of the playground's files failed.
    #[error("failed to {action} `{path}`")]
    File {
        action: &'static str,
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    #[error("failed to {action} on host `{host}`")]
    Process {
        action: String,
        host: String,
        #[source]
        err: io::Error,
    },
    /// A command ended with an error.
    #[error("`{command}` on host `{host}` exited with code {code}: {stderr}")]
    Command {
        /// The command line.
        command: String,
        host: String,
        /// The command's exit code, or 128 + n if signal n ended it.
        code: i32,
        stderr: String,
    },
    /// Something did not happen in time.
    #[error("{what} did not happen within {seconds} s; last seen: {last}")]
    TimedOut {
        /// The awaited condition.
        what: String,
        seconds: u64,
        /// The last state observed.
        last: String,
    },
    /// No such host.
    #[error("host `{name}` not found; available hosts: {known}")]
    NoHost { name: String, known: String },
    /// The playground does not exist, or already exists.
    #[error("{0}")]
    State(String),
}
