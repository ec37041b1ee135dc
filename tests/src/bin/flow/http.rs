//! A web server with keep-alive connections. It exits at once on SIGTERM, so any request in flight
//! fails.
//!
//! It answers with its host name and its client's address. `/slow` takes a while, and `/deny` has
//! status 403.

use anyhow::{Context as _, Result};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::Duration;

const SLOW: Duration = Duration::from_millis(300);

extern "C" fn on_stop(_signal: libc::c_int) {
    // SAFETY: `_exit` may be called at any moment.
    unsafe { libc::_exit(0) }
}

pub(crate) fn run(port: u16) -> Result<()> {
    // SAFETY: the handler only exits. It is needed because process 1 of a container ignores signals
    // that have no handler.
    unsafe { libc::signal(libc::SIGTERM, on_stop as extern "C" fn(_) as libc::sighandler_t) };
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).context("failed to listen")?;
    for stream in listener.incoming().flatten() {
        std::thread::spawn(move || serve(&stream));
    }
    Ok(())
}

fn serve(mut stream: &TcpStream) -> io::Result<()> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname")?;
    let body = format!("{} {}\n", name.trim(), stream.peer_addr()?.ip());
    let mut lines = BufReader::new(stream).lines();
    while let Some(request) = lines.next().transpose()? {
        while lines.next().transpose()?.is_some_and(|header| !header.is_empty()) {}
        if request.contains(" /slow") {
            std::thread::sleep(SLOW);
        }
        let status = if request.contains(" /deny") { "403 Forbidden" } else { "200 OK" };
        let answer = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(answer.as_bytes())?;
    }
    Ok(())
}
