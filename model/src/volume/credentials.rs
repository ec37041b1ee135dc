//! The content of the secret with a backup repository's credentials.

use crate::primitives::redacted::Redacted;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The variable with the password that encrypts a repository.
pub const PASSWORD: &str = "RESTIC_PASSWORD";
/// The variable with a line of `known_hosts` for an SFTP server.
pub const SSH_KNOWN_HOSTS: &str = "SSH_KNOWN_HOSTS";
/// The variable with the user name for a restic REST server.
pub const REST_USERNAME: &str = "RESTIC_REST_USERNAME";
/// The variable with the password for a restic REST server.
pub const REST_PASSWORD: &str = "RESTIC_REST_PASSWORD";

/// The variables that a secret may set. Others, such as `RESTIC_PASSWORD_COMMAND`, would run
/// programs on the node.
pub const VARIABLES: [&str; 8] = [
    PASSWORD,
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_DEFAULT_REGION",
    SSH_KNOWN_HOSTS,
    REST_USERNAME,
    REST_PASSWORD,
];

/// The credentials of a repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    /// The environment variables for restic. They always include [`PASSWORD`].
    pub variables: Redacted<BTreeMap<String, String>>,
    /// The private key for an SFTP server, in PEM form.
    pub ssh_key: Option<Redacted<String>>,
}

/// The error for a secret that contains no valid credentials. The message is stored and displayed,
/// so it reveals nothing about the secret's content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "it must have a line {PASSWORD}=…, and each line must be NAME=VALUE, where NAME is one of {}",
    VARIABLES.join(", ")
)]
pub struct InvalidCredentials;

impl Credentials {
    /// Parses lines of the form `NAME=VALUE`, optionally followed by a private key in PEM form.
    ///
    /// # Errors
    ///
    /// Fails if the content has any other format.
    pub fn parse(content: &[u8]) -> Result<Self, InvalidCredentials> {
        Self::read(content).ok_or(InvalidCredentials)
    }

    fn read(content: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(content).ok()?;
        let (lines, key) = text.split_at(text.find("-----BEGIN ").unwrap_or(text.len()));
        let mut variables = BTreeMap::new();
        for line in lines.lines() {
            if line.trim().is_empty() || line.starts_with('#') {
                continue;
            }
            match line.split_once('=') {
                Some((name, value)) if VARIABLES.contains(&name) && !value.contains('\0') => {
                    variables.insert(name.to_owned(), value.to_owned());
                }
                _ => return None,
            }
        }
        variables.get(PASSWORD).filter(|password| !password.is_empty())?;
        let ssh_key = (!key.is_empty()).then(|| Redacted(format!("{}\n", key.trim_end())));
        Some(Self { variables: Redacted(variables), ssh_key })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_and_a_key_are_read() {
        let read = Credentials::parse(b"# ours\nRESTIC_PASSWORD=a=b\n-----BEGIN KEY\nx=").unwrap();
        assert_eq!(read.variables.0[PASSWORD], "a=b");
        assert_eq!(read.ssh_key.unwrap().0, "-----BEGIN KEY\nx=\n");
    }

    #[test]
    fn a_secret_can_run_no_program_and_is_never_quoted() {
        let error =
            Credentials::parse(b"RESTIC_PASSWORD=a\nRESTIC_PASSWORD_COMMAND=hunter2").unwrap_err();
        assert_eq!(Credentials::parse(b"AWS_ACCESS_KEY_ID=a"), Err(error));
    }
}
