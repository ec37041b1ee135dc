//! gRPC's framing and protobuf. An input is the body of a call, and its parts travel in separate
//! HTTP/2 frames.

use super::target::{Target, joined, parts};
use shoal_buildkit::grpc::{self, Call, Channel, Handler, Status, code};
use shoal_buildkit::proto::{control, files, gateway, pb, rpc};
use shoal_buildkit::{Message, decode};
use std::sync::Arc;
use tokio::io::DuplexStream;
use tokio_util::sync::CancellationToken;

pub(super) const TARGET: Target =
    Target { name: "grpc", run, seeds, words: "\n~~~\n \0\0\0\0\0 \0\0\0\0\x02 % + & =" };

fn run(input: &[u8]) {
    let pieces = parts(input);
    let body = pieces.concat();
    let (messages, is_whole) = unframed(&body);
    for message in &messages {
        compare::<control::SolveRequest>(message);
        compare::<gateway::ReturnRequest>(message);
        compare::<files::Stat>(message);
        compare::<pb::Op>(message);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    runtime.expect("a runtime").block_on(async {
        let (count, status) = send(&pieces).await.expect("the server answers");
        assert_eq!((count, status == "0"), (messages.len(), is_whole));
        if let [only] = &messages[..] {
            error_text_arrives(&rpc::Status::decode(*only).unwrap_or_default().message).await;
        }
    });
}

/// Returns the messages that a server must find in a body, and whether the body contains nothing
/// else.
fn unframed(mut body: &[u8]) -> (Vec<&[u8]>, bool) {
    let mut messages = Vec::new();
    while let Some(([0, length @ ..], rest)) = body.split_first_chunk::<5>()
        && let Some((message, rest)) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)
        && decode::<()>(message.to_vec().into()).is_ok()
    {
        messages.push(message);
        body = rest;
    }
    (messages, body.is_empty())
}

/// Checks that our `decode`, which bounds the number of fields, agrees with plain protobuf
/// decoding. An input is too small to reach that bound.
fn compare<M: Message + Default + PartialEq>(bytes: &[u8]) {
    assert!(decode::<M>(bytes.to_vec().into()).ok() == M::decode(bytes).ok());
}

/// Starts a server, and returns the client's end of a connection to it.
fn serve(handler: Handler) -> DuplexStream {
    let (near, far) = tokio::io::duplex(grpc::CHUNK_BYTES);
    shoal_spawn::spawn(grpc::serve(Box::new(far), handler, CancellationToken::new()));
    near
}

/// Sends a call. Returns how many messages the server found, and the call's status.
async fn send(pieces: &[&[u8]]) -> Result<(usize, String), h2::Error> {
    async fn acknowledge_each(mut call: Call) -> grpc::Result<()> {
        while call.input.next::<()>().await?.is_some() {
            call.output.send(()).await?;
        }
        Ok(())
    }
    let connection = serve(Arc::new(|call| Box::pin(acknowledge_each(call))));
    let (calls, carrying) = h2::client::handshake(connection).await?;
    shoal_spawn::spawn(carrying);
    let request = http::Request::post("http://localhost/call").body(()).expect("a request");
    let (response, mut stream) = calls.ready().await?.send_request(request, false)?;
    for piece in pieces.iter().filter(|piece| !piece.is_empty()) {
        stream.send_data(piece.to_vec().into(), false)?;
    }
    stream.send_data(Vec::new().into(), true)?;
    let mut body = response.await?.into_body();
    let mut bytes = 0;
    while let Some(chunk) = body.data().await.transpose()? {
        bytes += chunk.len();
        body.flow_control().release_capacity(chunk.len())?;
    }
    let trailers = body.trailers().await?.unwrap_or_default();
    Ok((bytes / 5, grpc::header(&trailers, "grpc-status").to_owned()))
}

async fn error_text_arrives(text: &str) {
    async fn fail(mut call: Call) -> grpc::Result<()> {
        Err(Status::new(code::NOT_FOUND, call.input.one::<String>().await?))
    }
    let connection = serve(Arc::new(|call| Box::pin(fail(call))));
    let (channel, carrying) = Channel::open(Box::new(connection)).await.expect("a connection");
    shoal_spawn::spawn(carrying);
    let status = channel.ask::<()>("/fail", text.to_owned()).await.expect_err("a failure");
    assert!(status.code == code::NOT_FOUND && (text.is_empty() || status.message == text));
}

fn seeds() -> Vec<Vec<u8>> {
    let framed = |body: &[u8]| [&[0], &(body.len() as u32).to_be_bytes()[..], body].concat();
    let status = framed(&rpc::Status::from(Status::invalid("a+b=c & 100% é\n")).encode_to_vec());
    let nested = control::SolveRequest {
        frontend_attrs: [("key".to_owned(), "value".to_owned())].into(),
        exporters: vec![control::Exporter::default()],
        internal: true,
        ..control::SolveRequest::default()
    };
    let nested = framed(&nested.encode_to_vec());
    vec![joined(&[&status[..3], &status[3..], &nested]), status, nested]
}
