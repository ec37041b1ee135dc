//! The servers and clients that generate and measure traffic in the network tests. They are one
//! static program, which runs in any container and in any network namespace.
//!
//! ```text
//! flow serve PORT                          echo and identity by TCP and UDP, until SIGTERM and the last flow's end
//! flow http PORT                           a web server that names itself and its client
//! flow tcp ADDR PORT                       one connection with numbers through it, checked byte by byte
//! flow udp ADDR PORT                       numbered datagrams
//! flow connect ADDR PORT COUNT PARALLEL    connection after connection; COUNT 0: until told to end
//! flow syscall NUMBER [ARG…]               one raw system call; prints its result, or the negative errno
//! flow ledger PORT DIR                     a database that appends lines to a file in DIR
//! flow release PORT                        a server that starts and stops slowly, and may be broken
//! ```
//! Clients end when their standard input does, and then say on standard output in JSON what they
//! saw.

mod connect;
mod http;
mod ledger;
mod release;
mod report;
mod serve;
mod tcp;
mod udp;

use anyhow::{Context as _, Result, bail};
use std::net::{IpAddr, SocketAddr};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The first byte of a TCP connection that asks the server to echo everything.
const ECHO: u8 = b'e';
/// Asks the server to identify itself. Sent as the first byte of a TCP connection, or as a whole
/// datagram.
const WHO: u8 = b'w';

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    match run(&words) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("flow: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(words: &[&str]) -> Result<()> {
    match words {
        ["serve", port] => serve::run(port.parse()?),
        ["http", port] => http::run(port.parse()?),
        ["ledger", port, dir] => ledger::run(port.parse()?, dir.as_ref()),
        ["release", port] => release::run(port.parse()?),
        ["tcp", to, port] => tcp::run(place(to, port)?, &until_input_ends()),
        ["udp", to, port] => udp::run(place(to, port)?, &until_input_ends()),
        ["connect", to, port, count, parallel] => {
            let count = count.parse()?;
            let parallel = parallel.parse()?;
            connect::run(place(to, port)?, count, parallel, &until_input_ends())
        }
        ["syscall", numbers @ ..] => syscall(numbers),
        other => bail!("what is `{}`? see the head of the source", other.join(" ")),
    }
}

fn syscall(words: &[&str]) -> Result<()> {
    let mut numbers = [0i64; 6];
    for (number, word) in numbers.iter_mut().zip(words) {
        *number = word.parse()?;
    }
    let [call, a, b, c, d, e] = numbers;
    // SAFETY: the tests pass only integers and null pointers.
    match unsafe { libc::syscall(call, a, b, c, d, e) } {
        -1 => println!("-{}", std::io::Error::last_os_error().raw_os_error().unwrap_or(0)),
        result => println!("{result}"),
    }
    Ok(())
}

fn place(address: &str, port: &str) -> Result<SocketAddr> {
    let address: IpAddr = address.parse().with_context(|| format!("`{address}` is no address"))?;
    Ok(SocketAddr::new(address, port.parse()?))
}

/// Returns a flag that is set when standard input ends.
fn until_input_ends() -> Arc<AtomicBool> {
    let ended = Arc::new(AtomicBool::new(false));
    let told = Arc::clone(&ended);
    std::thread::spawn(move || {
        if let Err(error) = std::io::copy(&mut std::io::stdin(), &mut std::io::sink()) {
            eprintln!("flow: standard input: {error}");
        }
        told.store(true, Ordering::Relaxed);
    });
    ended
}
