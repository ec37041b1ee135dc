//! Parses restic's output, for all versions since 0.14. The output depends on a repository's
//! contents, so none of it is trusted.

use super::jail::Ended;
use serde::Deserialize;
use shoal_model::Timestamp;
use shoal_model::primitives::error::printable;

/// The maximum number of characters that are quoted from a line of restic's error output.
const GIST_CHARS_MAX: usize = 300;
/// The maximum number of characters that are quoted from a name in a repository.
const NAME_CHARS_MAX: usize = 255;

/// The "file not found" messages of a local directory, an SFTP server, a REST server and S3.
const ABSENT: [&str; 5] = [
    "no such file or directory",
    "file does not exist",
    "<config/> does not exist",
    "specified key does not exist",
    "specified bucket does not exist",
];

/// The cause of a failed restic call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trouble {
    /// The server has answered that there is no repository.
    Missing,
    WrongPassword,
    Locked,
    Other,
}

impl Trouble {
    /// Classifies a failed call by its exit code or its error output. restic has distinct exit
    /// codes for these failures only since 0.17.
    pub(super) fn of(ended: &Ended) -> Self {
        // The stated reason is checked, because restic also asks "Is there a repository?" when the
        // server is unreachable or denies access.
        let is_absent = |line: &str| {
            let reason =
                line.split_once("unable to open config file").map_or("", |(_, reason)| reason);
            ABSENT.iter().any(|words| reason.contains(words))
        };
        match ended.code {
            Some(10) => Self::Missing,
            Some(11) => Self::Locked,
            Some(12) => Self::WrongPassword,
            Some(1) if ended.error_output.contains("wrong password or no key found") => {
                Self::WrongPassword
            }
            Some(1) if ended.error_output.contains("repository is already locked") => Self::Locked,
            Some(1) if ended.error_output.lines().any(is_absent) => Self::Missing,
            _ => Self::Other,
        }
    }
}

/// Whether a server of S3, SFTP or REST has rejected the credentials.
pub(super) fn is_denied(ended: &Ended) -> bool {
    const WORDS: [&str; 5] = ["denied", "access key", "signature", "unauthorized", "forbidden"];
    let output = ended.error_output.to_lowercase();
    WORDS.iter().any(|words| output.contains(words))
}

/// Summarizes an error output: its first line, which usually has the cause, and the final error.
pub(super) fn gist(error_output: &str) -> String {
    #[derive(Deserialize)]
    struct Line {
        message: String,
    }
    let plain =
        |line: &str| serde_json::from_str(line).map_or(line.to_owned(), |line: Line| line.message);
    // Skips the complaint about a missing terminal that old versions of restic print before they
    // start ssh, and the frame of `@` around ssh's warnings.
    let is_noise = |line: &str| {
        line.trim().is_empty() || line.contains("unable to open tty") || line.contains("@@@@")
    };
    let lines = error_output.lines().filter(|line| !is_noise(line));
    let lines: Vec<_> = lines.map(plain).collect();
    let outcome = lines.iter().rfind(|line| line.starts_with("Fatal")).or(lines.last());
    let mut parts: Vec<_> = [lines.first(), outcome].into_iter().flatten().collect();
    parts.dedup();
    let parts =
        parts.iter().map(|line| printable(line.trim_start_matches("Fatal: "), GIST_CHARS_MAX));
    let gist = parts.collect::<Vec<_>>().join("; ");
    if gist.is_empty() { "restic exited without an error message".to_owned() } else { gist }
}

/// The last line of `backup --json`.
#[derive(Deserialize)]
pub(super) struct Summary {
    /// The id of the new snapshot. Old versions of restic print only a prefix of it.
    pub(super) snapshot_id: String,
    pub(super) total_bytes_processed: u64,
    pub(super) data_added: u64,
    /// The bytes added to the repository, after compression. restic reports them since 0.17.
    pub(super) data_added_packed: Option<u64>,
}

impl Summary {
    pub(super) fn find(output: &[u8]) -> Option<Self> {
        let found =
            output.rsplit(|byte| *byte == b'\n').find_map(|line| serde_json::from_slice(line).ok());
        found.filter(|it: &Self| is_id(&it.snapshot_id))
    }
}

/// A snapshot in a repository.
#[derive(Debug, Clone)]
pub(crate) struct Snapshot {
    pub(crate) id: String,
    pub(crate) at: Timestamp,
    pub(crate) host: String,
    tags: Vec<String>,
}

impl Snapshot {
    /// A snapshot that was just made, as restic would list it, but without its host.
    pub(crate) fn new(id: &str, at: Timestamp, tags: &[String]) -> Self {
        Self { id: id.to_owned(), at, host: String::new(), tags: tags.to_vec() }
    }

    /// Reads the output of `snapshots --json`, and puts the oldest first.
    pub(super) fn list(output: &[u8]) -> serde_json::Result<Vec<Self>> {
        #[derive(Deserialize)]
        struct Listed {
            id: String,
            time: String,
            hostname: Option<String>,
            tags: Option<Vec<String>>,
        }
        let read = |listed: Listed| {
            Some(Self {
                at: Timestamp::from_rfc3339(&listed.time)?,
                host: printable(&listed.hostname.unwrap_or_default(), NAME_CHARS_MAX),
                tags: listed.tags.unwrap_or_default(),
                id: is_id(&listed.id).then_some(listed.id)?,
            })
        };
        let listed: Option<Vec<Listed>> = serde_json::from_slice(output)?;
        let mut all: Vec<_> = listed.into_iter().flatten().filter_map(read).collect();
        all.sort_by_key(|it| it.at);
        Ok(all)
    }

    /// Returns the value of the snapshot's `KEY=VALUE` tag with this key.
    pub(crate) fn tag(&self, key: &str) -> Option<String> {
        self.tags(key).next()
    }

    /// Returns the values of all of the snapshot's `KEY=VALUE` tags with this key.
    pub(crate) fn tags(&self, key: &str) -> impl Iterator<Item = String> {
        let values =
            self.tags.iter().filter_map(move |tag| tag.strip_prefix(key)?.strip_prefix('='));
        values.map(|value| printable(value, NAME_CHARS_MAX))
    }
}

/// Whether `text` has the form of a snapshot id. This is checked because an id from the repository
/// becomes an argument of the next call.
fn is_id(text: &str) -> bool {
    (8..=64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_server_that_says_so_has_no_repository() {
        let check = |reason: &str, expected| {
            let error_output =
                format!("Fatal: {reason}\nIs there a repository at the following location?\nr");
            assert_eq!(Trouble::of(&Ended { code: Some(1), error_output }), expected, "{reason}");
        };
        check(
            "unable to open config file: stat r/config: no such file or directory",
            Trouble::Missing,
        );
        check(
            "unable to open config file: Stat: The specified key does not exist.",
            Trouble::Missing,
        );
        check("unable to open config file: Lstat: file does not exist", Trouble::Missing);
        check("unable to open config file: Stat: Access Denied.", Trouble::Other);
        check("unable to open config file: Stat: dial tcp: connection refused", Trouble::Other);
        check(
            "unable to open config file: Stat: The Access Key Id you provided does not exist in our records.",
            Trouble::Other,
        );
        check("config or key 1a is damaged: ciphertext verification failed", Trouble::Other);
        check("wrong password or no key found", Trouble::WrongPassword);
    }
}
