//! Serves the control API on streams.

use super::answer::Answer;
use super::forward::{ControlApi, is_of_any_node};
use crate::store::{Change, Entity, WatchItem};
use futures_util::future::BoxFuture;
use shoal_model::control::{
    ControlRequest, ControlResponse, ForwardedRequest, WatchEvent, WatchRequest,
};
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::{NodeId, ServiceId, Version};
use shoal_transport::{RpcStream, StreamError};
use std::time::Duration;

/// A watch says "read again" at least this often.
const WATCH_REFRESH: Duration = Duration::from_secs(30);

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
        let message = "a node may only attach and detach its own containers with this call";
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

    /// Serves one watch: an event at once, then one for every change, until the caller or the manager is gone.
    ///
    /// # Errors
    /// The stream broke.
    pub fn serve_watch(&self, mut stream: RpcStream) -> BoxFuture<'_, Result<(), StreamError>> {
        Box::pin(async move {
            let Some(request) = stream.recv::<WatchRequest>().await? else {
                return Ok(());
            };
            let mut watcher = self.context.store.watch();
            let version = self.context.store.view().version();
            let (mut sender, mut receiver) = stream.split();
            sender.send(&changed(version)).await?;
            let mut caller_sends = true;
            loop {
                let item = tokio::select! {
                    item = watcher.next() => item,
                    // A watch that outlived its manager would keep the control port bound.
                    () = self.context.cancel.cancelled() => None,
                    // Finds out, at the latest, that a caller who has ended its own side is gone.
                    () = tokio::time::sleep(WATCH_REFRESH) => Some(WatchItem::Resync),
                    end = receiver.recv::<WatchRequest>(), if caller_sends => {
                        end?;
                        caller_sends = false;
                        continue;
                    }
                };
                let Some(item) = item else {
                    let gone = RpcError::new(ErrorCode::Unavailable, "the manager is stopping");
                    let last: Result<WatchEvent, RpcError> = Err(gone);
                    sender.send(&last).await?;
                    return sender.finish().await;
                };
                let mut concerned = concerns(&request, &item);
                while let Some(further) = watcher.try_next() {
                    concerned |= concerns(&request, &further);
                }
                if concerned {
                    let version = self.context.store.view().version();
                    sender.send(&changed(version)).await?;
                }
            }
        })
    }
}

async fn reply(answer: Result<Answer, RpcError>, mut stream: RpcStream) -> Result<(), StreamError> {
    match answer {
        Ok(mut answer) => {
            while let Some(frame) = answer.next().await {
                stream.send(&frame).await?;
            }
            stream.finish().await
        }
        Err(error) => stream.reply::<ControlResponse>(&Err(error)).await,
    }
}

fn changed(version: Version) -> Result<WatchEvent, RpcError> {
    Ok(WatchEvent::Changed { version })
}

fn concerns(request: &WatchRequest, item: &WatchItem) -> bool {
    match (request.service_id, item) {
        (None, _) | (_, WatchItem::Resync) => true,
        (Some(service), WatchItem::Changes(batch)) => {
            batch.changes.iter().any(|change| touches(change, service))
        }
    }
}

fn touches(change: &Change, id: ServiceId) -> bool {
    match change.newest() {
        Some(Entity::Service(service)) => service.id == id,
        Some(Entity::Task(task)) => task.service_id == id,
        _ => false,
    }
}
