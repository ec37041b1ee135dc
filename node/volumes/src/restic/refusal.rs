//! Recognizes a repository that forbids deleting.
//!
//! The exit code does not reveal this. New versions of restic exit with 0. Old versions first retry
//! each file for most of a minute, while their lock blocks all backups.

/// The messages with which file systems, REST servers and S3 providers refuse a deletion, in lower
/// case.
const REFUSALS: [&str; 7] =
    ["denied", "forbidden", "not permitted", "not allowed", "authorized", "not entitled", "worm"];
/// The prefix of restic's message for a failure to delete a file or a lock.
const FAILED: &str = "Remove(<";
const FAILED_LOCK: &str = "Remove(<lock/";

/// The kind of file that a repository has refused to delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    Lock,
    Data,
}

impl Refusal {
    /// The first refusal to delete in restic's error output.
    pub(super) fn find(error_output: &str) -> Option<Self> {
        let line = error_output.lines().find(|line| {
            line.contains(FAILED) && REFUSALS.iter().any(|word| line.to_lowercase().contains(word))
        })?;
        Some(if line.contains(FAILED_LOCK) { Self::Lock } else { Self::Data })
    }
}

/// Whether this error output means that removing backups must not be attempted. Any failure to
/// delete a lock counts, whatever its cause, because the exclusive lock of a removal would then
/// block all backups permanently.
pub(super) fn rules_out_removals(error_output: &str) -> bool {
    error_output.contains(FAILED_LOCK) || Refusal::find(error_output).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_told_from_an_outage() {
        let check = |output, refusal, is_final| {
            assert_eq!((Refusal::find(output), rules_out_removals(output)), (refusal, is_final));
        };
        check("Remove(<lock/01>) failed: Access Denied.", Some(Refusal::Lock), true);
        check("Remove(<snapshot/21>) returned error: 403 Forbidden", Some(Refusal::Data), true);
        check("Remove(<snapshot/21>) failed: connection refused", None, false);
        check("Remove(<lock/01>) failed: unheard of", None, true);
        check("Save(<lock/01>) failed: Access Denied.", None, false);
    }
}
