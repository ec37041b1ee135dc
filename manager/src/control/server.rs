//! Serves the control API on streams.

use super::answer::Answer;
use super::forward::{ControlApi, is_of_any_node};
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use shoal_model::NodeId;
use shoal_model::control::{ControlRequest, ControlResponse, ForwardedRequest, WatchRequest};
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_transport::{RpcStream, StreamError};

impl ControlApi {
    /// Serves one request of the node `caller`.
    ///
    /// # Errors
    /// The stream broke; the caller is gone.
    pub fn serve(
        &self,
        caller: NodeId,
        mut stream: RpcStream,
    ) -> BoxFuture<'_, Result<(), StreamError>> {
        Box::pin(async move {
            let Some(request) = stream.recv::<ControlRequest>().await? else {
                return Ok(());
            };
            reply(self.answer(caller, request).await, stream).await
        })
    }

    /// Serves one request about a container of the node `caller`, which may be a worker.
    ///
    /// # Errors
    /// The stream broke; the caller is gone.
    pub async fn serve_attach(
        &self,
        caller: NodeId,
        mut stream: RpcStream,
    ) -> Result<(), StreamError> {
        let Some(request) = stream.recv::<ControlRequest>().await? else {
            return Ok(());
        };
        if is_of_any_node(&request) {
            return reply(self.answer(caller, request).await, stream).await;
        }
        let message = "a node may only attach and detach its own containers, and announce its shutdown, with this call";
        reply(Err(RpcError::new(ErrorCode::PermissionDenied, message)), stream).await
    }

    /// Serves one request that the manager `forwarder` passes on.
    ///
    /// # Errors
    /// The stream broke; the caller is gone.
    pub async fn serve_forwarded(
        &self,
        forwarder: NodeId,
        mut stream: RpcStream,
    ) -> Result<(), StreamError> {
        let Some(request) = stream.recv::<ForwardedRequest>().await? else {
            return Ok(());
        };
        reply(self.answer_forwarded(forwarder, request).await, stream).await
    }

    /// Serves one watch. It sends at least one event immediately, and more until the caller
    /// disconnects or the manager stops.
    ///
    /// # Errors
    /// The stream broke.
    pub fn serve_watch(&self, mut stream: RpcStream) -> BoxFuture<'_, Result<(), StreamError>> {
        Box::pin(async move {
            let Some(request) = stream.recv::<WatchRequest>().await? else {
                return Ok(());
            };
            let mut events = self.watch(request);
            let (mut sender, mut receiver) = stream.split();
            let mut caller_sends = true;
            loop {
                tokio::select! {
                    event = events.next() => match event {
                        Some(event) => sender.send(&event).await?,
                        None => return sender.finish().await,
                    },
                    end = receiver.recv::<WatchRequest>(), if caller_sends => {
                        end?;
                        caller_sends = false;
                    }
                }
            }
        })
    }
}

async fn reply(answer: Result<Answer, RpcError>, mut stream: RpcStream) -> Result<(), StreamError> {
    match answer {
        Ok(mut answer) => {
            while let Some(frame) = answer.next().await {
                let pages = match frame {
                    Ok(frame) => frame.into_pages().into_iter().map(Ok).collect(),
                    Err(error) => vec![Err(error)],
                };
                for page in pages {
                    stream.send(&page).await?;
                }
            }
            stream.finish().await
        }
        Err(error) => stream.reply::<ControlResponse>(&Err(error)).await,
    }
}
