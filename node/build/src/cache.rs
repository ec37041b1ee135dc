//! The build cache. It stores the results of earlier steps, keyed by a digest of all their inputs.
//! It also stores the directories of `--mount=type=cache` and of kept build contexts, and treats
//! both kinds of directory alike.
//!
//! The list of cache records is only a hint. The layers are in the image store, and a record whose
//! image has been deleted counts as a cache miss.

use crate::error::{Result, blocking, failed};
use crate::workspace::private_dir;
use serde::{Deserialize, Serialize};
use shoal_atomic_file::{Durability, state};
use shoal_image::{Digest, ImageStore};
use shoal_model::Timestamp;
use shoal_tree::remove_tree;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{Mutex, RwLock};

/// The maximum number of cache records. After each build, the least recently used records are
/// removed until the cache is within both this limit and `CACHE_BYTES_MAX`.
const CACHE_RECORDS_MAX: usize = 4096;
pub(crate) const CACHE_BYTES_MAX: u64 = 20 << 30;
/// The file that lists the cache's records. The number in its name is the version of the format.
const LIST_FILE: &str = "cache-1.json";

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) description: String,
    pub(crate) created: Timestamp,
    pub(crate) used: Timestamp,
    pub(crate) uses: u64,
    pub(crate) bytes: u64,
    /// The image whose top layer this step produced, or `None` if the step changed no file.
    pub(crate) image: Option<Digest>,
    /// The chain id of the files after the step.
    pub(crate) top: Option<Digest>,
    /// Whether the record's directory contains a kept build context.
    #[serde(default)]
    pub(crate) is_context: bool,
    /// The stack whose builds use this record.
    #[serde(default)]
    pub(crate) stack: Option<String>,
    /// Locked by every step that has this record's directory mounted.
    #[serde(skip)]
    pub(crate) lock: Arc<RwLock<()>>,
}

impl Record {
    pub(crate) fn new(stack: Option<&str>, description: &str) -> Self {
        let created = now();
        let description = format!("{description:.200}");
        Self {
            description,
            created,
            used: created,
            uses: 1,
            bytes: 0,
            image: None,
            top: None,
            is_context: false,
            stack: stack.map(str::to_owned),
            lock: Arc::default(),
        }
    }
}

/// One entry of the cache.
#[derive(Debug)]
pub struct CacheUsage {
    pub id: Digest,
    pub description: String,
    pub created: Timestamp,
    pub used: Timestamp,
    pub uses: u64,
    pub bytes: u64,
    /// Whether the entry is a directory, such as a cache mount, rather than the result of a step.
    pub is_mount: bool,
    /// Whether the entry is the build context that a client last uploaded.
    pub is_context: bool,
    /// The stack whose builds use the entry.
    pub stack: Option<String>,
    pub in_use: bool,
    /// Whether an image in the image list uses the same layer. If so, removing the entry frees no
    /// space.
    pub shared: bool,
}

/// Selects the cache entries that a prune removes.
pub struct PruneOptions<'a> {
    pub select: &'a (dyn Fn(&CacheUsage) -> bool + Sync),
    /// Pruning stops once the cache's unshared bytes are down to this number. `None` sets no such
    /// limit.
    pub keep_bytes: Option<u64>,
}

pub(crate) struct Cache {
    dir: PathBuf,
    store: ImageStore,
    records: Mutex<BTreeMap<Digest, Record>>,
}

pub(crate) fn now() -> Timestamp {
    std::time::SystemTime::now().into()
}

impl Cache {
    /// Opens the cache in `dir`. This function blocks.
    pub(crate) fn open(dir: PathBuf, store: ImageStore) -> Self {
        let list = state::read(&dir.join(LIST_FILE)).unwrap_or_default();
        let mut records: BTreeMap<Digest, Record> =
            serde_json::from_slice(&list).unwrap_or_default();
        for entry in std::fs::read_dir(dir.join("mounts")).into_iter().flatten().flatten() {
            if let Ok(key) = format!("sha256:{}", entry.file_name().display()).parse() {
                records.entry(key).or_insert_with(|| Record::new(None, "cached mount"));
            }
        }
        Self { dir, store, records: Mutex::new(records) }
    }

    /// Returns the record for `key`, and marks it as used. If there is no such record, inserts and
    /// returns `fallback`.
    pub(crate) async fn touch(&self, key: &Digest, fallback: Option<Record>) -> Option<Record> {
        let mut records = self.records.lock().await;
        let Some(record) = records.get_mut(key) else {
            return fallback.inspect(|record| drop(records.insert(key.clone(), record.clone())));
        };
        (record.used, record.uses) = (now(), record.uses + 1);
        // A record that was recreated for a directory found after a crash has no stack, so the
        // stack is filled in from `fallback`.
        record.stack = record.stack.take().or(fallback.and_then(|new| new.stack));
        Some(record.clone())
    }

    pub(crate) async fn insert(&self, key: Digest, record: Record) -> Result<()> {
        let (mut records, is_dear) = (self.records.lock().await, record.image.is_some());
        records.insert(key, record);
        if is_dear { self.save(&records).await } else { Ok(()) }
    }

    pub(crate) fn mount_dir(&self, key: &Digest) -> PathBuf {
        self.dir.join("mounts").join(key.hex())
    }

    /// Removes the directory of a cache mount, if it has one. No step may be using it.
    pub(crate) async fn remove_mount_dir(&self, key: &Digest) -> Result<()> {
        let dir = self.mount_dir(key);
        let tmp = self.dir.join("tmp").join(key.hex());
        blocking("remove a cache mount", move || {
            if dir.exists() {
                // The directory is renamed before it is deleted, so that a crash can't leave half
                // of a cache in place.
                private_dir(&tmp).and_then(|()| std::fs::rename(dir, tmp.join("old")))?;
            }
            remove_tree(&tmp)
        })
        .await
    }

    pub(crate) async fn measure_mount(&self, key: &Digest) -> Result<()> {
        let bytes = shoal_engine::tree_bytes(self.mount_dir(key)).await?;
        self.records.lock().await.entry(key.clone()).and_modify(|record| record.bytes = bytes);
        Ok(())
    }

    pub(crate) async fn usage(&self) -> Vec<CacheUsage> {
        self.describe(&*self.records.lock().await)
    }

    /// The stacks that have records, each with the time of its last use.
    pub(crate) async fn stacks(&self) -> BTreeMap<String, Timestamp> {
        let mut stacks = BTreeMap::new();
        for record in self.records.lock().await.values() {
            if let Some(stack) = &record.stack {
                let last = stacks.entry(stack.clone()).or_insert(record.used);
                *last = record.used.max(*last);
            }
        }
        stacks
    }

    /// Returns the usage of each cache record, least recently used first.
    fn describe(&self, records: &BTreeMap<Digest, Record>) -> Vec<CacheUsage> {
        let images = self.store.list();
        let listed: BTreeSet<_> = images
            .iter()
            .flat_map(|image| image.layers.iter())
            .map(|layer| &layer.chain_id)
            .collect();
        let describe = |(id, record): (&Digest, &Record)| CacheUsage {
            id: id.clone(),
            description: record.description.clone(),
            created: record.created,
            used: record.used,
            uses: record.uses,
            bytes: record.bytes,
            is_mount: record.top.is_none() && self.mount_dir(id).exists(),
            is_context: record.is_context,
            stack: record.stack.clone(),
            in_use: Arc::strong_count(&record.lock) > 1,
            shared: record.top.as_ref().is_some_and(|top| listed.contains(top)),
        };
        let mut usage: Vec<_> = records.iter().map(describe).collect();
        usage.sort_unstable_by_key(|entry| entry.used);
        usage
    }

    /// Prunes the cache and returns the removed entries. The layers of a running build are kept
    /// until that build finishes.
    pub(crate) async fn prune(&self, options: PruneOptions<'_>) -> Result<Vec<CacheUsage>> {
        let mut records = self.records.lock().await;
        let usage = self.describe(&records);
        let mut removed = Vec::new();
        let mut bytes = usage.iter().map(CacheUsage::own_bytes).fold(0, u64::saturating_add);
        for entry in usage.into_iter().filter(|entry| !entry.in_use) {
            let too_large = options.keep_bytes.is_none_or(|keep| bytes > keep);
            if records.len() > CACHE_RECORDS_MAX || (too_large && (options.select)(&entry)) {
                if entry.is_mount {
                    self.remove_mount_dir(&entry.id).await?;
                }
                records.remove(&entry.id);
                bytes = bytes.saturating_sub(entry.own_bytes());
                removed.push(entry);
            }
        }
        let swept = self
            .store
            .remove_steps(records.values().filter_map(|record| record.image.clone()).collect())
            .await;
        swept.map_err(std::io::Error::other).map_err(failed("remove layers of the build cache"))?;
        self.save(&records).await.map(|()| removed)
    }

    async fn save(&self, records: &BTreeMap<Digest, Record>) -> Result<()> {
        let dir = self.dir.clone();
        let list = serde_json::to_vec(records);
        blocking("write the list of the build cache", move || {
            private_dir(&dir)?;
            state::write(&dir.join(LIST_FILE), &list?, 0o600, Durability::Cached)
        })
        .await
    }
}

impl CacheUsage {
    /// Returns the number of bytes that no image in the image list needs.
    pub fn own_bytes(&self) -> u64 {
        if self.shared { 0 } else { self.bytes }
    }
}
