//! A table of entries that one request creates and another request uses. The request that uses an
//! entry may arrive first.

use shoal_buildkit::grpc::{Result, Status, code};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const ENTRIES_MAX: usize = 1024;
const ID_BYTES_MAX: usize = 256;
/// How long a request waits for an entry that another request has yet to insert.
pub const ARRIVAL_MAX: Duration = Duration::from_secs(20);

/// A table of entries, keyed by ids that clients have chosen.
pub struct Table<T> {
    /// The noun for an entry in error messages.
    noun: &'static str,
    pub(crate) entries: watch::Sender<BTreeMap<String, Arc<T>>>,
}

impl<T> Table<T> {
    pub(crate) fn new(noun: &'static str) -> Self {
        Self { noun, entries: watch::Sender::default() }
    }

    /// Fails if the id is invalid or taken, or the table is full.
    pub fn insert(&self, id: &str, entry: Arc<T>) -> Result<()> {
        let noun = self.noun;
        let mut outcome = Ok(());
        self.entries.send_modify(|entries| {
            if id.is_empty() || id.len() > ID_BYTES_MAX || entries.contains_key(id) {
                outcome = Err(Status::invalid(format!(
                    "the {noun} id `{id:.64}` is empty, too long or already in use"
                )));
            } else if entries.len() >= ENTRIES_MAX {
                let text = format!("the daemon is at its limit of {ENTRIES_MAX} {noun}s");
                outcome = Err(Status::new(code::RESOURCE_EXHAUSTED, text));
            } else {
                entries.insert(id.to_owned(), entry);
            }
        });
        outcome
    }

    /// Removes an entry, if it is there.
    pub fn remove(&self, id: &str) {
        self.entries.send_modify(|entries| drop(entries.remove(id)));
    }

    /// All entries, in the order of their ids.
    pub fn all(&self) -> Vec<Arc<T>> {
        self.entries.borrow().values().cloned().collect()
    }

    /// Finds an entry, waiting for at most [`ARRIVAL_MAX`].
    pub async fn wait_for(&self, id: &str) -> Result<Arc<T>> {
        let mut entries = self.entries.subscribe();
        let arrival = entries.wait_for(|entries| entries.contains_key(id));
        let found = tokio::time::timeout(ARRIVAL_MAX, arrival).await.ok().and_then(Result::ok);
        found.and_then(|entries| entries.get(id).cloned()).ok_or_else(|| {
            Status::new(code::NOT_FOUND, format!("no such {}: `{id:.64}`", self.noun))
        })
    }
}
