//! Copies the output of containers to our own standard output and standard error.

use crate::args::container::{LogFlags, LogsArgs};
use crate::args::stack::HERE;
use crate::client::{Chunks, Client, protocol};
use crate::commands::container::details;
use crate::error::{CliError, Result};
use crate::spec::parse;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use hyper::body::Bytes;
use shoal_wire::docker::service::Service;
use std::io::Write;

/// The query of a request for logs, with times to the nanosecond.
fn log_query(flags: &LogFlags, details: bool) -> Result<Vec<(&'static str, String)>> {
    let switches = [
        ("stdout", true),
        ("stderr", true),
        ("follow", flags.follow),
        ("timestamps", flags.timestamps),
        ("details", details),
    ];
    let mut query = Vec::from(switches.map(|(name, on)| (name, on.to_string())));
    query.push(("tail", flags.tail.clone()));
    for (name, text) in [("since", flags.since.as_deref()), ("until", flags.until.as_deref())] {
        query.extend(parse::time(&format!("--{name}"), text)?.map(|at| (name, at)));
    }
    Ok(query)
}

pub(crate) async fn logs(client: &Client, args: LogsArgs) -> Result<()> {
    if args.container == HERE {
        return Err(CliError::refused("name the container whose logs you want"));
    }
    let query = log_query(&args.logs, args.details)?;
    let tty = match details(client, &args.container).await {
        Err(error) if error.is_not_found() && is_service(client, &args.container).await => {
            let name = &args.container;
            return Err(CliError::Refused(format!(
                "`{name}` is a service, and not a container: use `shoal svc logs {name}`"
            )));
        }
        found => found?.config.tty,
    };
    let chunks =
        client.get(&["containers", &args.container, "logs"]).query(&query).chunks().await?;
    print_all(chunks, tty).await
}

async fn is_service(client: &Client, name: &str) -> bool {
    let found = client.get(&["services", name]).json::<Service>().await;
    found.is_ok_and(|service| service.spec.name == name)
}

/// The size limit of a log frame. A real frame holds one read or one line, but a task's node could
/// announce 4 GiB.
const FRAME_BYTES_MAX: usize = 64 << 20;

/// A piece of a container's output.
pub(crate) struct Output {
    pub(super) bytes: Bytes,
    stderr: bool,
}

/// Splits a container's output into frames. The output of a TTY is not framed.
pub(super) fn pieces(chunks: Chunks, tty: bool) -> BoxStream<'static, Result<Output>> {
    if tty {
        chunks.map(|chunk| Ok(Output { bytes: chunk.map_err(protocol)?, stderr: false })).boxed()
    } else {
        demultiplexed(chunks)
    }
}

/// Copies a container's output to our own streams.
pub(crate) async fn print_all(chunks: Chunks, tty: bool) -> Result<()> {
    let mut pieces = pieces(chunks, tty);
    while let Some(piece) = pieces.next().await.transpose()? {
        write_out(&piece.bytes, piece.stderr)?;
    }
    Ok(())
}

pub(super) fn write_out(bytes: &[u8], stderr: bool) -> Result<()> {
    let written = if stderr {
        let mut err = std::io::stderr().lock();
        err.write_all(bytes).and_then(|()| err.flush())
    } else {
        let mut out = std::io::stdout().lock();
        out.write_all(bytes).and_then(|()| out.flush())
    };
    match written {
        Err(err) if err.kind() == std::io::ErrorKind::BrokenPipe => Err(CliError::Exit(0)),
        other => other.map_err(CliError::io("write the output")),
    }
}

/// Log frames as docker multiplexes them: stream number, three zeros, length, payload.
fn demultiplexed(chunks: Chunks) -> BoxStream<'static, Result<Output>> {
    let frames =
        futures_util::stream::unfold((chunks, Vec::new()), |(mut chunks, mut buffer)| async {
            loop {
                if let Some(frame) = take_frame(&mut buffer) {
                    return Some((Ok(frame), (chunks, buffer)));
                }
                if buffer.len() > FRAME_BYTES_MAX {
                    let error = CliError::Protocol("a frame of output is too long".to_owned());
                    return Some((Err(error), (chunks, buffer)));
                }
                match chunks.next().await? {
                    Ok(chunk) => buffer.extend_from_slice(&chunk),
                    Err(error) => return Some((Err(protocol(error)), (chunks, buffer))),
                }
            }
        });
    frames.boxed()
}

fn take_frame(buffer: &mut Vec<u8>) -> Option<Output> {
    const HEADER_BYTES: usize = 8;
    let header: [u8; HEADER_BYTES] = buffer.get(..HEADER_BYTES)?.try_into().ok()?;
    let length = u32::from_be_bytes([header[4], header[5], header[6], header[7]]) as usize;
    let bytes = buffer.get(HEADER_BYTES..HEADER_BYTES + length)?.to_vec().into();
    buffer.drain(..HEADER_BYTES + length);
    Some(Output { bytes, stderr: header[0] == 2 })
}
