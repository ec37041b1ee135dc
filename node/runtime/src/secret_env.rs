//! Environment variables whose values must never be written to disk. Persisted records contain only
//! the paths of the in-memory files that hold the values.

use oci_spec::runtime::Process;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::PathBuf;

/// A variable whose value is read from a file whenever a process starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretVariable {
    pub name: String,
    /// The host path of a file on a tmpfs. The file's whole content is the value.
    pub file: PathBuf,
}

/// The file of a [`SecretVariable`] is missing or is not valid text.
#[derive(Debug, thiserror::Error)]
#[error("failed to read the secret for the variable `{name}`")]
pub struct UnreadableVariable {
    name: String,
    #[source]
    err: io::Error,
}

impl SecretVariable {
    /// Sets the variable in `process`, replacing any variable of the same name. `process` must not
    /// be written to disk afterwards.
    ///
    /// # Errors
    /// The file can't be read. The caller must not start the process without the variable.
    pub fn give_to(&self, process: &mut Process) -> Result<(), UnreadableVariable> {
        let value = std::fs::read_to_string(&self.file)
            .map_err(|err| UnreadableVariable { name: self.name.clone(), err })?;
        let prefix = format!("{}=", self.name);
        let env = process.env_mut().get_or_insert_default();
        env.retain(|entry| !entry.starts_with(&prefix));
        env.push(prefix + &value);
        Ok(())
    }
}
