//! The client and server sides of [`ReadEvents`].

use crate::json;
use crate::questions::ReadEvents;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use futures_util::{TryFutureExt as _, future};
use shoal_history::events::{Frames, Journal, Query};
use shoal_model::NodeId;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_transport::query::Nodes;
use shoal_transport::{RpcStream, StreamError};

/// Streams the events of `node`, or of this node for `None`. If the node can't be reached, the
/// error is the stream's only item.
pub fn events(nodes: Nodes, node: Option<NodeId>, query: Query) -> Frames {
    let opening = async move {
        let (first, call) = nodes.open_confirmed(node, ReadEvents(query)).await?;
        Ok(stream::iter([Ok(first)]).chain(call.into_stream()))
    };
    opening.try_flatten_stream().try_filter_map(future::ok).boxed()
}

/// Serves one call of `Method::Events`.
pub(crate) async fn serve(journal: &Journal, mut stream: RpcStream) -> Result<(), StreamError> {
    let Some(text) = stream.recv::<String>().await? else { return Ok(()) };
    let frames = match serde_json::from_str(&text) {
        Ok(query) => journal.read(query).await,
        Err(err) => Err(RpcError::new(ErrorCode::InvalidArgument, format!("invalid query: {err}"))),
    };
    let mut texts = match frames {
        Ok(frames) => frames.map_ok(|frame| json::write(&frame)),
        Err(error) => return stream.reply::<String>(&Err(error)).await,
    };
    let (mut sender, mut receiver) = stream.split();
    loop {
        tokio::select! {
            text = texts.next() => match text {
                Some(text) => sender.send(&text).await?,
                None => return sender.finish().await,
            },
            // The caller has disconnected. A node without new events sends nothing, and so would
            // not notice that otherwise.
            _ = receiver.recv::<()>() => return Ok(()),
        }
    }
}
