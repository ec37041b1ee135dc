//! Raft's messages from other members.

use super::Raft;
use super::contact::Contacts;
use super::disk::remove_unfinished;
use super::error::LogError;
use super::leadership::majority_silence;
use super::options::STEP_DOWN_PATIENCE;
use super::progress;
use super::roster::Roster;
use super::snapshot::SnapshotWriter;
use super::state_machine::{Files, SnapshotFile};
use super::stop::StopCause;
use super::types::{SnapshotMeta, TypeConfig, Vote};
use super::wire::{
    self, AppendReply, AppendRequest, Hello, InvalidMembership, SnapshotMessage, SnapshotReply,
    TransferReply, TransferRequest, VoteReply, WireEntry,
};
use futures_util::stream::{self, StreamExt as _};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest,
};
use openraft::type_config::alias::SnapshotOf;
use shoal_model::RaftNodeId;
use shoal_model::primitives::error::ReportedError;
use shoal_model::rpc::{ErrorCode, Method, RpcError};
use shoal_transport::{RpcReceiver, RpcSender, RpcStream, StreamError};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// Why a stream of another member ended early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServeError {
    /// The stream failed.
    #[error("the stream of a Raft member failed")]
    Stream(#[from] StreamError),
    /// The request is addressed to a Raft id that this manager does not have, or no longer has.
    #[error("the message is for Raft member {0}, not this one")]
    WrongMember(RaftNodeId),
    /// The messages of a snapshot came in the wrong order.
    #[error("a snapshot arrived out of order")]
    SnapshotOrder,
    /// A received snapshot can't be stored.
    #[error("failed to store a received snapshot")]
    Store(#[source] io::Error),
    /// A received membership is invalid.
    #[error(transparent)]
    Membership(#[from] InvalidMembership),
    #[error("Raft has stopped: {0}")]
    Stopped(String),
    /// The called method is not one of Raft's.
    #[error("method {0:?} is not a Raft method")]
    Method(Method),
}

/// The context for serving a stream.
#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) own_id: RaftNodeId,
    pub(crate) raft: Raft,
    pub(crate) files: Files,
    pub(crate) contacts: Contacts,
    pub(crate) roster: Arc<Roster>,
    pub(crate) stop: StopCause,
}

impl Server {
    /// Serves one stream to its end. The transport has checked its sender against the [`Roster`].
    pub(crate) async fn serve(
        &self,
        method: Method,
        mut stream: RpcStream,
    ) -> Result<(), ServeError> {
        if method == Method::RaftMembers {
            stream.recv::<()>().await?;
            let stopped = || RpcError::new(ErrorCode::Unavailable, "Raft has stopped");
            return Ok(stream.reply(&self.roster.own_members().await.ok_or_else(stopped)).await?);
        }
        let (mut sender, mut receiver) = stream.split();
        let Some(hello) = receiver.recv::<Hello>().await? else {
            return Ok(());
        };
        if hello.to != self.own_id {
            return Err(ServeError::WrongMember(hello.to));
        }
        match method {
            Method::RaftAppend => self.append(hello.from, sender, receiver).await,
            Method::RaftVote | Method::RaftPreVote => {
                self.vote(method, &mut sender, &mut receiver).await
            }
            Method::RaftTransferLeader => self.transfer(&mut sender, &mut receiver).await,
            Method::RaftSnapshot => self.snapshot(&mut sender, &mut receiver).await,
            Method::RaftLogLost => self.log_lost(&mut sender, &mut receiver).await,
            other => Err(ServeError::Method(other)),
        }
    }

    async fn log_lost(
        &self,
        sender: &mut RpcSender,
        receiver: &mut RpcReceiver,
    ) -> Result<(), ServeError> {
        let Some(()) = receiver.recv().await? else {
            return Ok(());
        };
        self.abandon_log().await?;
        sender.send(&()).await?;
        Ok(sender.finish().await?)
    }

    /// Stops this member permanently, because a member that has lost an entry may have lost a vote
    /// too.
    pub(crate) async fn abandon_log(&self) -> Result<(), ServeError> {
        let files = self.files.clone();
        let note = move || progress::note_loss(&*files.disk, &files.directory);
        let loss = LogError::Forgetful { path: self.files.directory.clone() };
        match self.files.executor.heavy(note).await {
            Ok(()) => self.stop.set_log_lost(loss.to_string()),
            Err(err) => {
                self.stop.set_failed_write(&format!("{loss}, and the record of that loss"), &err)
            }
        }
        self.raft.shutdown().await.map_err(|err| ServeError::Stopped(err.to_string()))
    }

    async fn append(
        &self,
        from: RaftNodeId,
        mut sender: RpcSender,
        receiver: RpcReceiver,
    ) -> Result<(), ServeError> {
        let requests =
            stream::unfold((receiver, self.clone()), move |(mut receiver, server)| async move {
                let received =
                    receiver.recv_noting::<AppendRequest>(|| server.part_arrived(from)).await;
                match received {
                    Ok(Some(request)) => match append_request(request) {
                        Ok(request) => {
                            server.note_committed(&request);
                            Some((request, (receiver, server)))
                        }
                        Err(err) => {
                            tracing::warn!(%err, "a Raft member sent entries that can't be read");
                            None
                        }
                    },
                    Ok(None) => None,
                    Err(err) => {
                        tracing::debug!(%err, "an append stream ended");
                        None
                    }
                }
            });
        let answers = self.raft.stream_append(requests);
        let mut answers = std::pin::pin!(answers);
        while let Some(answer) = answers.next().await {
            if matches!(answer, Ok(Ok(_))) {
                self.contacts.follow(from);
            }
            match answer {
                Ok(answer) => sender.send(&append_reply(answer)).await?,
                Err(fatal) => {
                    let reason = fatal.to_string();
                    sender.send(&AppendReply::Stopped(reason.clone())).await?;
                    return Err(ServeError::Stopped(reason));
                }
            }
        }
        Ok(())
    }

    /// Records the sender's commit index, unless the sender is known to be a deposed leader.
    fn note_committed(&self, request: &AppendEntriesRequest<TypeConfig>) {
        let vote = self.raft.metrics().borrow_watched().vote;
        if let Some(committed) = request.leader_commit.filter(|_| request.vote >= vote) {
            self.contacts.freshness.lock().note(tokio::time::Instant::now(), committed.index);
        }
    }

    fn part_arrived(&self, from: RaftNodeId) {
        let leader = self.raft.metrics().borrow_watched().current_leader;
        if leader == Some(from) {
            self.contacts.part_arrived();
        }
    }

    async fn vote(
        &self,
        method: Method,
        sender: &mut RpcSender,
        receiver: &mut RpcReceiver,
    ) -> Result<(), ServeError> {
        let Some(request) = receiver.recv::<wire::VoteRequest>().await? else {
            return Ok(());
        };
        let vote = Vote::from(request.vote);
        let request = VoteRequest {
            vote,
            last_log_id: wire::log_id_from_wire(request.last),
            leadership_transfer_from: self.leader_before(&vote).filter(|_| request.transfer),
        };
        let answer = if method == Method::RaftPreVote {
            self.raft.pre_vote(request).await
        } else {
            self.raft.vote(request).await
        };
        let answer = answer.map_err(|err| ServeError::Stopped(err.to_string()))?;
        let reply = VoteReply {
            vote: (&answer.vote).into(),
            granted: answer.vote_granted && !(method == Method::RaftPreVote && self.has_leader()),
            last: wire::log_id_to_wire(answer.last_log_id.as_ref()),
        };
        sender.send(&reply).await?;
        Ok(sender.finish().await?)
    }

    /// Whether this member is the leader or is in contact with one, and so supports no election.
    /// openraft considers only the leader's lease, which expires on a high-latency or low-bandwidth
    /// link.
    fn has_leader(&self) -> bool {
        let silence = majority_silence(&self.raft.metrics().borrow_watched());
        silence.is_some_and(|silence| silence < STEP_DOWN_PATIENCE + self.contacts.backlog.delay())
            || self.contacts.is_leader_sending()
    }

    /// Returns the vote of the leader that this member follows, if `candidate` is running for the
    /// term right after that leader's.
    ///
    /// After a leadership transfer, the candidate's request says that there was a transfer, but not
    /// from which leader. The candidate always runs for the term after that leader's, so checking
    /// the term stops a delayed request from overriding a newer leader's lease.
    fn leader_before(&self, candidate: &Vote) -> Option<Vote> {
        let own = self.raft.metrics().borrow_watched().vote;
        let is_next = own.leader_id.term.checked_add(1) == Some(candidate.leader_id.term);
        (own.committed && is_next).then_some(own)
    }

    async fn transfer(
        &self,
        sender: &mut RpcSender,
        receiver: &mut RpcReceiver,
    ) -> Result<(), ServeError> {
        let Some(request) = receiver.recv::<TransferRequest>().await? else {
            return Ok(());
        };
        let request = TransferLeaderRequest::new(
            request.from_leader.into(),
            request.to,
            wire::log_id_from_wire(request.last),
        );
        let answer = self
            .raft
            .handle_transfer_leader(request)
            .await
            .map_err(|err| ServeError::Stopped(err.to_string()))?;
        let reply: TransferReply = answer.map_err(|err| ReportedError::new(err.to_string()));
        sender.send(&reply).await?;
        Ok(sender.finish().await?)
    }

    async fn snapshot(
        &self,
        sender: &mut RpcSender,
        receiver: &mut RpcReceiver,
    ) -> Result<(), ServeError> {
        let Some(SnapshotMessage::Head { vote, meta }) = receiver.recv().await? else {
            return Err(ServeError::SnapshotOrder);
        };
        let meta: SnapshotMeta = meta.try_into()?;
        let path = self.receive_pages(meta.clone(), receiver).await?;
        let snapshot = SnapshotOf::<TypeConfig, SnapshotFile> {
            meta,
            snapshot: SnapshotFile { path: path.clone() },
        };
        let answer = self.raft.install_full_snapshot(Vote::from(vote), snapshot).await;
        // If the snapshot was no longer needed, it was not installed, and its temporary file still
        // exists.
        remove_unfinished(&*self.files.disk, &path);
        let reply: SnapshotReply = answer
            .map(|answer| (&answer.vote).into())
            .map_err(|err| ReportedError::new(err.to_string()));
        sender.send(&reply).await?;
        Ok(sender.finish().await?)
    }

    /// Writes incoming pages to a file. This runs off Raft's thread, because it encrypts and syncs
    /// the file.
    async fn receive_pages(
        &self,
        meta: SnapshotMeta,
        receiver: &mut RpcReceiver,
    ) -> Result<PathBuf, ServeError> {
        let files = self.files.clone();
        let executor = &self.files.executor;
        let create =
            move || SnapshotWriter::create(&files.disk, &files.directory, &files.key, &meta);
        let mut writer = executor.heavy(create).await.map_err(ServeError::Store)?;
        let mut received = 0;
        loop {
            match receiver.recv().await? {
                Some(SnapshotMessage::Page(page)) => {
                    received += 1;
                    let write = move || writer.page(&page).map(|()| writer);
                    writer = executor.heavy(write).await.map_err(ServeError::Store)?;
                }
                Some(SnapshotMessage::End { pages }) if pages == received => {
                    let finished = executor.heavy(move || writer.finish()).await;
                    return finished.map_err(ServeError::Store);
                }
                Some(SnapshotMessage::Head { .. } | SnapshotMessage::End { .. }) | None => {
                    return Err(ServeError::SnapshotOrder);
                }
            }
        }
    }
}

fn append_request(
    request: AppendRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, InvalidMembership> {
    let entries: Result<Vec<_>, _> =
        request.entries.into_iter().map(WireEntry::into_entry).collect();
    Ok(AppendEntriesRequest {
        vote: request.vote.into(),
        prev_log_id: wire::log_id_from_wire(request.prev),
        entries: entries?,
        leader_commit: wire::log_id_from_wire(request.committed),
    })
}

fn append_reply(answer: AppendResult<TypeConfig>) -> AppendReply {
    match answer {
        Ok(matching) => AppendReply::Matching(wire::log_id_to_wire(matching.as_ref())),
        Err(AppendError::Conflict { log_id, hint: _ }) => AppendReply::Conflict((&log_id).into()),
        Err(AppendError::HigherVote(vote)) => AppendReply::HigherVote((&vote).into()),
    }
}
