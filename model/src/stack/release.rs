//! Release metadata of a stack version: where its code came from, and its author's description.
//!
//! The client supplies these values, so they are unverified. The leader limits their size, and
//! bases no decision on them.

use crate::codec::Added;
use crate::primitives::error::printable_bytes;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The maximum total size in bytes of the build logs that a version keeps.
pub const BUILD_LOG_BYTES_MAX: usize = 32 << 10;

/// The maximum length of a commit id: that of a SHA-256 hash in hexadecimal.
const COMMIT_BYTES_MAX: usize = 64;
const BRANCH_BYTES_MAX: usize = 100;
const MESSAGE_BYTES_MAX: usize = 200;
const STAMPS_MAX: usize = 64;
/// The length of each of [`Release::stamps`].
pub const STAMP_BYTES: usize = 24;
/// How many digits of a commit id are displayed.
const SHORT_COMMIT_BYTES: usize = 7;

/// The origin of a version. Unknown fields are empty. All fields are visible to read-only users and
/// to alert receivers.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Release {
    /// The full commit id.
    pub commit: String,
    pub branch: String,
    /// Whether the working tree differed from the commit.
    pub is_dirty: bool,
    pub message: String,
    /// One hash per built image, computed from the image's name, digest and sources. Another client
    /// uses these hashes to detect that it need not rebuild an image.
    #[serde(default, with = "Added::<10, 560>")]
    pub stamps: Vec<String>,
}

impl Release {
    /// Returns a copy in which each text is a single line, truncated to its size limit, and free of
    /// control characters.
    #[must_use]
    pub fn bounded(&self) -> Self {
        let first_line = self.message.trim().lines().next().unwrap_or_default();
        let stamps = self.stamps.iter().take(STAMPS_MAX);
        Self {
            commit: printable_bytes(self.commit.trim(), COMMIT_BYTES_MAX),
            branch: printable_bytes(self.branch.trim(), BRANCH_BYTES_MAX),
            is_dirty: self.is_dirty,
            message: printable_bytes(first_line.trim_end(), MESSAGE_BYTES_MAX),
            stamps: stamps.map(|stamp| printable_bytes(stamp, STAMP_BYTES)).collect(),
        }
    }

    /// Whether all fields are empty.
    pub fn is_empty(&self) -> bool {
        self.commit.is_empty() && self.branch.is_empty() && self.message.is_empty()
    }

    /// Returns the abbreviated commit id, followed by `-dirty` if the working tree had changes, as
    /// in `git describe`.
    pub fn short_commit(&self) -> String {
        let start = &self.commit[..self.commit.floor_char_boundary(SHORT_COMMIT_BYTES)];
        let mark = if self.is_dirty && !start.is_empty() { "-dirty" } else { "" };
        format!("{start}{mark}")
    }

    /// Returns the release to record when `new` redeploys this same version. Different sources may
    /// have produced the same images, so the result has the source hashes of both releases.
    #[must_use]
    pub fn repeated_by(&self, new: &Self) -> Self {
        let earlier = self.stamps.iter().filter(|stamp| !new.stamps.contains(stamp));
        let stamps = new.stamps.iter().chain(earlier).take(STAMPS_MAX).cloned().collect();
        let named = if new.is_better_than(self) { new } else { self };
        Self { stamps, ..named.clone() }
    }

    /// Whether this release describes the same content more precisely than `other`, as when changes
    /// are deployed first and committed later.
    fn is_better_than(&self, other: &Self) -> bool {
        let is_exact = |release: &Self| !release.commit.is_empty() && !release.is_dirty;
        other.is_empty() || (is_exact(self) && !is_exact(other))
    }
}

/// Formats as `1a2b3c4 on main, "Fix the checkout"`, omitting the parts that are unknown.
impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = self.short_commit();
        if !self.branch.is_empty() {
            text = format!("{text} on {}", self.branch);
        }
        if !self.message.is_empty() {
            text = format!("{text}, \"{}\"", self.message);
        }
        f.write_str(text.trim_start_matches([' ', ',']))
    }
}

/// The last lines of `log` that fit into `bytes_max`, without control characters other than the
/// line feed.
pub fn log_tail(log: &str, bytes_max: usize) -> String {
    let mut lines = Vec::new();
    let mut space = bytes_max;
    for line in log.lines().rev() {
        // Each line is cut to an eighth of `bytes_max`, so that a long one does not push out all
        // others.
        let line = printable_bytes(line, bytes_max / 8) + "\n";
        let Some(left) = space.checked_sub(line.len()) else { break };
        space = left;
        lines.push(line);
    }
    lines.into_iter().rev().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn release(commit: &str, branch: &str, is_dirty: bool, message: &str) -> Release {
        Release {
            commit: commit.into(),
            branch: branch.into(),
            is_dirty,
            message: message.into(),
            stamps: Vec::new(),
        }
    }

    #[test]
    fn a_release_reads_well_whichever_parts_are_known() {
        let whole = release("1a2b3c4d5e", "main", true, "Fix it");
        assert_eq!(whole.to_string(), r#"1a2b3c4-dirty on main, "Fix it""#);
        assert_eq!(release("1a2b3c4d5e", "", false, "").to_string(), "1a2b3c4");
        assert_eq!(release("", "", false, "Fix it").to_string(), r#""Fix it""#);
        assert_eq!(Release::default().to_string(), "");
    }

    #[test]
    fn hostile_texts_are_bounded_and_can_not_drive_a_terminal() {
        let hostile = "é\u{1b}[2J\u{202e}\r".repeat(10_000) + "\nsecond";
        let shown = release(&hostile, &hostile, false, &hostile).bounded().to_string();
        assert!(shown.len() < 330, "{shown}");
        assert!(!shown.contains(['\u{1b}', '\u{202e}', '\r', '\n']), "{shown:?}");
    }

    #[test]
    fn the_tail_of_a_log_has_its_last_whole_lines() {
        let log: String = (0..1_000).map(|number| format!("{number:03}\u{7}\n")).collect();
        let tail = log_tail(&log, 64);
        assert!(tail.len() <= 64 && tail.starts_with("991") && !tail.contains('\u{7}'), "{tail}");
        assert_eq!(log_tail(&tail, 64), tail);
    }
}
