//! Responses: a single frame, or a list. A list from another manager arrives in pages.

use shoal_model::control::ControlResponse;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_transport::{RpcStream, StreamError};

/// The frames of an answer, in order.
#[derive(Debug)]
pub enum Answer {
    /// Produced locally: the unsent responses.
    Local(std::vec::IntoIter<ControlResponse>),
    /// Forwarded from the leader: the frame that has already arrived, then the rest.
    Remote {
        /// The frame that is sent next.
        next: Option<ControlResponse>,
        /// The source of the remaining responses.
        stream: Box<RpcStream>,
    },
}

impl Answer {
    /// The next frame; `None` at the end.
    ///
    /// # Errors
    /// The connection to the leader was lost in the middle of a list.
    pub async fn next(&mut self) -> Option<Result<ControlResponse, RpcError>> {
        match self {
            Self::Local(frames) => frames.next().map(Ok),
            Self::Remote { next, stream } => {
                if let Some(frame) = next.take() {
                    return Some(Ok(frame));
                }
                let received: Result<Option<Result<_, RpcError>>, StreamError> =
                    stream.recv().await;
                match received {
                    Ok(frame) => frame,
                    Err(err) => Some(Err(shoal_rules::rpc_error(ErrorCode::Unavailable, &err))),
                }
            }
        }
    }

    /// All frames at once.
    ///
    /// # Errors
    /// As [`Self::next`].
    pub async fn collect(mut self) -> Result<Vec<ControlResponse>, RpcError> {
        let mut frames = Vec::new();
        while let Some(frame) = self.next().await {
            frames.push(frame?);
        }
        Ok(frames)
    }
}
