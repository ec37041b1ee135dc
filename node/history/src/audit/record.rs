//! The stored form of an audit record, and the journals that store it.

use serde::{Deserialize, Serialize};
use shoal_model::Timestamp;
use shoal_model::primitives::error::printable_bytes;
use shoal_wire::v1::audit::{AuditJournal, AuditKind, AuditOutcome, AuditRecord, AuditVia};
use std::net::IpAddr;

const TEXT_BYTES_MAX: usize = 256;

/// The [`Record::reason`] for a client that presented no credentials.
pub const NO_CREDENTIAL: &str = "no credential";

/// Each journal with its disk space limit, in the order of their variants.
pub(super) const JOURNALS: [(AuditJournal, u64); 4] = [
    (AuditJournal::Actions, 128 << 20),
    (AuditJournal::Excess, 32 << 20),
    (AuditJournal::Refusals, 16 << 20),
    (AuditJournal::Strangers, 16 << 20),
];

/// One line of a journal. [`AuditRecord`] explains the fields. Later versions read these lines, so
/// a field that is added needs a default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The serial number. It increases with each record on a node, and is never earlier than
    /// `time`. It is the first field, so that a reader can get it without parsing the rest of the
    /// line.
    pub serial: Timestamp,
    pub time: Timestamp,
    pub kind: AuditKind,
    pub action: String,
    pub outcome: AuditOutcome,
    pub user: Option<String>,
    pub subject: Option<String>,
    pub credential: Option<String>,
    pub role: Option<String>,
    pub via: Option<AuditVia>,
    pub address: Option<IpAddr>,
    pub object: Option<String>,
    pub stack: Option<String>,
    pub reason: Option<String>,
    pub count: Option<u64>,
    /// The serial of the earlier record that reported this request's beginning.
    pub begun: Option<Timestamp>,
}

impl Record {
    /// Returns the record with all of its strings truncated and made printable.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        let Self { action, user, subject, credential, role, object, stack, reason, .. } = &mut self;
        let optional = [user, subject, credential, role, object, stack, reason];
        for text in optional.into_iter().filter_map(Option::as_mut).chain([action]) {
            *text = printable_bytes(text, TEXT_BYTES_MAX);
        }
        self
    }

    /// Converts the record to the form that users and receivers get. `node_id` and `node_name`
    /// identify the node that stores it.
    pub fn published(self, node_id: &str, node_name: &str) -> AuditRecord {
        let id = |serial: Timestamp| format!("{node_id}-{}", serial.0);
        AuditRecord {
            id: id(self.serial),
            time: self.time.rfc3339(),
            manager: node_name.to_owned(),
            kind: self.kind,
            action: self.action,
            outcome: self.outcome,
            user: self.user,
            subject: self.subject,
            credential: self.credential,
            role: self.role,
            via: self.via,
            address: self.address.map(|address| address.to_string()),
            object: self.object,
            stack: self.stack,
            reason: self.reason,
            count: self.count,
            begun_id: self.begun.map(id),
        }
    }

    /// Returns the journal that the record is written to if it is within its rate limit.
    pub(super) fn journal(&self) -> AuditJournal {
        match (&self.user, self.outcome) {
            (None, _) if self.kind != AuditKind::Log => AuditJournal::Strangers,
            (None, AuditOutcome::Refused) => AuditJournal::Strangers,
            (Some(_), AuditOutcome::Refused) => AuditJournal::Refusals,
            _ => AuditJournal::Actions,
        }
    }
}

/// Serializes a value as one line of JSON. This can't fail, because the types of this module
/// contain no maps.
pub(super) fn line(value: &impl Serialize) -> Vec<u8> {
    let mut line = serde_json::to_vec(value).unwrap_or_default();
    line.push(b'\n');
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hostile_name_stays_short_and_on_its_line() {
        let hostile = Some("a\n\u{1b}[2J\u{202e}".repeat(10_000));
        let record = Record { object: hostile.clone(), subject: hostile, ..Record::default() };
        let text = String::from_utf8(line(&record.bounded())).unwrap();
        assert!(text.len() < 1_000 && !text.contains(['\\', '\u{202e}']), "{text}");
    }

    #[test]
    fn journals_are_in_the_order_of_their_variants() {
        assert!(JOURNALS.iter().zip(0..).all(|((journal, _), at)| *journal as usize == at));
    }
}
