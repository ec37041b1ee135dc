//! The client's end of a tunnel to a task's node, as a plain connection.

use super::stream::Stream;
use futures_util::{StreamExt as _, stream};
use std::io;
use tokio::sync::oneshot;
use tokio_util::io::{ReaderStream, StreamReader};

const BUFFER_BYTES: usize = 64 << 10;

/// Wraps the tunnel `carrier` as a plain connection. If the tunnel breaks, reads fail with an
/// error, so that the break can't be mistaken for the end of a program's output.
pub(crate) fn through(carrier: Box<dyn Stream>) -> Box<dyn Stream> {
    let (ours, mut theirs) = tokio::io::duplex(BUFFER_BYTES);
    let (failure, mut failed) = oneshot::channel();
    shoal_spawn::spawn(async move {
        let relayed = shoal_transport::tunnel::relay(&mut theirs, Box::new(carrier)).await;
        // A program may exit without reading all of its input. Its output is still complete in that
        // case.
        if relayed.is_err_and(|err| err.kind() != io::ErrorKind::BrokenPipe) {
            // Send the error before `theirs` is dropped, because the reader sees EOF at that point.
            // The send fails harmlessly if the receiver is gone.
            drop(failure.send(io::Error::other("the connection to the task was lost")));
        }
    });
    let (read, write) = tokio::io::split(ours);
    let end = stream::poll_fn(move |_| failed.try_recv().ok().map(Err).into());
    let read = StreamReader::new(ReaderStream::with_capacity(read, BUFFER_BYTES).chain(end));
    Box::new(tokio::io::join(read, write))
}
