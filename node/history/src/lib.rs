//! A node's history of the last day: events, the logs of removed tasks, resource usage, and the
//! requests to its proxy.
//!
//! All of it is in files of bounded size below [`DIRECTORY`]. See docs/reference/history.md and
//! docs/reference/usage.md.
//!
//! # Modules
//!
//! * `events` joins the events of the engine and of the manager, and keeps them in a journal.
//! * `audit` keeps a manager's audit log, which has a directory of its own. Like `events`, it uses
//!   the file format of `lane`.
//! * `logs` keeps the logs of removed tasks, and `usage` samples the machine and its containers.
//! * `requests` keeps the proxy's request counts for each route and version. Like `usage`, it uses
//!   the file format of `day`.
//! * `failed_requests` keeps the records of single requests that have failed, for a week.
//! * `grep` searches log lines, and `merge` joins streams that are each ordered by time.
//!
//! # What it never does
//!
//! This crate never calls another node. It syncs only audit records to disk, and takes usage
//! samples without querying any shim.
//!
//! # Invariants
//!
//! * Nothing here may stop or slow a container or the daemon. A file that can't be written or read
//!   is only a gap in the history.
//! * An event is kept without a program's arguments and without the text of an error, because those
//!   may contain a password.
//! * Events that keep repeating, such as those of a crash loop, have a quota of their own. They
//!   never push other events out of the journal.

#![forbid(unsafe_code)]

pub mod audit;
mod day;
pub mod events;
pub mod failed_requests;
pub mod grep;
mod lane;
pub mod logs;
pub mod merge;
pub mod requests;
pub mod usage;

/// The directory of all histories, below the data root.
pub const DIRECTORY: &str = "history";

#[cfg(test)]
mod tests {
    use shoal_formats::{check, message};

    #[test]
    fn released_formats_are_kept() {
        let messages = [
            message::<crate::usage::files::Frame>("Frame"),
            message::<crate::requests::RequestFrame>("RequestFrame"),
            message::<crate::requests::Query>("RequestQuery"),
            message::<crate::requests::Share>("RequestShare"),
            message::<crate::audit::Query>("AuditQuery"),
            message::<crate::audit::Page>("AuditPage"),
            message::<crate::audit::LogState>("AuditState"),
            message::<shoal_model::route::failed_requests::FailedRequest>("FailedRequest"),
            message::<shoal_model::route::failed_requests::ReadFailedRequests>(
                "ReadFailedRequests",
            ),
        ];
        check("usage", &messages);
    }
}
