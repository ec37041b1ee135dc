//! The frames of one query, at both ends.

use crate::pool::InUse;
use crate::stream::{ReadHalf, Refused, RpcSender, RpcStream, StreamError, WriteHalf};
use futures_util::stream::{self, BoxStream, StreamExt as _};
use shoal_model::primitives::error::{chain, printable};
use shoal_model::rpc::query::NodeQuery;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_spawn::semaphores::Permit;

/// How much of a node's error message is kept.
const ERROR_LENGTH_MAX: usize = 1_024;

/// The checked frames of a stream. An error is the last item.
type Answers<T> = BoxStream<'static, Result<T, RpcError>>;

/// A query that was sent, and whose response has many frames. Dropping it cancels the node's work.
pub struct Call<Q> {
    pub(super) query: Q,
    pub(super) stream: RpcStream,
    /// The permits that count this call against its user's quota.
    pub(super) permits: Option<[Permit; 2]>,
}

impl<Q: NodeQuery> Call<Q> {
    /// Waits for the next frame, without a deadline. `None` is the end of the answer.
    ///
    /// # Errors
    /// The node has sent an error or a bad frame, or the call broke.
    pub async fn receive(&mut self) -> Result<Option<Q::Answer>, RpcError> {
        let frame = self.stream.recv().await.map_err(|err| broken(&err))?;
        frame.map(|frame| checked(&self.query, frame)).transpose()
    }

    /// The remaining frames. An error is the last item.
    pub fn into_stream(self) -> Answers<Q::Answer> {
        let next =
            |mut call: Self| async move { Ok(call.receive().await?.map(|answer| (answer, call))) };
        stream::try_unfold(self, next).boxed()
    }

    /// Like [`Self::into_stream`], for a caller that has more to send. The node may stop once the
    /// sender is dropped.
    pub fn split(self) -> (RpcSender, Answers<Q::Answer>) {
        let (sender, receiver) = self.stream.split();
        let answers = stream::try_unfold(
            (self.query, receiver, self.permits),
            |(query, mut receiver, permits)| async move {
                let frame = receiver.recv().await.map_err(|err| broken(&err))?;
                let answer = frame.map(|frame| checked(&query, frame)).transpose()?;
                Ok(answer.map(|answer| (answer, (query, receiver, permits))))
            },
        );
        (sender, answers.boxed())
    }

    /// Returns the underlying byte streams, for a call that continues as a tunnel.
    ///
    /// # Errors
    /// The call broke.
    pub async fn into_bytes(self) -> Result<(ReadHalf, WriteHalf), RpcError> {
        let (half, write) = self.stream.into_bytes().await.map_err(|err| broken(&err))?;
        let read: ReadHalf = Box::new(InUse { half, _user: self.permits });
        Ok((read, write))
    }
}

/// Serves a query with a single response: reads the request, and replies with the result of `work`.
///
/// # Errors
/// The call broke.
pub async fn answer<Q: NodeQuery>(
    mut stream: RpcStream,
    work: impl AsyncFnOnce(Q::Request) -> Result<Q::Frame, RpcError>,
) -> Result<(), StreamError> {
    let Some(request) = stream.recv().await? else { return Ok(()) };
    stream.reply(&work(request).await).await
}

/// An error that comes from a node or quotes one, bounded and safe to show.
pub fn checked_error(RpcError { code, message }: RpcError) -> RpcError {
    RpcError::new(code, printable(&message, ERROR_LENGTH_MAX))
}

pub(super) fn checked<Q: NodeQuery>(
    query: &Q,
    frame: Result<Q::Frame, RpcError>,
) -> Result<Q::Answer, RpcError> {
    frame.and_then(|frame| query.check(frame)).map_err(checked_error)
}

pub(super) fn broken(err: &StreamError) -> RpcError {
    match err {
        StreamError::Refused(Refused::UnknownMethod) => {
            unavailable("the node's version of Shoal is too old for this request: upgrade the node")
        }
        StreamError::Refused(Refused::Access) => unavailable(
            "the remote node does not recognize this node as a manager; if either has just \
             restarted, try again in a moment",
        ),
        StreamError::Lost(_) => {
            unavailable("the node's response was cut off: the connection was lost")
        }
        _ => unavailable(format!("the node's response was cut off: {}", chain(err))),
    }
}

/// Makes an `Unavailable` error. Its message is bounded and made safe to show, because it may quote
/// the reason with which the node has closed the connection.
pub(super) fn unavailable(message: impl Into<String>) -> RpcError {
    checked_error(RpcError::new(ErrorCode::Unavailable, message))
}
