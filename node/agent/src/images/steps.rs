//! Shares the results of build steps between the nodes that the leader designates as builders.

use super::link::{Link, PIECE_WAIT_MAX, unavailable};
use super::sources::{addresses, answer, open};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use shoal_engine::EngineHandle;
use shoal_image::share::Step;
use shoal_image::{ImageStore, Layer};
use shoal_model::image::digest::Digest;
use shoal_model::messages::images::{BuiltStep, ImagePeer, ImageRequest, PIECE_BYTES, PeerRequest};
use shoal_model::primitives::error::chain;
use shoal_model::rpc::RpcError;
use shoal_transport::{Expect, PeerIdentity, RpcStream, StreamError};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

/// The timeout for the leader, and then for the builders, when looking for a cached step. After
/// that, the step is built locally.
const SEARCH_MAX: Duration = Duration::from_secs(2);

/// Returns the builder nodes. Returns an empty list if no leader responds, because a build must not
/// depend on the cluster.
async fn builders(link: &Link) -> Vec<ImagePeer> {
    let asked = timeout(SEARCH_MAX, link.ask(ImageRequest::Builders)).await;
    asked.ok().and_then(Result::ok).unwrap_or_default()
}

/// Fetches the cached step from the first builder that has it.
pub(super) async fn find(
    engine: &EngineHandle,
    link: &Link,
    key: Digest,
    below: &[Layer],
) -> Result<Option<Step>, RpcError> {
    let request = &PeerRequest::Step(key);
    let mut calls = FuturesUnordered::new();
    for builder in builders(link).await {
        calls.push(timeout(SEARCH_MAX, async move {
            let mut stream = open(link, &mut addresses(engine, &builder), request).await?;
            Some((builder.node_id, answer::<Option<BuiltStep>>(&mut stream).await??, stream))
        }));
    }
    let (node_id, BuiltStep { created, layer }, mut stream) = loop {
        match calls.next().await {
            Some(Ok(Some(found))) => break found,
            Some(_) => {}
            None => return Ok(None),
        }
    };
    drop(calls);
    let Some((diff_id, bytes)) = layer else {
        return Ok(Some(Step { created, layer: None, lease: None }));
    };
    let failed = |why: String| {
        unavailable(format!("failed to get the cached build step from node `{node_id}`: {why}"))
    };
    stream.send(&()).await.map_err(|err| failed(chain(&err)))?;
    let (blob, _write) = stream.into_bytes().await.map_err(|err| failed(chain(&err)))?;
    let step = engine.image_store().take_step(created, below, blob.take(bytes)).await;
    let step = step.map_err(|err| failed(chain(&err)))?;
    match &step.layer {
        Some(layer) if layer.diff_id == diff_id => Ok(Some(step)),
        _ => Err(failed(format!("its layer is not {diff_id}"))),
    }
}

/// Responds with `step`, if `peer` is a builder. `pace` returns the delay before sending each piece
/// of the step's blob.
pub(super) async fn give(
    (store, link): (&ImageStore, &Link),
    peer: &PeerIdentity,
    step: Option<Step>,
    pace: &(dyn Fn() -> Duration + Sync),
    mut stream: RpcStream,
) -> Result<(), StreamError> {
    let is_peer = |builder: &ImagePeer| Expect::Node(builder.node_id, builder.key).admits(peer);
    let may = step.is_some() && builders(link).await.iter().any(is_peer);
    let Some(step) = step.filter(|_| may) else {
        return stream.reply(&Ok(None::<BuiltStep>)).await;
    };
    let layer = step.layer.as_ref().map(|layer| (layer.diff_id.clone(), layer.blob_bytes));
    stream.send(&Ok::<_, RpcError>(Some(BuiltStep { created: step.created, layer }))).await?;
    let wanted = timeout(PIECE_WAIT_MAX, stream.recv::<()>()).await.unwrap_or(Ok(None))?;
    let Some(layer) = wanted.and(step.layer.as_ref()) else { return Ok(()) };
    let (_read, mut write) = stream.into_bytes().await?;
    let send = async {
        let mut file =
            tokio::fs::File::from_std(store.open_blob(&layer.blob).map_err(io::Error::other)?);
        let mut piece = vec![0; PIECE_BYTES as usize];
        while let count @ 1.. = file.read(&mut piece).await? {
            if let Some(wait) = Some(pace()).filter(|wait| !wait.is_zero()) {
                sleep(wait).await;
            }
            write.write_all(&piece[..count]).await?;
        }
        write.shutdown().await
    };
    send.await.map_err(StreamError::Lost)
}
