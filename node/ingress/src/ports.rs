//! Binds the proxy's ports, and finds out which process is using a port.

use nix::sys::socket::{setsockopt, sockopt};
use std::fs;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use tokio::net::TcpSocket;

/// The listen backlog, in which connections wait while a proxy restarts.
const BACKLOG: u32 = 4096;
/// `TCP_LISTEN`, as `/proc/net/tcp` shows it.
const LISTENING: &str = "0A";

/// Listens on all IPv4 and IPv6 addresses, or only on IPv4 if the kernel lacks IPv6.
pub(crate) fn listen(port: u16) -> io::Result<TcpListener> {
    let (socket, addr) = match TcpSocket::new_v6() {
        Ok(socket) => {
            setsockopt(&socket, sockopt::Ipv6V6Only, &false)?;
            (socket, SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)))
        }
        Err(_) => (TcpSocket::new_v4()?, SocketAddr::from((Ipv4Addr::UNSPECIFIED, port))),
    };
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    socket.listen(BACKLOG)?.into_std()
}

/// Names the process that listens on `port`. Blocks.
pub(crate) fn listening_process(port: u16) -> Option<String> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(fs::read_to_string);
    let socket = tables.iter().flatten().find_map(|table| listener_in(table, port))?;
    fs::read_dir("/proc").ok()?.flatten().find_map(|process| {
        let pid: u32 = process.file_name().to_str()?.parse().ok()?;
        let mut files = fs::read_dir(process.path().join("fd")).ok()?.flatten();
        files.find(|file| fs::read_link(file.path()).is_ok_and(|target| target == socket))?;
        let name = fs::read_to_string(process.path().join("comm")).ok()?;
        Some(format!("the process `{}` (pid {pid})", name.trim_end().escape_debug()))
    })
}

/// Finds the socket that listens on `port`, and returns its name as it appears in the links in
/// `/proc/PID/fd`.
fn listener_in(table: &str, port: u16) -> Option<PathBuf> {
    let suffix = format!(":{port:04X}");
    table.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, local, _, LISTENING, _, _, _, _, _, inode, ..] if local.ends_with(&suffix) => {
            Some(format!("socket:[{inode}]").into())
        }
        _ => None,
    })
}
