//! Updates objects that others may change concurrently.

use crate::error::{CliError, Result};
use shoal_wire::v1::ErrorCode;

/// Maximum attempts for a change that conflicts with concurrent ones.
const CHANGES_MAX: usize = 10;

/// The outcome of one attempt to update an object.
pub(crate) enum Attempt<T> {
    Done(T),
    /// The daemon rejected the write, which was based on the given version of the object.
    Refused {
        version: u64,
        error: CliError,
    },
}

impl<T> Attempt<T> {
    /// Classifies the daemon's response to a write of `version`.
    pub(crate) fn of(version: u64, written: Result<T>) -> Result<Self> {
        match written {
            Ok(done) => Ok(Self::Done(done)),
            Err(error @ CliError::Daemon { code: ErrorCode::OutOfDate, .. }) => {
                Ok(Self::Refused { version, error })
            }
            Err(error) => Err(error),
        }
    }
}

/// Runs `attempt`, a read-modify-write of an object, and retries if the object changed between the
/// read and the write. That happens to a node that is joining, or to a service during an update.
pub(crate) async fn until_current<T>(
    mut attempt: impl AsyncFnMut() -> Result<Attempt<T>>,
) -> Result<T> {
    let mut before = None;
    let mut tries = 0;
    loop {
        tries += 1;
        match attempt().await? {
            Attempt::Done(done) => return Ok(done),
            // A second refusal at the same version is not caused by a concurrent change, so
            // retrying is useless.
            Attempt::Refused { version, error } => {
                if before == Some(version) || tries == CHANGES_MAX {
                    return Err(error);
                }
                before = Some(version);
            }
        }
    }
}
