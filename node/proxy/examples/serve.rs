//! The proxy without a cluster, for its tests and its benchmark.
//!
//! It prints its HTTP and HTTPS ports on loopback. It then reads length-prefixed states from
//! standard input, prints `served` after applying each one, and exits at the end of the input.
//! `timeout-ms=N` sets the inactivity timeouts, `unacknowledged-ms=N` the timeout for a dead
//! machine, `continuation-ms=N` the timeout for `100 Continue`, and `places=N` the limits on
//! connections and requests.

use anyhow::{Result, bail};
use shoal_proxy::{Limits, Proxy, Scheme};
use std::io::Read;
use std::time::Duration;

/// The same allocator as in the `shoal` binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn limits() -> Result<Limits> {
    let mut limits = Limits::default();
    for word in std::env::args().skip(1) {
        match word.split_once('=') {
            Some(("timeout-ms", number)) => {
                let time = Duration::from_millis(number.parse()?);
                (limits.handshake, limits.idle, limits.client_silence) = (time, time, time);
                (limits.answer, limits.stream_silence, limits.hold) = (time, time, time);
            }
            Some(("continuation-ms", number)) => {
                limits.continuation = Duration::from_millis(number.parse()?);
            }
            Some(("unacknowledged-ms", number)) => {
                limits.unacknowledged = Duration::from_millis(number.parse()?);
            }
            Some(("places", number)) => {
                (limits.connections, limits.requests) = (number.parse()?, number.parse()?);
            }
            _ => bail!("`{word}` is none of the settings that the head of serve.rs names"),
        }
    }
    Ok(limits)
}

fn main() -> Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let _entered = runtime.enter();
    let proxy = Proxy::new(limits()?, None);
    let listen = |scheme| -> Result<u16> {
        let socket = tokio::net::TcpSocket::new_v4()?;
        socket.bind(([127, 0, 0, 1], 0).into())?;
        let port = socket.local_addr()?.port();
        proxy.serve(socket.listen(4096)?, scheme);
        Ok(port)
    };
    println!("{} {}", listen(Scheme::Http)?, listen(Scheme::Https)?);
    let mut length = 0_usize.to_le_bytes();
    while std::io::stdin().read_exact(&mut length).is_ok() {
        let mut bytes = vec![0; usize::from_le_bytes(length)];
        std::io::stdin().read_exact(&mut bytes)?;
        for problem in proxy.apply(&shoal_model::codec::decode(&bytes)?).problems {
            eprintln!("{problem}");
        }
        println!("served");
    }
    Ok(())
}
