//! Carries a connection between a client and a task's node. The manager in between only passes the
//! bytes on.
//!
//! The protocol is symmetric. Each frame begins with a four-byte big-endian number: `END`, `TAKEN`
//! (an acknowledgement), or the length of the data that follows. A direction ends only with `END`,
//! so a broken connection never looks like the end of the data. A sender waits while
//! `WINDOW_FRAMES` frames are unacknowledged, so a slow reader blocks only its own tunnel. `END` is
//! acknowledged too, and only then is a direction known to be completely delivered. This format is
//! frozen, like all others between nodes.

use futures_util::future::BoxFuture;
use std::io;
use std::pin::pin;
use std::time::Duration;
use tokio::io::{
    AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadHalf, WriteHalf,
};
use tokio::sync::{Mutex, Semaphore, mpsc};

const END: u32 = 0;
const TAKEN: u32 = u32::MAX;
const HEAD_BYTES: usize = 4;
const FRAME_BYTES_MAX: usize = 32 << 10;
const WINDOW_FRAMES: usize = 16;
/// How long one end of a finished tunnel waits for the remaining frames.
pub const LINGER_MAX: Duration = Duration::from_secs(10);

/// A connection of any kind.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

type Carrier = Box<dyn Connection>;
type Plain<'a> = &'a mut dyn Connection;

/// Relays data between `plain` and the other end of `carrier`, until both directions are completely
/// delivered.
///
/// # Errors
/// The carrier or `plain` failed. The caller must notify its peer, because the received data may be
/// incomplete. `BrokenPipe` means that not all of the data was accepted.
pub fn relay(plain: Plain<'_>, carrier: Carrier) -> BoxFuture<'_, io::Result<()>> {
    Box::pin(async move {
        let (source, sink) = tokio::io::split(plain);
        let (from_peer, to_peer) = tokio::io::split(carrier);
        let to_peer = Mutex::new(to_peer);
        let window = Semaphore::new(WINDOW_FRAMES);
        // Reserve one more slot than the window, for the frame that ends the stream, so that a full
        // window can't block the close.
        let (queue, queued) = mpsc::channel(WINDOW_FRAMES + 1);
        let mut receiving = pin!(receive(from_peer, queue, &window));
        let mut delivering = pin!(deliver(queued, sink, &to_peer));
        let mut sending = pin!(send(source, &to_peer, &window));
        let mut delivered = None;
        let mut sent = None;
        let mut is_taken = false;
        // After a failure this end does not wait for `TAKEN`, because its peer may have failed too.
        while !matches!(
            (&delivered, &sent, is_taken),
            (Some(_), Some(_), true) | (Some(Err(_)), Some(_), _) | (_, Some(Err(_)), _)
        ) {
            tokio::select! {
                outcome = &mut delivering, if delivered.is_none() => delivered = Some(outcome),
                outcome = &mut sending, if sent.is_none() => sent = Some(outcome),
                _ = window.acquire_many(WINDOW_FRAMES as u32), if sent.is_some() && !is_taken => is_taken = true,
                is_whole = &mut receiving => {
                    let mut linger_timer = pin!(tokio::time::sleep(LINGER_MAX));
                    // `sending` is still polled, because it may hold the lock on `to_peer` that
                    // `delivering` needs.
                    while delivered.is_none() {
                        tokio::select! {
                            outcome = &mut delivering => delivered = Some(outcome),
                            outcome = &mut sending, if sent.is_none() => sent = Some(outcome),
                            () = &mut linger_timer, if !is_whole => return Err(io::ErrorKind::TimedOut.into()),
                        }
                    }
                    delivered.transpose()?;
                    let is_sent = sent.transpose()?.is_some() && window.available_permits() >= WINDOW_FRAMES;
                    return if is_sent { Ok(()) } else { Err(io::ErrorKind::BrokenPipe.into()) };
                }
            }
        }
        // The carrier is read to its end, because closing it with unread bytes could reset it and
        // lose the last bytes that we sent. `delivering` is still polled, because it may hold the
        // lock on `to_peer`.
        let closing = async {
            drop(to_peer.lock().await.shutdown().await);
            receiving.await
        };
        let rest = async {
            if delivered.is_none() {
                drop(delivering.await);
            }
        };
        drop(tokio::time::timeout(LINGER_MAX, futures_util::future::join(closing, rest)).await);
        delivered.into_iter().chain(sent).collect()
    })
}

/// Reads until the peer disconnects or violates the protocol. Returns whether the peer had sent
/// `END` before that.
async fn receive(
    mut from_peer: ReadHalf<Carrier>,
    queue: mpsc::Sender<Vec<u8>>,
    window: &Semaphore,
) -> bool {
    let mut is_whole = false;
    while let Ok(head) = from_peer.read_u32().await {
        if head == TAKEN && window.available_permits() < WINDOW_FRAMES {
            window.add_permits(1);
            continue;
        }
        if is_whole || head as usize > FRAME_BYTES_MAX {
            break;
        }
        let mut data = vec![0; head as usize];
        if from_peer.read_exact(&mut data).await.is_err() {
            break;
        }
        // A closed queue is no error. It means that `plain` takes no more data, but it may still
        // send some.
        if let Err(mpsc::error::TrySendError::Full(_)) = queue.try_send(data) {
            break;
        }
        is_whole = head == END;
    }
    is_whole
}

async fn deliver(
    mut queued: mpsc::Receiver<Vec<u8>>,
    mut sink: WriteHalf<Plain<'_>>,
    to_peer: &Mutex<WriteHalf<Carrier>>,
) -> io::Result<()> {
    while let Some(data) = queued.recv().await {
        if data.is_empty() {
            let ended = sink.shutdown().await;
            write_frame(to_peer, &TAKEN.to_be_bytes()).await;
            return ended;
        }
        sink.write_all(&data).await?;
        write_frame(to_peer, &TAKEN.to_be_bytes()).await;
    }
    Err(io::ErrorKind::UnexpectedEof.into())
}

async fn send(
    mut source: ReadHalf<Plain<'_>>,
    to_peer: &Mutex<WriteHalf<Carrier>>,
    window: &Semaphore,
) -> io::Result<()> {
    let mut frame = vec![0; HEAD_BYTES + FRAME_BYTES_MAX];
    loop {
        window.acquire().await.map_err(io::Error::other)?.forget();
        let length = source.read(&mut frame[HEAD_BYTES..]).await?;
        frame[..HEAD_BYTES].copy_from_slice(&(length as u32).to_be_bytes());
        write_frame(to_peer, &frame[..HEAD_BYTES + length]).await;
        if length == 0 {
            return Ok(());
        }
    }
}

/// Writes a frame, and ignores errors: [`receive`] notices a peer that is gone, once it has read
/// what that peer has sent.
async fn write_frame(to_peer: &Mutex<WriteHalf<Carrier>>, frame: &[u8]) {
    let mut to_peer = to_peer.lock().await;
    if to_peer.write_all(frame).await.is_ok() {
        drop(to_peer.flush().await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_spawn::JoinHandle;
    use tokio::io::{DuplexStream, duplex};

    /// Starts a relay on `carrier`. Returns the user's end of it, and the relay's task.
    fn end(carrier: DuplexStream) -> (DuplexStream, JoinHandle<io::Result<()>>) {
        let (user, mut plain) = duplex(FRAME_BYTES_MAX);
        (user, shoal_spawn::spawn(async move { relay(&mut plain, Box::new(carrier)).await }))
    }

    #[tokio::test]
    async fn one_direction_goes_on_while_the_other_is_stalled_and_after_it_has_ended() {
        let (near, far) = duplex(100);
        let (client, near) = end(near);
        let (mut server, far) = end(far);
        let data: Vec<u8> = (0..2_000_000_u32).map(|number| (number % 251) as u8).collect();
        let (mut answers, mut upload) = tokio::io::split(client);
        let sent = data.clone();
        let uploading = shoal_spawn::spawn(async move {
            upload.write_all(&sent).await.unwrap();
            upload.shutdown().await.unwrap();
        });
        for byte in 0..200 {
            server.write_u8(byte).await.unwrap();
            assert_eq!(answers.read_u8().await.unwrap(), byte);
        }
        assert!(!uploading.is_finished());
        let mut got = Vec::new();
        server.read_to_end(&mut got).await.unwrap();
        assert!(got == data);
        server.write_all(b"bye").await.unwrap();
        drop(server);
        let mut last = String::new();
        answers.read_to_string(&mut last).await.unwrap();
        assert_eq!(last, "bye");
        near.await.unwrap().unwrap();
        far.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn a_broken_or_hostile_way_is_an_error() {
        let flood = [0, 0, 0, 1, 7].repeat(WINDOW_FRAMES * 4);
        for sent in [&[0, 0, 0, 1, 7][..], &[0, 0, 0, 2, 7], &[127, 0, 0, 0], &flood] {
            let (near, mut far) = duplex(1000);
            far.write_all(sent).await.unwrap();
            if sent.len() == 5 {
                far.shutdown().await.unwrap();
            }
            let (_user, near) = end(near);
            assert!(near.await.unwrap().is_err(), "{sent:?}");
        }
    }

    #[tokio::test]
    async fn a_way_that_breaks_after_the_last_frame_is_an_error_unless_all_was_taken() {
        for taken in 0..=2 {
            let (near, mut far) = duplex(1000);
            let (mut user, near) = end(near);
            far.write_u32(END).await.unwrap();
            user.write_u8(7).await.unwrap();
            user.shutdown().await.unwrap();
            // The relay sends three frames: the user's byte, its own `END`, and `TAKEN` for the
            // `END` of `far`.
            far.read_exact(&mut [0; 3 * HEAD_BYTES + 1]).await.unwrap();
            far.write_all(&TAKEN.to_be_bytes().repeat(taken)).await.unwrap();
            drop(far);
            assert_eq!(near.await.unwrap().is_ok(), taken == 2, "{taken}");
        }
    }
}
