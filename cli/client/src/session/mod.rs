//! The client's end of a session, for `shoal build`. It serves only what its user has named.

mod layout;

use futures_util::stream::{BoxStream, TryStreamExt as _};
use hyper::body::Bytes;
use shoal_transport::buildkit::{
    AGENT_HEADER, CHECK_AGENT, EXPORTER_HEADER, FORWARD_AGENT, LAYOUT_HEADER, PULL_UPLOAD,
    READ_BLOB, SEND_FILES, WRITE_BLOB,
};
use shoal_transport::grpc::{self, Call, Result, Status, bridge, code, header};
use shoal_transport::protobuf::message;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

type Chunks = BoxStream<'static, io::Result<Bytes>>;

/// The resources that a client offers to one build.
#[derive(Default)]
pub(crate) struct SessionOffer {
    /// The sockets of ssh agents, by id.
    pub(crate) agents: BTreeMap<String, PathBuf>,
    /// Archives by what follows `UPLOAD_URL` in their URLs. Each can be fetched once.
    pub(crate) uploads: BTreeMap<String, Chunks>,
    /// Each takes the file of the output with that number.
    pub(crate) outputs: BTreeMap<String, mpsc::Sender<io::Result<Bytes>>>,
    /// OCI layouts that the build may read, by id.
    pub(crate) readable: BTreeMap<String, PathBuf>,
    /// OCI layouts that it may write a cache into.
    pub(crate) writable: BTreeMap<String, PathBuf>,
}

impl SessionOffer {
    /// Serves on the upgraded connection of `POST /session` until it ends.
    pub(crate) async fn serve(self, connection: Box<dyn grpc::Connection>) {
        let offer = Arc::new(Mutex::new(self));
        let handler: grpc::Handler =
            Arc::new(move |call| Box::pin(answer(Arc::clone(&offer), call)));
        grpc::serve(connection, handler, CancellationToken::new()).await;
    }
}

async fn answer(offer: Arc<Mutex<SessionOffer>>, mut call: Call) -> Result<()> {
    let offer = || offer.lock().unwrap_or_else(PoisonError::into_inner);
    let missing = || Status::new(code::NOT_FOUND, "the client does not offer that");
    let agent = |id: &str| offer().agents.get(id).cloned().ok_or_else(missing);
    match call.path.as_str() {
        CHECK_AGENT => {
            agent(&call.input.one().await?.text(1))?;
            call.output.send(message()).await
        }
        FORWARD_AGENT => {
            let socket = UnixStream::connect(agent(header(&call.headers, AGENT_HEADER))?).await?;
            bridge(Box::new(socket), call.output, call.input).await
        }
        PULL_UPLOAD => {
            let name = header(&call.headers, "urlpath").trim_start_matches('/');
            let mut chunks = offer().uploads.remove(name).ok_or_else(missing)?;
            while let Some(chunk) = chunks.try_next().await? {
                call.output.send(message().put(1, chunk)).await?;
            }
            Ok(())
        }
        SEND_FILES => {
            let number = header(&call.headers, EXPORTER_HEADER);
            let output = offer().outputs.remove(number).ok_or_else(missing)?;
            while let Some(chunk) = call.input.next().await? {
                output.send(Ok(chunk.bytes(1))).await.map_err(|_| Status::cancelled())?;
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
