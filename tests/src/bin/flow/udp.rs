//! A client that sends numbered datagrams, and checks the server's echo.

use crate::report::{Report, Silence};
use anyhow::{Context as _, Result};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Pause between datagrams.
const PERIOD: Duration = Duration::from_millis(5);
/// How long the client waits for replies after it has sent its last datagram.
const LINGER: Duration = Duration::from_secs(2);
/// How often the reader checks whether it should stop.
const LOOK_PERIOD: Duration = Duration::from_millis(50);
/// The size of a datagram. It is long enough not to be mistaken for a query for the server's
/// identity.
const BYTES: usize = 64;

/// The replies received.
#[derive(Default)]
struct Received {
    /// How often each datagram came back, indexed by its number.
    times: Vec<u8>,
    longest_silence_ms: u128,
    errors: u64,
}

pub(crate) fn run(to: SocketAddr, ended: &AtomicBool) -> Result<()> {
    let own: SocketAddr = if to.is_ipv4() {
        (Ipv4Addr::UNSPECIFIED, 0).into()
    } else {
        (Ipv6Addr::UNSPECIFIED, 0).into()
    };
    let socket = UdpSocket::bind(own).context("failed to bind")?;
    socket.connect(to).context("failed to connect")?;
    socket.set_read_timeout(Some(LOOK_PERIOD))?;
    let done = AtomicBool::new(false);
    println!("connected");
    let (sent, refused, replies) = std::thread::scope(|scope| {
        let reader = scope.spawn(|| listen(&socket, &done));
        let mut sent = 0_u64;
        let mut refused = 0_u64;
        let start = Instant::now();
        while !ended.load(Ordering::Relaxed) {
            let mut datagram = [0; BYTES];
            datagram[..8].copy_from_slice(&sent.to_le_bytes());
            // An ICMP error for an earlier datagram is reported by the next `send`, which then
            // sends nothing.
            match socket.send(&datagram) {
                Ok(_) => sent += 1,
                Err(_) => refused += 1,
            }
            // The next datagram's time is counted from the start, so that a pause of this process
            // does not reduce the number of datagrams.
            let due = PERIOD * u32::try_from(sent + refused).unwrap_or(u32::MAX);
            std::thread::sleep(due.saturating_sub(start.elapsed()));
        }
        std::thread::sleep(LINGER);
        done.store(true, Ordering::Relaxed);
        (sent, refused, reader.join().unwrap_or_default())
    });
    let received = replies.times.iter().filter(|times| **times > 0).count();
    let doubled = replies.times.iter().filter(|times| **times > 1).count();
    let first_lost = (0..sent)
        .find(|number| replies.times.get(*number as usize).is_none_or(|times| *times == 0))
        .unwrap_or(sent);
    Report::default()
        .number("sent", sent.into())
        .number("received", received as u128)
        .number("lost", u128::from(sent).saturating_sub(received as u128))
        .number("first_lost", first_lost.into())
        .number("doubled", doubled as u128)
        .number("errors", u128::from(refused + replies.errors))
        .number("longest_silence_ms", replies.longest_silence_ms)
        .print();
    Ok(())
}

fn listen(socket: &UdpSocket, done: &AtomicBool) -> Received {
    let mut replies = Received::default();
    let mut silence = Silence::new();
    let mut buffer = [0; 2048];
    while !done.load(Ordering::Relaxed) {
        match socket.recv(&mut buffer) {
            Ok(count) if count >= 8 => {
                silence.broken();
                let number: [u8; 8] = std::array::from_fn(|place| buffer[place]);
                let number = usize::try_from(u64::from_le_bytes(number)).unwrap_or(usize::MAX);
                // Count a number that was never sent as an error, instead of growing the table up
                // to it.
                if number > replies.times.len() + 1_000_000 {
                    replies.errors += 1;
                    continue;
                }
                if replies.times.len() <= number {
                    replies.times.resize(number + 1, 0);
                }
                replies.times[number] = replies.times[number].saturating_add(1);
            }
            Ok(_) => replies.errors += 1,
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
            Err(_) => replies.errors += 1,
        }
    }
    replies.longest_silence_ms = silence.longest_ms();
    replies
}
