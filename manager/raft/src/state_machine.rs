//! Raft's view of the replicated store: apply, take a snapshot, install one.

use super::crypt::RaftKey;
use super::disk::{Disk, remove_unfinished};
use super::error::{LogError, chain};
use super::options::RaftOptions;
use super::runtime::Executor;
use super::snapshot::{self, SnapshotContent, SnapshotWriter};
use super::stop::StopCause;
use super::types::{
    LogId, Payload, Proposal, Response, SnapshotMeta, StoredMembership, TypeConfig,
};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;
use shoal_model::cluster::level::FEATURE_LEVEL;
use shoal_model::codec;
use shoal_model::store::command::Command;
use shoal_store::snapshot::{ImportError, Importer, export};
use shoal_store::{State, Store};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// Maximum number of entries applied before their changes are published and their proposers are
/// notified.
const ENTRIES_PER_BATCH_MAX: usize = 256;

type RaftSnapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotFile>;

/// A complete snapshot file, the current one or one that was just received.
#[derive(Debug, Clone)]
pub(crate) struct SnapshotFile {
    pub(crate) path: PathBuf,
}

/// The context for accessing one member's files.
#[derive(Clone)]
pub(crate) struct Files {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) directory: PathBuf,
    pub(crate) key: RaftKey,
    pub(crate) executor: Executor,
    /// The last entry in the current snapshot. It stops a builder from replacing a newer snapshot
    /// that was received while it was building.
    newest: Arc<Mutex<Option<LogId>>>,
    /// Size of the last snapshot that was made or received since the start.
    snapshot_bytes: Arc<AtomicUsize>,
    /// How many old snapshots are kept.
    pub(crate) old_kept: Arc<AtomicU64>,
}

impl Files {
    /// The files of the member that is started with `options`.
    pub(crate) fn new(options: &RaftOptions, executor: Executor) -> Self {
        Self {
            disk: Arc::clone(&options.disk),
            directory: options.data_dir.clone(),
            key: options.key.clone(),
            executor,
            newest: Arc::default(),
            snapshot_bytes: Arc::default(),
            old_kept: Arc::default(),
        }
    }

    /// Returns the size of the last snapshot that was built or received since startup, or zero if
    /// there was none.
    pub(crate) fn snapshot_bytes(&self) -> usize {
        self.snapshot_bytes.load(Ordering::Relaxed)
    }

    /// Reads a snapshot off Raft's thread. The error includes its whole chain of causes.
    pub(crate) async fn read_elsewhere(
        &self,
        path: PathBuf,
    ) -> io::Result<Option<SnapshotContent>> {
        let files = self.clone();
        let read = move || files.read(&path).map_err(|err| io::Error::other(chain(&err)));
        self.executor.heavy(read).await
    }

    /// Makes a finished file the current snapshot, unless the current one is newer.
    fn adopt(&self, finished: &Path, last: Option<LogId>) -> io::Result<()> {
        let mut newest = self.newest.lock();
        if last < *newest {
            return self.disk.remove(finished);
        }
        let index = newest.map(|id| id.index);
        let kept = self.old_kept.load(Ordering::Relaxed);
        if let Err(err) = snapshot::keep_old(&*self.disk, &self.directory, index, kept) {
            tracing::warn!(%err, "failed to keep the last snapshot");
        }
        let adopt = || {
            let bytes = self.disk.open(finished)?.len()?;
            snapshot::adopt(&*self.disk, &self.directory, finished)?;
            Ok(bytes)
        };
        let bytes =
            adopt().inspect_err(|_: &io::Error| remove_unfinished(&*self.disk, finished))?;
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        self.snapshot_bytes.store(bytes, Ordering::Relaxed);
        *newest = last;
        Ok(())
    }

    /// Reads a snapshot.
    pub(crate) fn read(&self, path: &Path) -> Result<Option<SnapshotContent>, LogError> {
        snapshot::read(&*self.disk, path, &self.key)
    }
}

fn decode_state(pages: &[Bytes]) -> Result<State, ImportError> {
    let mut importer = Importer::new();
    for page in pages {
        importer.push(page)?;
    }
    importer.finish()
}

/// Why this member can't read the entries of its log.
#[derive(Debug, thiserror::Error)]
pub enum UnreadableLog {
    #[error(
        "entry {index} needs store feature level {level}, but this binary reads up to \
         {FEATURE_LEVEL}: upgrade this node"
    )]
    TooNew { index: u64, level: u32 },
    #[error("entry {index} can't be decoded: {}", chain(.err))]
    Damaged { index: u64, err: codec::CodecError },
    #[error("this manager is installing a Raft snapshot: try again")]
    Installing,
}

/// Decodes the commands of an entry.
pub(crate) fn decode_commands(
    index: u64,
    proposal: &Proposal,
) -> Result<Vec<Command>, UnreadableLog> {
    if proposal.level > FEATURE_LEVEL {
        return Err(UnreadableLog::TooNew { index, level: proposal.level });
    }
    let commands = proposal.commands.iter().map(codec::decode);
    commands.collect::<Result<_, _>>().map_err(|err| UnreadableLog::Damaged { index, err })
}

/// Adapts the store to Raft's state machine interface.
pub(crate) struct Applier {
    store: Store,
    files: Files,
    stop: StopCause,
    applied: Option<LogId>,
    membership: StoredMembership,
}

impl Applier {
    /// Loads the current snapshot, if there is one.
    pub(crate) fn open(store: Store, files: Files, stop: StopCause) -> Result<Self, LogError> {
        snapshot::remove_all_unfinished(&*files.disk, &files.directory)?;
        let path = snapshot::current_path(&files.directory);
        let mut applier =
            Self { store, files, stop, applied: None, membership: StoredMembership::default() };
        if let Some(content) = applier.files.read(&path)? {
            let state =
                decode_state(&content.pages).map_err(|err| LogError::State { path, err })?;
            applier.store.install(state);
            applier.applied = content.meta.last_log_id;
            applier.membership = content.meta.last_membership;
            *applier.files.newest.lock() = applier.applied;
        }
        Ok(applier)
    }

    /// Returns the id of the last entry that was applied to the store.
    pub(crate) const fn applied(&self) -> Option<LogId> {
        self.applied
    }

    /// Applies consecutive entries, stopping at the first that fails, and responds to their
    /// proposers.
    fn apply_batch(&mut self, entries: Vec<EntryResponder<TypeConfig>>) -> io::Result<()> {
        let mut answers = Vec::with_capacity(entries.len());
        let mut failure = None;
        let mut batch = self.store.batch();
        for (entry, responder) in entries {
            let response = match &entry.payload {
                Payload::Blank => Response::default(),
                Payload::Normal(proposal) => match decode_commands(entry.log_id.index, proposal) {
                    Ok(commands) => Response(batch.apply(entry.log_id.index, &commands)),
                    Err(reason) => {
                        failure = Some(reason.to_string());
                        break;
                    }
                },
                Payload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                    Response::default()
                }
            };
            self.applied = Some(entry.log_id);
            if let Some(responder) = responder {
                answers.push((responder, response));
            }
        }
        batch.publish();
        for (responder, response) in answers {
            responder.send(response);
        }
        failure.map_or(Ok(()), |reason| Err(self.fail(reason)))
    }

    fn fail(&self, reason: String) -> io::Error {
        tracing::error!(reason, "this manager can't continue");
        self.stop.set(reason.clone());
        io::Error::other(reason)
    }
}

impl RaftStateMachine<TypeConfig> for Applier {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut batches = entries.ready_chunks(ENTRIES_PER_BATCH_MAX);
        while let Some(batch) = batches.next().await {
            self.apply_batch(batch.into_iter().collect::<io::Result<_>>()?)?;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let meta =
            SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() };
        Builder {
            state: self.store.view(),
            meta,
            files: self.files.clone(),
            stop: self.stop.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        data: SnapshotFile,
    ) -> io::Result<()> {
        let files = self.files.clone();
        let path = data.path.clone();
        let installed = self
            .files
            .executor
            .heavy(move || {
                let content =
                    files.read(&path).map_err(|err| io::Error::other(chain(&err)))?.ok_or_else(
                        || io::Error::other("the received Raft snapshot no longer exists"),
                    )?;
                let state =
                    decode_state(&content.pages).map_err(|err| io::Error::other(chain(&err)))?;
                if path != snapshot::current_path(&files.directory) {
                    files.adopt(&path, content.meta.last_log_id)?;
                }
                Ok(state)
            })
            .await;
        let state =
            installed.map_err(|err| self.fail(format!("a snapshot can't be installed: {err}")))?;
        self.store.install(state);
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        let path = snapshot::current_path(&self.files.directory);
        let is_expected = self.files.newest.lock().is_some();
        let (files, file) = (self.files.clone(), path.clone());
        // The file may be newer than the last one that this adapter saw, because a builder runs
        // concurrently.
        let damage = match self.files.executor.heavy(move || Ok(files.read(&file))).await? {
            Ok(Some(SnapshotContent { meta, .. })) => {
                return Ok(Some(RaftSnapshot { meta, snapshot: SnapshotFile { path } }));
            }
            Ok(None) if !is_expected => return Ok(None),
            Ok(None) => LogError::Missing { path },
            Err(err) if err.is_damage() => err,
            Err(err) => return Err(io::Error::other(chain(&err))),
        };
        // A leader reads its snapshot in order to send it to a member that has no log, so this is a
        // bad time for the cluster to lose the leader. It therefore rebuilds a damaged snapshot
        // instead of stopping.
        tracing::error!(
            err = chain(&damage),
            "rebuilding a damaged Raft snapshot; the disk may be failing"
        );
        self.get_snapshot_builder().await.build_snapshot().await.map(Some)
    }
}

/// Writes a snapshot of the state as it was when the builder was made.
pub(crate) struct Builder {
    state: Arc<State>,
    meta: SnapshotMeta,
    files: Files,
    stop: StopCause,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        let state = Arc::clone(&self.state);
        let files = self.files.clone();
        let meta = self.meta.clone();
        let written = self
            .files
            .executor
            .heavy(move || {
                let mut writer =
                    SnapshotWriter::create(&files.disk, &files.directory, &files.key, &meta)?;
                for page in export(&state) {
                    writer.page(&page.map_err(io::Error::other)?)?;
                }
                let finished = writer.finish()?;
                files.adopt(&finished, meta.last_log_id)?;
                Ok(snapshot::current_path(&files.directory))
            })
            .await;
        let path = written.inspect_err(|err| self.stop.set_failed_write("a snapshot", err))?;
        Ok(RaftSnapshot { meta: self.meta.clone(), snapshot: SnapshotFile { path } })
    }
}
