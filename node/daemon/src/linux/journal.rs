//! Carries the answers of a node's journal between nodes.

use futures_util::{StreamExt as _, TryStreamExt as _, future};
use shoal_history::events::{Frame, Frames, Journal, Query};
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_transport::{RpcStream, StreamError};

/// Serves one call of `Method::Events`.
pub(super) async fn serve(journal: &Journal, mut stream: RpcStream) -> Result<(), StreamError> {
    let Some(text) = stream.recv::<String>().await? else { return Ok(()) };
    let frames = match serde_json::from_str(&text) {
        Ok(query) => journal.read(query).await,
        Err(err) => Err(RpcError::new(ErrorCode::InvalidArgument, format!("invalid query: {err}"))),
    };
    let mut texts = match frames {
        Ok(frames) => frames.map_ok(|frame| serde_json::to_string(&frame).unwrap_or_default()),
        Err(error) => return stream.reply::<String>(&Err(error)).await,
    };
    let (mut sender, mut receiver) = stream.split();
    loop {
        tokio::select! {
            text = texts.next() => match text {
                Some(text) => sender.send(&text).await?,
                None => return sender.finish().await,
            },
            // The caller is gone. A node on which nothing happens would not find that out by sending.
            _ = receiver.recv::<()>() => return Ok(()),
        }
    }
}

/// Asks another node, and returns once it has begun to answer.
pub(crate) async fn ask(mut stream: RpcStream, query: &Query) -> Result<Frames, RpcError> {
    let broken = |err: StreamError| crate::answers::error(crate::calls::broken(&err));
    stream.send(&serde_json::to_string(query).unwrap_or_default()).await.map_err(broken)?;
    let texts = futures_util::stream::try_unfold(stream, move |mut stream| async move {
        let text = stream.recv::<Result<String, RpcError>>().await.map_err(broken)?;
        let text = text.transpose().map_err(crate::answers::error)?;
        Ok::<_, RpcError>(text.map(|text| (text, stream)))
    });
    let mut frames = texts.try_filter_map(|text| future::ready(Ok(Frame::parse(&text)))).boxed();
    let first = frames.next().await;
    Ok(futures_util::stream::iter(first).chain(frames).boxed())
}
