//! Ends a command when the user presses Ctrl-C.

use crate::error::{CliError, INTERRUPTED, Result};

/// Runs a command that follows a stream, and ends it when the user interrupts it.
pub(crate) async fn until_interrupted<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::select! {
        biased;
        interrupted = tokio::signal::ctrl_c() => {
            interrupted.map_err(CliError::io("handle signals"))?;
            Err(CliError::Exit(INTERRUPTED))
        }
        done = work => done,
    }
}
