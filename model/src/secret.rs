//! Secrets and configs: files that the cluster keeps for tasks. A config is a secret that users may
//! read back.

use crate::codec::Setting;
use crate::primitives::error::ReportedError;
use crate::primitives::redacted::Redacted;
use crate::{Labels, Meta, SecretId};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The maximum total size in bytes of one task's secrets and configs, which are sent in a single
/// message.
pub const TASK_FILES_BYTES_MAX: usize = 4 << 20;

/// The maximum size in bytes of a secret that is passed as an environment variable. Linux refuses
/// to start a program with a variable larger than 128 KiB.
pub const VARIABLE_BYTES_MAX: usize = 64 << 10;

/// The maximum total size in bytes of one task's secrets that are passed as environment variables.
/// Linux usually allows 2 MiB for all arguments and variables.
pub const TASK_VARIABLES_BYTES_MAX: usize = 512 << 10;

/// Distinguishes secrets from configs. The two kinds have separate namespaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SecretKind {
    Secret,
    Config,
}

/// How running tasks get a new version.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum OnChange {
    /// The services that use the secret get a rolling update.
    #[default]
    Restart,
    /// The file is rewritten, and then the container gets this signal.
    Signal(String),
    /// The file is rewritten.
    Nothing,
}

/// Everything that the user declares, except for the data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretSpec {
    pub kind: SecretKind,
    pub name: String,
    pub labels: Labels,
    /// The data has placeholders, see [`crate::service::template::for_file`].
    pub templated: bool,
    pub on_change: OnChange,
}

/// One version of a secret's data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision {
    /// Counts from 1.
    pub number: u64,
    pub data: Redacted<Vec<u8>>,
}

/// A secret or a config.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret {
    pub id: SecretId,
    pub meta: Meta,
    pub spec: SecretSpec,
    pub newest: Revision,
    /// The earlier revisions that a task or a rollback may need, oldest first.
    pub older: Vec<Revision>,
    /// Set by the store. Read it with [`Self::stack`].
    #[serde(default, with = "crate::codec::Added::<9, 633>")]
    pub stack: crate::RecordedStack,
    /// An admin has configured this secret for backups. Deployers can't access it, even if they
    /// turn those backups off.
    #[serde(default, with = "crate::codec::Added::<11, 168>")]
    pub is_backup_key: bool,
}

/// A secret or a config as a file in a container, or a secret as a variable of its processes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretRef {
    pub kind: SecretKind,
    pub id: SecretId,
    pub name: String,
    /// The target as the user wrote it. [`Self::path`] resolves it.
    pub target: String,
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
    /// The secret's revision, as pinned by the leader. See [`Secret::revision`].
    pub revision: u64,
    /// [`Self::target`] is the name of an environment variable, and the container gets no file.
    #[serde(default, with = "Setting::<9, 320>")]
    pub is_variable: bool,
}

/// Why the data of a secret can't be the value of a variable. No message quotes the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UnfitValue {
    #[error(
        "an environment variable can't contain a NUL byte: mount the secret as a file, or store \
         it as base64"
    )]
    Nul,
    #[error(
        "an environment variable must be UTF-8: mount the secret as a file, or store it as base64"
    )]
    NotText,
    #[error(
        "an environment variable is limited to {VARIABLE_BYTES_MAX} bytes: mount the secret as a \
         file"
    )]
    TooLarge,
}

/// The environment variable value for a secret's data. Trailing line breaks are removed, as
/// `$(cat FILE)` does, because editors and `echo` add one that is not part of the password.
///
/// # Errors
/// No variable can hold the data.
pub fn variable_value(data: &[u8]) -> Result<&str, UnfitValue> {
    let text = std::str::from_utf8(data).map_err(|_| UnfitValue::NotText)?;
    let value = text.trim_end_matches(['\n', '\r']);
    if value.contains('\0') {
        return Err(UnfitValue::Nul);
    }
    if value.len() > VARIABLE_BYTES_MAX {
        return Err(UnfitValue::TooLarge);
    }
    Ok(value)
}

/// The file that a node receives for one [`SecretRef`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskFile {
    /// The file's content, with its placeholders filled in.
    pub content: Revision,
    /// The signal to send to a container that had an older revision of the file.
    pub signal: Option<String>,
}

/// A task's secret and config files, in the order of the spec's references, or the error that
/// prevented producing them.
pub type TaskFiles = Result<Vec<TaskFile>, ReportedError>;

impl SecretKind {
    /// The word in messages and in Docker's API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::Config => "config",
        }
    }

    /// The word in the names of Docker's fields: `Secrets`, `SecretID`.
    pub const fn field(self) -> &'static str {
        match self {
            Self::Secret => "Secret",
            Self::Config => "Config",
        }
    }

    /// Maximum bytes of the data, as in Docker.
    pub const fn bytes_max(self) -> usize {
        match self {
            Self::Secret => 500 << 10,
            Self::Config => 1_000 << 10,
        }
    }

    /// Returns the absolute path in the container for a reference's `target`.
    pub fn path_of(self, target: &str) -> String {
        let is_below = self == Self::Secret && !target.starts_with('/');
        let base = if is_below { "/run/secrets" } else { "" };
        let parts = target.split('/').filter(|part| !matches!(*part, "" | "."));
        parts.fold(base.to_owned(), |path, part| path + "/" + part)
    }
}

impl fmt::Display for SecretKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl OnChange {
    /// The label that carries the `OnChange` setting in Docker's API.
    pub const LABEL: &str = "shoal.on-change";
}

/// The error for a string that is not a valid [`OnChange`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{text}`: expected restart, signal=NAME or none")]
pub struct InvalidOnChange {
    text: String,
}

impl std::str::FromStr for OnChange {
    type Err = InvalidOnChange;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match (text, text.strip_prefix("signal=")) {
            ("restart", _) => Ok(Self::Restart),
            ("none", _) => Ok(Self::Nothing),
            (_, Some(name)) => Ok(Self::Signal(name.to_owned())),
            (_, None) => Err(InvalidOnChange { text: text.to_owned() }),
        }
    }
}

impl fmt::Display for OnChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Restart => f.write_str("restart"),
            Self::Signal(name) => write!(f, "signal={name}"),
            Self::Nothing => f.write_str("none"),
        }
    }
}

impl Secret {
    /// The stack that the secret or config belongs to.
    pub fn stack(&self) -> Option<&str> {
        self.stack.name(&self.spec.labels)
    }

    /// Returns the `pinned` revision or, if that is not retained, the next newer one. An in-place
    /// change retains no older revision, so all tasks get the new data.
    pub fn revision(&self, pinned: u64) -> &Revision {
        self.older.iter().find(|revision| revision.number >= pinned).unwrap_or(&self.newest)
    }
}

impl SecretRef {
    /// A reference that exposes the secret `name` as an environment variable. The leader fills in
    /// its id, and pins its revision.
    pub const fn variable(variable: String, name: String) -> Self {
        Self {
            kind: SecretKind::Secret,
            id: SecretId::MIN,
            name,
            target: variable,
            uid: 0,
            gid: 0,
            mode: 0o400,
            revision: 0,
            is_variable: true,
        }
    }

    /// Returns the file's absolute path in the container. The result is meaningless if the secret
    /// is passed as an environment variable.
    pub fn path(&self) -> String {
        self.kind.path_of(&self.target)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_loses_only_the_line_ends_at_its_end() {
        for (data, value) in
            [("pw\n", "pw"), ("pw\r\n", "pw"), (" a\nb \n\n", " a\nb "), ("\n", "")]
        {
            assert_eq!(variable_value(data.as_bytes()), Ok(value));
        }
    }

    #[test]
    fn data_that_no_variable_can_hold_is_refused() {
        assert_eq!(variable_value(b"a\0b"), Err(UnfitValue::Nul));
        assert_eq!(variable_value(b"\xff"), Err(UnfitValue::NotText));
        assert_eq!(variable_value(&vec![b'a'; VARIABLE_BYTES_MAX + 1]), Err(UnfitValue::TooLarge));
    }
}
