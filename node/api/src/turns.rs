//! Limits the number of concurrent requests from callers other than root.
//!
//! One request may copy every task of the cluster, walk the files of every container, or call every
//! node. A request runs only while it holds a permit, called a turn. A streaming response releases
//! its turn once its headers are ready.

use crate::caller::Caller;
use crate::error::{ApiError, ApiResult};
use crate::pacer::Pacer;
use axum::body::{Body, HttpBody as _};
use axum::response::Response;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::HeaderValue;
use http::header::CONTENT_LENGTH;
use shoal_spawn::AbortOnDropHandle;
use shoal_spawn::semaphores::{Permit, Semaphores};
use shoal_transport::query::CallShares;
use std::sync::Arc;

/// The most concurrent requests of all clients of the read-only socket together.
const READER_TURNS: usize = 8;
/// The most concurrent requests of all viewers and deployers together.
const TEAM_TURNS: usize = 24;
/// The most concurrent requests of one viewer or deployer, so that a request that stalls keeps only
/// its own identity waiting.
const IDENTITY_TURNS: usize = 4;
/// The maximum number of concurrent queries to the leader for one viewer or deployer. This separate
/// limit is needed because a stream holds no turn, and may query many times a second.
const IDENTITY_QUESTIONS: usize = 8;
/// The most watches, logs and build sessions that one viewer or deployer may have open.
const IDENTITY_STREAMS: usize = 128;
/// A response larger than this keeps its identity's turn until it has been sent, and is sent in
/// chunks of this size.
const SHORT_ANSWER_BYTES_MAX: usize = 64 << 10;

/// The request queues of one daemon. Clients of the read-only socket have one queue, and viewers
/// and deployers have another, so neither group can starve the other.
pub(crate) struct Turns {
    readers: Semaphores<()>,
    team: Semaphores<()>,
    identities: Semaphores<Arc<str>>,
    questions: Semaphores<Arc<str>>,
    pacer: Pacer,
    streams: Semaphores<Arc<str>>,
    /// Limits the concurrent builds of each identity, counted from the start of the upload to the
    /// end of the build. The limit leaves builder capacity for other users, however many stacks the
    /// identity has.
    pub(crate) builds: Semaphores<Arc<str>>,
    pub(crate) node_calls: Arc<CallShares>,
}

/// The permits that let one request be worked on. Dropping this releases them.
pub(crate) struct Turn {
    /// The permit from the identity's own limit. `None` for a client of the read-only socket.
    own: Option<Permit>,
    _shared: Permit,
}

impl Turns {
    pub(crate) fn new() -> Self {
        Self {
            readers: Semaphores::new(READER_TURNS),
            team: Semaphores::new(TEAM_TURNS),
            identities: Semaphores::new(IDENTITY_TURNS),
            questions: Semaphores::new(IDENTITY_QUESTIONS),
            pacer: Pacer::new(),
            streams: Semaphores::new(IDENTITY_STREAMS),
            builds: Semaphores::new(shoal_build::builds_at_once() * 3 / 4),
            node_calls: Arc::default(),
        }
    }

    /// Waits for the caller's turn. `None` at once if this request needs none. The access port has
    /// its own limit for unauthenticated clients.
    pub(crate) async fn take(&self, caller: &Caller, path: &str) -> Option<Turn> {
        if caller.is_reader() && !is_free_for_readers(path) {
            return Some(Turn { own: None, _shared: self.readers.take(()).await });
        }
        if caller.is_admin() || caller.is_stranger() || is_free_for_team(path) {
            return None;
        }
        let own = Some(self.identities.take(Arc::clone(&caller.name)).await);
        Some(Turn { own, _shared: self.team.take(()).await })
    }

    /// Awaits `asking` once the caller is below its limit of concurrent queries to the leader. The
    /// query runs in a spawned task, because a stream whose client has paused is not polled, and
    /// would otherwise keep its permit.
    pub(crate) async fn question<T: Send + 'static>(
        self: &Arc<Self>,
        caller: &Caller,
        asking: BoxFuture<'static, ApiResult<T>>,
    ) -> ApiResult<T> {
        if caller.is_admin() {
            return asking.await;
        }
        let (turns, name) = (Arc::clone(self), Arc::clone(&caller.name));
        let task = AbortOnDropHandle::new(shoal_spawn::spawn(async move {
            let _turn = turns.questions.take(name).await;
            asking.await
        }));
        task.await.map_err(|_| ApiError::unavailable("the daemon is stopping"))?
    }

    /// Counts one more open stream for the caller, until the permit is dropped. Streams are limited
    /// because each holds a chunk of its response in memory.
    pub(crate) fn open_stream(&self, caller: &Caller) -> ApiResult<Option<Permit>> {
        if caller.is_admin() {
            return Ok(None);
        }
        self.streams.try_take(Arc::clone(&caller.name)).map(Some).ok_or_else(|| {
            ApiError::unavailable(format!(
                "`{}` has {IDENTITY_STREAMS} streams open on this manager: close some of its \
                 tabs, watches and followed logs",
                caller.name
            ))
        })
    }

    /// Keeps a stream within the caller's quota of streams and CPU time.
    pub(crate) fn paced(
        &self,
        caller: &Caller,
        body: BoxStream<'static, Bytes>,
    ) -> ApiResult<BoxStream<'static, Bytes>> {
        let Some(permit) = self.open_stream(caller)? else { return Ok(body) };
        let hold = move |piece: Bytes| {
            let _held = &permit;
            piece
        };
        Ok(self.pacer.pace(Arc::clone(&caller.name), body).map(hold).boxed())
    }
}

impl Turn {
    /// Releases the turn, unless the response is large, in which case the response keeps the turn
    /// until it is sent. Otherwise a client that reads none of its responses could fill the memory
    /// with them.
    pub(crate) fn end_with(self, mut response: Response, path: &str) -> Response {
        let length = response.body().size_hint().exact();
        // The list of tasks has no known length, because it is encoded while it is sent. It is held
        // in memory all the same, so it counts as long.
        let is_long = length.map_or(path == "/tasks", |it| it > SHORT_ANSWER_BYTES_MAX as u64);
        let Some(permit) = self.own.filter(|_| is_long) else { return response };
        if let Some(length) = length {
            response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(length));
        }
        // Split the body into chunks. The server would consume a single large chunk at once, and
        // drop the body and its permit before the data is sent.
        let pieces = move |mut rest: Bytes| {
            let _held = &permit;
            stream::iter(std::iter::from_fn(move || {
                let piece = rest.split_to(rest.len().min(SHORT_ANSWER_BYTES_MAX));
                (!piece.is_empty()).then(|| Ok::<_, axum::Error>(Bytes::copy_from_slice(&piece)))
            }))
        };
        response.map(|body| Body::from_stream(body.into_data_stream().map_ok(pieces).try_flatten()))
    }
}

/// Whether a read-only caller's request is exempt from the concurrency limit. A ping costs nothing.
/// A statistics request mostly waits for its second sample, and monitoring tools request the
/// statistics of all containers at once.
fn is_free_for_readers(path: &str) -> bool {
    path == "/_ping" || (path.starts_with("/containers/") && path.ends_with("/stats"))
}

/// Whether a viewer's or deployer's request is exempt from the concurrency limit. The requests of
/// one build wait for each other, so they could deadlock in a queue. Builds have a separate limit.
fn is_free_for_team(path: &str) -> bool {
    matches!(path, "/_ping" | "/build" | "/build/cancel" | "/session" | "/grpc")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::caller::Permission;
    use futures_util::FutureExt as _;
    use shoal_model::CredentialId;
    use shoal_model::access::{Access, Grant, Role};

    fn viewer(name: &str) -> Caller {
        let access = Arc::new(Access::new(name, [Grant::new(Role::Viewer, Vec::new())]));
        let credential = Some(CredentialId::from_bits(1));
        Caller { access, credential, ..Caller::new(name, Permission::Write) }
    }

    #[test]
    fn only_pings_and_statistics_skip_the_queue_of_readers() {
        assert!(is_free_for_readers("/_ping") && is_free_for_readers("/containers/web/stats"));
        assert!(
            !["/tasks", "/tasks/stats", "/containers/json"].into_iter().any(is_free_for_readers)
        );
    }

    #[test]
    fn a_long_answer_keeps_its_turn_until_it_is_read() {
        let (turns, ann) = (Turns::new(), viewer("ann"));
        let answer = |bytes: usize| {
            let turn = turns.take(&ann, "/services").now_or_never()??;
            Some(turn.end_with(Response::new(Body::from(vec![0_u8; bytes])), "/services"))
        };
        let short: Vec<_> = (0..9).filter_map(|_| answer(100)).collect();
        let mut long: Vec<_> = (0..9).filter_map(|_| answer(100_000)).collect();
        assert_eq!([short.len(), long.len()], [9, IDENTITY_TURNS]);
        let read = axum::body::to_bytes(long.pop().unwrap().into_body(), usize::MAX);
        assert_eq!(read.now_or_never().unwrap().unwrap().len(), 100_000);
        assert!(answer(100).is_some());
    }

    #[tokio::test]
    async fn the_questions_of_a_paused_stream_give_their_turns_back() {
        let (turns, ann) = (Arc::new(Turns::new()), viewer("ann"));
        let ask = || turns.question(&ann, tokio::task::yield_now().map(Ok).boxed()).boxed();
        let mut paused: Vec<_> = (0..IDENTITY_QUESTIONS).map(|_| ask()).collect();
        assert!(paused.iter_mut().all(|question| question.now_or_never().is_none()));
        assert!(ask().await.is_ok());
    }

    #[test]
    fn an_identity_has_only_so_many_streams() {
        let turns = Turns::new();
        let open = |name: &str| turns.paced(&viewer(name), stream::pending().boxed()).ok();
        let mut held: Vec<_> = (0..400).filter_map(|_| open("ann")).collect();
        assert_eq!(held.len(), IDENTITY_STREAMS);
        assert!(open("bob").is_some());
        held.truncate(IDENTITY_STREAMS - 1);
        assert!(open("ann").is_some());
    }

    #[test]
    fn an_identity_that_holds_all_its_turns_keeps_nobody_else_waiting() {
        let turns = Turns::new();
        let take = |caller: &Caller| turns.take(caller, "/tasks").now_or_never();
        let mut held: Vec<_> = (0..IDENTITY_TURNS).map(|_| take(&viewer("ann"))).collect();
        assert!(held.iter().all(|turn| matches!(turn, Some(Some(_)))));
        assert!(take(&viewer("ann")).is_none());
        assert!(turns.take(&viewer("ann"), "/shoal/v1/build/contexts/a").now_or_never().is_none());
        assert!(matches!(take(&viewer("bob")), Some(Some(_))));
        assert!(matches!(take(&Caller::new("proxy", Permission::Read)), Some(Some(_))));
        assert!(matches!(take(&Caller::new("root", Permission::Write)), Some(None)));
        held.pop();
        assert!(take(&viewer("ann")).is_some());
    }
}
