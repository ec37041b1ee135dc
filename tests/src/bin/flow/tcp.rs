//! A client that sends consecutive numbers on one long-lived TCP connection, and checks the
//! server's echo.

use crate::ECHO;
use crate::report::{Report, Silence};
use anyhow::{Context as _, Result};
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Numbers that are sent at a time.
const BURST: u64 = 64;
/// The pause between two bursts of numbers.
const PERIOD: Duration = Duration::from_millis(2);
/// Longest wait for a connection, a read or a write.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The reader's observations.
#[derive(Default)]
struct Received {
    numbers: u64,
    /// The first position at which the received numbers differed from those sent.
    wrong_at: Option<u64>,
    longest_silence_ms: u128,
    error: String,
}

pub(crate) fn run(to: SocketAddr, ended: &AtomicBool) -> Result<()> {
    let mut stream = TcpStream::connect_timeout(&to, WAIT_MAX).context("failed to connect")?;
    stream.set_nodelay(true)?;
    // Set timeouts up front, because a blocked read or write is not affected by a later change.
    // Otherwise dropped packets would hang the report.
    stream.set_read_timeout(Some(WAIT_MAX))?;
    stream.set_write_timeout(Some(WAIT_MAX))?;
    stream.write_all(&[ECHO])?;
    let reading = stream.try_clone()?;
    let reader = std::thread::spawn(move || listen(reading));
    println!("connected");
    let mut sent = 0;
    let mut send_error = String::new();
    while !ended.load(Ordering::Relaxed) {
        let burst: Vec<u8> = (sent..sent + BURST).flat_map(u64::to_le_bytes).collect();
        if let Err(error) = stream.write_all(&burst) {
            send_error = error.to_string();
            break;
        }
        sent += BURST;
        std::thread::sleep(PERIOD);
    }
    // Close the sending direction. The server then echoes the remaining numbers, and closes too.
    if let Err(error) = stream.shutdown(Shutdown::Write) {
        send_error = format!("{send_error} {error}");
    }
    let replies = reader.join().unwrap_or_default();
    Report::default()
        .number("sent", sent.into())
        .number("received", replies.numbers.into())
        .number("wrong", replies.wrong_at.map_or(0, |_| 1))
        .number("longest_silence_ms", replies.longest_silence_ms)
        .text("error", format!("{send_error} {}", replies.error).trim())
        .print();
    Ok(())
}

fn listen(mut stream: TcpStream) -> Received {
    let mut replies = Received::default();
    let mut silence = Silence::new();
    let (mut buffer, mut rest) = (vec![0; 64 << 10], Vec::new());
    loop {
        let count = match stream.read(&mut buffer) {
            Ok(0) => break,
            Ok(count) => count,
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) => {
                replies.error = error.to_string();
                break;
            }
        };
        silence.broken();
        rest.extend_from_slice(&buffer[..count]);
        let whole = rest.len() / 8 * 8;
        for number in rest.as_chunks().0 {
            if *number != replies.numbers.to_le_bytes() {
                replies.wrong_at.get_or_insert(replies.numbers);
            }
            replies.numbers += 1;
        }
        rest.drain(..whole);
    }
    if !rest.is_empty() {
        replies.error = format!("{} a number was cut", replies.error);
    }
    replies.longest_silence_ms = silence.longest_ms();
    replies
}
