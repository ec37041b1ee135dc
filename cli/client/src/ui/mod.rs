//! The dashboard's server: serves the page, and passes its requests on to the daemon.
//!
//! `shoal ui` runs it on loopback (`loopback`), and a manager's daemon on the access port (`port`).
//! They differ only in how a browser logs in and in where a Compose file is loaded (`editor`), and
//! share `routes`.
//!
//! *Absent:* state, and authorization. `access` decides who may connect to this server, and the
//! daemon decides what they may do. docs/reference/dashboard.md describes the protocol.

mod access;
mod answer;
mod browser;
mod editor;
mod files;
mod loopback;
mod port;
mod routes;
mod socket;
mod terminal;

pub use editor::{EDITOR_MODE, editor_main};
pub use files::PageFiles;
pub use port::serve_page;

use crate::args::GlobalFlags;
use crate::args::ui::UiArgs;
use crate::client::Client;
use crate::commands::print;
use crate::connection::config;
use crate::error::{CliError, Result};
use crate::interrupt::until_interrupted;
use access::Access;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use loopback::Server;
use shoal_model::access::port::origin_of;
use shoal_model::primitives::error::printable;
use shoal_transport::login_text::Link;
use shoal_wire::v1::identity::BROWSER_LINK;
use shoal_wire::v1::limit::Limit;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};

/// The most HTTP connections that are served at once. Further ones wait in the kernel's accept
/// queue. WebSockets have a separate limit.
const CONNECTIONS_MAX: usize = 128;
/// The longest wait for the head of a request, also between two requests.
const HEAD_TIME_MAX: Duration = Duration::from_secs(60);
/// Delay after `accept` fails, for example when file descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves until the user interrupts it.
pub(crate) async fn run(flags: &GlobalFlags, args: UiArgs, files: PageFiles) -> Result<()> {
    config::choose_dir(flags.config.as_deref());
    if args.link {
        return print_port_link(&Client::new(flags)?.of_cluster()).await;
    }
    files::require_page(files)?;
    let limit = if args.read_only { Limit::ReadOnly } else { Limit::NoSecrets };
    let client = Client::new(flags)?.limited(limit).of_cluster();
    // Ping first, so that a wrong context causes an error here instead of an empty page.
    client.get(&["_ping"]).send().await?;
    let place = SocketAddr::from((Ipv4Addr::LOCALHOST, args.port.unwrap_or(0)));
    let failed = || CliError::io(format!("listen on {place}"));
    let listener = TcpListener::bind(place).await.map_err(failed())?;
    let access = Access::new(listener.local_addr().map_err(failed())?);
    let link = access.link();
    eprintln!(
        "The dashboard of {} runs until you press Ctrl-C. Each link logs one browser in:",
        client.dialer.host
    );
    print(&format!("{link}\n"))?;
    let server = Server::new(client.clone(), limit, access, files);
    let opening = async {
        if !args.no_open {
            browser::open(&link).await;
        }
    };
    until_interrupted(async {
        tokio::join!(opening, client.attending(accept(&listener, &server)));
        Ok(())
    })
    .await
}

/// Prints a login link for the dashboard at the access port. The managers serve that dashboard, so
/// this process need not keep running.
async fn print_port_link(client: &Client) -> Result<()> {
    let link = client.attending(client.v1(&BROWSER_LINK, &[]).send()).await?;
    let used = client.of_one_manager().await?.dialer;
    let port = Link::parse(&used.host).filter(|_| used.is_access_port());
    let url = port.and_then(|port| led_to(&link.url, &port.authority)).unwrap_or(link.url);
    eprintln!("This link logs one browser in as you, within two minutes:");
    print(&format!("{}\n", printable(&url, usize::MAX)))
}

/// Rewrites the login link to use `authority`, a host and port that this computer can reach.
/// Returns `None` if the link already uses the access port's host name, for which browsers trust
/// the certificate.
fn led_to(url: &str, authority: &str) -> Option<String> {
    let (origin, rest) = url.split_once("/#")?;
    Link::parse(origin)?.authority.parse::<SocketAddr>().ok()?;
    Some(format!("{}/#{rest}", origin_of(authority)))
}

/// Accepts and serves connections. Never returns.
async fn accept(listener: &TcpListener, server: &Server) {
    let mut open = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if open.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => open.push(serve(stream, server)),
                Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
            },
            Some(()) = open.next() => {}
        }
    }
}

/// Serves one connection. Errors are ignored: browsers drop connections all the time, and that
/// affects nobody else.
async fn serve(stream: TcpStream, server: &Server) {
    drop(stream.set_nodelay(true));
    let service = service_fn(|request| async move { Ok::<_, !>(server.answer(request).await) });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEAD_TIME_MAX);
    drop(http.serve_connection(TokioIo::new(stream), service).with_upgrades().await);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_takes_the_address_that_has_worked_unless_it_has_a_name() {
        let led = |url| led_to(url, "localhost:8443");
        for url in ["https://10.0.0.1:7443/#code=a", "https://[2001:db8::1]/#code=a"] {
            assert_eq!(led(url).unwrap(), "https://localhost:8443/#code=a");
        }
        assert_eq!(led("https://a.example.com:7443/#code=a"), None);
    }
}
