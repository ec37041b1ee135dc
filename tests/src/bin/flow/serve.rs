//! The server.
//!
//! After SIGTERM the server keeps accepting connections, but reports that it is stopping, so that a
//! client can tell that it was sent to a terminating server. It exits when its last echo connection
//! closes.

use crate::{ECHO, WHO};
use anyhow::{Context as _, Result};
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

/// SIGTERM has come.
pub(crate) static STOPPING: AtomicBool = AtomicBool::new(false);
/// The number of open echo connections.
static FLOWS: AtomicUsize = AtomicUsize::new(0);

/// How often the server checks whether it may exit.
const LOOK_PERIOD: Duration = Duration::from_millis(20);
/// A stopping server keeps running at least this long, so that connections that are routed to it
/// too late are detected.
const STAY_MIN: Duration = Duration::from_millis(300);

extern "C" fn on_stop(_signal: libc::c_int) {
    STOPPING.store(true, Ordering::Relaxed);
}

pub(crate) fn run(port: u16) -> Result<()> {
    let handler = on_stop as extern "C" fn(libc::c_int) as libc::sighandler_t;
    for signal in [libc::SIGTERM, libc::SIGINT] {
        // SAFETY: the handler only stores to an atomic, which is safe at any moment.
        unsafe { libc::signal(signal, handler) };
    }
    let everywhere = SocketAddr::from((Ipv6Addr::UNSPECIFIED, port));
    let listener = TcpListener::bind(everywhere).context("failed to listen")?;
    let datagrams = UdpSocket::bind(everywhere).context("failed to take datagrams")?;
    std::thread::spawn(move || echo_datagrams(&datagrams));
    std::thread::spawn(move || accept(&listener));
    while !STOPPING.load(Ordering::Relaxed) {
        std::thread::sleep(LOOK_PERIOD);
    }
    std::thread::sleep(STAY_MIN);
    while FLOWS.load(Ordering::Relaxed) > 0 {
        std::thread::sleep(LOOK_PERIOD);
    }
    Ok(())
}

/// Identifies the server and the client, and whether the server is stopping.
fn identity(client: SocketAddr) -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let state = if STOPPING.load(Ordering::Relaxed) { "stopping" } else { "serving" };
    format!("{} {} {state}\n", name.trim(), client.ip().to_canonical())
}

/// Serves each connection on a thread of its own.
pub(crate) fn accept(listener: &TcpListener) {
    loop {
        match listener.accept() {
            Ok((stream, client)) => {
                std::thread::spawn(move || {
                    if let Err(error) = serve(stream, client) {
                        println!("flow: {client}: {error}");
                    }
                });
            }
            Err(error) => println!("flow: accept: {error}"),
        }
    }
}

fn serve(mut stream: TcpStream, client: SocketAddr) -> std::io::Result<()> {
    let mut wish = [0];
    stream.read_exact(&mut wish)?;
    match wish[0] {
        WHO => stream.write_all(identity(client).as_bytes()),
        ECHO => {
            FLOWS.fetch_add(1, Ordering::Relaxed);
            let echoed = stream.set_nodelay(true).and_then(|()| echo(&mut stream));
            FLOWS.fetch_sub(1, Ordering::Relaxed);
            echoed
        }
        other => Err(std::io::Error::other(format!("asked for {other}"))),
    }
}

fn echo(stream: &mut TcpStream) -> std::io::Result<()> {
    let mut buffer = [0; 16 << 10];
    loop {
        match stream.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(count) => stream.write_all(&buffer[..count])?,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

fn echo_datagrams(socket: &UdpSocket) {
    let mut buffer = [0; 2048];
    loop {
        let (count, client) = match socket.recv_from(&mut buffer) {
            Ok(received) => received,
            Err(error) => {
                println!("flow: datagrams: {error}");
                continue;
            }
        };
        let answer = match &buffer[..count] {
            [WHO] => identity(client).into_bytes(),
            other => other.to_vec(),
        };
        if let Err(error) = socket.send_to(&answer, client) {
            println!("flow: {client}: {error}");
        }
    }
}
