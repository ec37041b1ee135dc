//! Reads the journals page by page, in the order of their serials. All calls block.

use super::record::{JOURNALS, Record};
use crate::lane;
use serde::{Deserialize, Serialize};
use shoal_model::{Timestamp, is_named_after};
use shoal_wire::v1::audit::{AuditKind, AuditOutcome};
use std::io;
use std::path::{Path, PathBuf};

/// The maximum number of records in a [`Page`].
pub const PAGE_RECORDS_MAX: usize = 500;
/// The maximum number of records scanned for one page, so that a filter that rarely matches does
/// not cause a long wait between two responses.
const PAGE_LINES_MAX: usize = 10_000;

/// Selects audit records. [`shoal_wire::v1::audit::AuditQuery`] explains the filters.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    pub user: Option<String>,
    pub stack: Option<String>,
    pub object: Option<String>,
    pub action: Option<String>,
    pub kind: Option<AuditKind>,
    pub outcome: Option<AuditOutcome>,
    pub since: Option<Timestamp>,
    pub until: Option<Timestamp>,
    /// Only records with a higher serial.
    pub after: Option<Timestamp>,
    /// Only records with a lower serial.
    pub before: Option<Timestamp>,
    /// Whether the records are returned newest first.
    pub is_backwards: bool,
}

/// One page of the result of a [`Query`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    pub records: Vec<Record>,
    /// Set if more records may follow. It is the value for the next query's `after`, or for its
    /// `before` when reading backwards.
    pub next: Option<Timestamp>,
    /// The serial of the node's newest record.
    pub newest: Timestamp,
}

impl Query {
    /// Returns whether `record` matches the filters.
    pub fn matches(&self, record: &Record) -> bool {
        let object = record.object.as_deref().unwrap_or_default();
        // The subject is matched only in records that have a user, because an unauthenticated
        // client's subject may be any text, even a user's name.
        let subject = record.subject.as_ref().filter(|_| record.user.is_some());
        let is_user = |name: &String| record.user.as_ref() == Some(name) || subject == Some(name);
        // A record about an object that was not found has no stack, so the stack is inferred from
        // the object's name.
        let is_in = |stack: &String| {
            record.stack.as_ref().map_or_else(|| is_named_after(object, stack), |own| own == stack)
        };
        let is_object = |name: &String| {
            let rest = object.strip_prefix(name.as_str());
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', ':', ' ']))
        };
        self.user.as_ref().is_none_or(is_user)
            && self.stack.as_ref().is_none_or(is_in)
            && self.object.as_ref().is_none_or(is_object)
            && self.action.as_ref().is_none_or(|words| record.action.contains(words.as_str()))
            && self.kind.is_none_or(|kind| kind == record.kind)
            && self.outcome.is_none_or(|outcome| outcome == record.outcome)
            && self.since.is_none_or(|since| since <= record.time)
            && self.until.is_none_or(|until| record.time <= until)
    }

    /// The lowest and the highest serial that can match.
    fn serials(&self, newest: Timestamp) -> (Timestamp, Timestamp) {
        let lowest = self.after.map(|after| Timestamp(after.0.saturating_add(1))).max(self.since);
        let highest = self.before.map_or(newest, |before| Timestamp(before.0.saturating_sub(1)));
        (lowest.unwrap_or_default(), highest.min(newest))
    }
}

/// Reads one page. Records after `newest` are omitted, because an earlier record may still be
/// written to another journal.
pub(super) fn page(directory: &Path, query: &Query, newest: Timestamp) -> io::Result<Page> {
    let mut page = Page { newest, ..Page::default() };
    let serials = query.serials(newest);
    if serials.0 > serials.1 {
        return Ok(page);
    }
    let mut readers = Vec::new();
    for (journal, _) in JOURNALS {
        readers.push(Reader::open(&directory.join(journal.as_str()), serials, query.is_backwards)?);
    }
    for count in 1.. {
        readers.iter_mut().try_for_each(Reader::fill)?;
        let heads = readers.iter_mut().filter_map(|reader| Some((reader.lines.last()?.0, reader)));
        let first =
            heads.min_by_key(|(serial, _)| if query.is_backwards { !serial.0 } else { serial.0 });
        let Some((serial, line)) = first.and_then(|(_, reader)| reader.lines.pop()) else { break };
        page.records.extend(
            serde_json::from_str::<Record>(&line).ok().filter(|record| query.matches(record)),
        );
        if page.records.len() == PAGE_RECORDS_MAX || count == PAGE_LINES_MAX {
            page.next = Some(serial);
            break;
        }
    }
    Ok(page)
}

/// Reads the lines of one journal, with one file in memory at a time. `segments` and `lines` are
/// both consumed from their ends.
struct Reader {
    segments: Vec<PathBuf>,
    lines: Vec<(Timestamp, String)>,
    serials: (Timestamp, Timestamp),
    is_backwards: bool,
}

impl Reader {
    fn open(
        journal: &Path,
        serials: (Timestamp, Timestamp),
        is_backwards: bool,
    ) -> io::Result<Self> {
        let mut segments = Vec::new();
        for (_, segment) in lane::segments(journal)?.into_iter().rev() {
            let first = lane::first_serial(&segment);
            if first <= Some(serials.1) {
                segments.push(segment);
            }
            if first.is_some_and(|first| first <= serials.0) {
                break;
            }
        }
        if is_backwards {
            segments.reverse();
        }
        Ok(Self { segments, lines: Vec::new(), serials, is_backwards })
    }

    fn fill(&mut self) -> io::Result<()> {
        while self.lines.is_empty()
            && let Some(segment) = self.segments.pop()
        {
            let wanted = self.serials.0..=self.serials.1;
            self.lines = lane::read(&segment, |serial, line| {
                wanted.contains(&serial).then(|| (serial, line.to_owned()))
            })?;
            if !self.is_backwards {
                self.lines.reverse();
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_outsider_is_not_found_under_the_name_that_it_claims() {
        let query = Query { user: Some("anna".to_owned()), ..Query::default() };
        let stranger = Record { subject: Some("anna".to_owned()), ..Record::default() };
        assert!(!query.matches(&stranger));
        assert!(query.matches(&Record { user: Some("staff".to_owned()), ..stranger }));
    }
}
