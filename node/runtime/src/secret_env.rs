//! Environment variables whose values must reach no disk. Records name only the files in memory
//! that hold them.

use oci_spec::runtime::Process;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::PathBuf;

/// A variable whose value is read from a file whenever a process starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretVariable {
    pub name: String,
    /// A path of the host, on a tmpfs. The whole content is the value.
    pub file: PathBuf,
}

/// The file of a [`SecretVariable`] is missing or is no text.
#[derive(Debug, thiserror::Error)]
#[error("failed to read the secret for the variable `{name}`")]
pub struct UnreadableVariable {
    name: String,
    #[source]
    err: io::Error,
}

impl SecretVariable {
    /// Gives `process` the variable, in place of any other of its name. The process must not be
    /// written to a disk afterwards.
    ///
    /// # Errors
    /// The file can't be read. No process may start without its variable then.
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
