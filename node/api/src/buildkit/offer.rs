//! The client's end of a session, for `shoal build`. It serves only what its user has named.

use super::grpc::{self, Call, Result, Status, bridge, code, header};
use super::layout::{self, LAYOUT_HEADER, READ_BLOB, WRITE_BLOB};
use super::proto::message;
use super::session::{
    AGENT_HEADER, CHECK_AGENT, EXPORTER_HEADER, FORWARD_AGENT, PULL_UPLOAD, SEND_FILES,
};
use super::table::random_id;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, TryStreamExt as _};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

type Chunks = BoxStream<'static, io::Result<Bytes>>;

/// The resources that a client offers to one build.
#[derive(Default)]
pub struct SessionOffer {
    /// The sockets of ssh agents, by id.
    pub agents: BTreeMap<String, PathBuf>,
    /// Archives by what follows [`UPLOAD_URL`](crate::UPLOAD_URL) in their URLs. Each can be fetched once.
    pub uploads: BTreeMap<String, Chunks>,
    /// Each takes the file of the output with that number.
    pub outputs: BTreeMap<String, mpsc::Sender<io::Result<Bytes>>>,
    /// OCI layouts that the build may read, by id.
    pub readable: BTreeMap<String, PathBuf>,
    /// OCI layouts that it may write a cache into.
    pub writable: BTreeMap<String, PathBuf>,
}

impl SessionOffer {
    /// An id for a session that nobody can guess.
    pub fn new_id() -> String {
        random_id()
    }

    /// Serves on the upgraded connection of `POST /session` until it ends.
    pub fn serve(
        self,
        connection: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> BoxFuture<'static, ()> {
        self.serve_boxed(Box::new(connection))
    }

    fn serve_boxed(self, connection: Box<dyn grpc::Connection>) -> BoxFuture<'static, ()> {
        let offer = Arc::new(Mutex::new(self));
        let handler: grpc::Handler =
            Arc::new(move |call| Box::pin(answer(Arc::clone(&offer), call)));
        Box::pin(grpc::serve(connection, handler, CancellationToken::new()))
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
