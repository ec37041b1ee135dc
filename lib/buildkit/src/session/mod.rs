//! The client's side of a BuildKit session, for `shoal build`. It serves only the resources that
//! the user has specified.

mod layout;

pub use layout::top_of;

use crate::grpc::{self, Call, Result, Status, bridge, code, header};
use crate::names::{
    AGENT_HEADER, CHECK_AGENT, EXPORTER_HEADER, FORWARD_AGENT, LAYOUT_HEADER, PULL_UPLOAD,
    READ_BLOB, SEND_FILES, WRITE_BLOB,
};
use crate::proto::control::BytesMessage;
use crate::proto::ssh::{CheckAgentRequest, CheckAgentResponse};
use bytes::Bytes;
use futures_util::stream::{BoxStream, TryStreamExt as _};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

type Chunks = BoxStream<'static, io::Result<Bytes>>;

/// The resources that a client offers to one build.
#[derive(Default)]
pub struct SessionOffer {
    /// The sockets of ssh agents, by id.
    pub agents: BTreeMap<String, PathBuf>,
    /// The archives, keyed by the part of their URL after `UPLOAD_URL`. Each can be fetched once.
    pub uploads: BTreeMap<String, Chunks>,
    /// The channels that receive the output files, keyed by output number.
    pub outputs: BTreeMap<String, mpsc::Sender<io::Result<Bytes>>>,
    /// OCI layouts that the build may read, by id.
    pub readable: BTreeMap<String, PathBuf>,
    /// OCI layouts that the build may write a cache into.
    pub writable: BTreeMap<String, PathBuf>,
}

impl SessionOffer {
    /// Serves on the upgraded connection of `POST /session` until it ends.
    pub async fn serve(self, connection: Box<dyn grpc::Connection>) {
        let offer = Arc::new(Mutex::new(self));
        let handler: grpc::Handler =
            Arc::new(move |call| Box::pin(answer(Arc::clone(&offer), call)));
        grpc::serve(connection, handler, CancellationToken::new()).await;
    }
}

async fn answer(offer: Arc<Mutex<SessionOffer>>, mut call: Call) -> Result<()> {
    let offer = || offer.lock();
    let missing =
        || Status::new(code::NOT_FOUND, "the client does not provide the requested resource");
    let agent = |id: &str| offer().agents.get(id).cloned().ok_or_else(missing);
    match call.path.as_str() {
        CHECK_AGENT => {
            agent(&call.input.one::<CheckAgentRequest>().await?.id)?;
            call.output.send(CheckAgentResponse {}).await
        }
        FORWARD_AGENT => {
            let socket = UnixStream::connect(agent(header(&call.headers, AGENT_HEADER))?).await?;
            bridge(Box::new(socket), call.output, call.input).await
        }
        PULL_UPLOAD => {
            let name = header(&call.headers, "urlpath").trim_start_matches('/');
            let mut chunks = offer().uploads.remove(name).ok_or_else(missing)?;
            while let Some(chunk) = chunks.try_next().await? {
                call.output.send(BytesMessage { data: chunk.into() }).await?;
            }
            Ok(())
        }
        SEND_FILES => {
            let number = header(&call.headers, EXPORTER_HEADER);
            let output = offer().outputs.remove(number).ok_or_else(missing)?;
            while let Some(BytesMessage { data }) = call.input.next().await? {
                output.send(Ok(data.into())).await.map_err(|_| Status::cancelled())?;
            }
            Ok(())
        }
        READ_BLOB => {
            let dir = offer().readable.get(header(&call.headers, LAYOUT_HEADER)).cloned();
            layout::serve_read(dir.ok_or_else(missing)?, call).await
        }
        WRITE_BLOB => {
            let dir = offer().writable.get(header(&call.headers, LAYOUT_HEADER)).cloned();
            layout::serve_write(dir.ok_or_else(missing)?, call).await
        }
        other => Err(Status::unsupported(format!("unknown method `{other}`"))),
    }
}
