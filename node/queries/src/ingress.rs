//! Handles the leader's queries about whether clients can reach a proxy.

use futures_util::future::{self, BoxFuture};
use shoal_model::route::probe::{ProbeRoutes, RouteResponses};
use shoal_model::route::proxy::{PROXY_PORTS, ProxyHealth};
use shoal_model::route::reachability::{
    CONNECT_TIMEOUT, IngressCheck, PROXY_TIMEOUT, PortAccess, ProxyCheck,
};
use shoal_overlay_net::local::firewall::Firewall;
use std::net::IpAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// This node's proxy.
pub trait OwnProxy: Send + Sync {
    /// Returns the proxy's health, or `None` if no proxy is running.
    fn health(&self) -> BoxFuture<'_, Option<ProxyHealth>>;

    /// Returns `None` if no proxy is running, or if it does not support this request.
    fn probe_routes(&self, question: ProbeRoutes) -> BoxFuture<'_, Option<RouteResponses>>;

    /// Returns why the proxy is not working as configured, if that is the case.
    fn problem(&self) -> Option<String>;

    /// The time since this daemon has started. The proxy may be older.
    fn daemon_uptime(&self) -> Duration;
}

pub(crate) async fn check_proxy(proxy: &dyn OwnProxy) -> ProxyCheck {
    let health = timeout(PROXY_TIMEOUT, proxy.health()).await.ok().flatten();
    ProxyCheck {
        is_serving: health.is_some(),
        is_balanced: health.is_some_and(|health| health.is_balanced),
        daemon_uptime: proxy.daemon_uptime(),
    }
}

pub(crate) async fn check(proxy: &dyn OwnProxy) -> IngressCheck {
    let read =
        || Firewall::read().ok().map(|firewall| PROXY_PORTS.map(|port| firewall.access(port)));
    // The firewall is read before the proxy's health, so that a client that connected before a new
    // rule does not appear to have got through in spite of that rule.
    let firewall =
        shoal_spawn::spawn_blocking(read).await.ok().flatten().unwrap_or([PortAccess::Open; 2]);
    let health = timeout(PROXY_TIMEOUT, proxy.health()).await;
    let silence = health.is_err().then(|| "the proxy is running, but does not respond".to_owned());
    IngressCheck { firewall, proxy: health.ok().flatten(), problem: silence.or(proxy.problem()) }
}

/// Returns whether each of the proxy's two ports accepts a connection at this address.
pub(crate) async fn connect(address: IpAddr) -> [bool; 2] {
    let [http, https] =
        PROXY_PORTS.map(|port| timeout(CONNECT_TIMEOUT, TcpStream::connect((address, port))));
    <[_; 2]>::from(future::join(http, https).await).map(|attempt| matches!(attempt, Ok(Ok(_))))
}
