//! Connects the proxy's handle to the engine, which knows who has published a port, and to the
//! consumers of the proxy's counters.

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use shoal_engine::{EngineHandle, EngineOptions, ListFilter};
use shoal_history::failed_requests::FailureRecorder;
use shoal_history::requests::Taken;
use shoal_ingress::{ProxyHandle, ProxyOptions};
use shoal_model::route::probe::{ProbeRoutes, RouteResponses};
use shoal_model::route::proxy::ProxyHealth;
use shoal_model::spec::{PortConfig, Protocol, PublishMode};
use shoal_overlay_net::Transport;
use shoal_queries::OwnProxy;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The access log, in the data root.
const ACCESS_LOG: &str = "access.log";

pub(crate) fn proxy_handle(options: &EngineOptions, engine: &EngineHandle) -> ProxyHandle {
    let engine = engine.clone();
    ProxyHandle::start(ProxyOptions {
        exe: options.exe.clone(),
        run_root: options.run_root.clone(),
        access_log: options.data_root.join(ACCESS_LOG),
        port_holder: Box::new(move |port| publisher(engine.clone(), port).boxed()),
    })
}

/// The proxy's interface for queries from the leader.
pub(crate) struct QueriedProxy {
    proxy: ProxyHandle,
    started: Instant,
}

impl QueriedProxy {
    /// Wraps the proxy's handle. It is called when the daemon starts, and records the current time
    /// as the start time.
    pub(crate) fn new(proxy: ProxyHandle) -> Self {
        Self { proxy, started: Instant::now() }
    }
}

impl OwnProxy for QueriedProxy {
    fn probe_routes(&self, question: ProbeRoutes) -> BoxFuture<'_, Option<RouteResponses>> {
        async move { self.proxy.probe_routes(&question).await }.boxed()
    }

    fn health(&self) -> BoxFuture<'_, Option<ProxyHealth>> {
        async move { Some(self.proxy.counters().await?.health) }.boxed()
    }

    fn problem(&self) -> Option<String> {
        self.proxy.problem()
    }

    fn daemon_uptime(&self) -> Duration {
        self.started.elapsed()
    }
}

/// Returns a function that takes the proxy's recorded requests. The history calls it to collect
/// them.
pub(crate) fn request_source(proxy: ProxyHandle) -> impl Fn() -> BoxFuture<'static, Taken> + Send {
    move || {
        let proxy = proxy.clone();
        async move { proxy.take_requests().await }.boxed()
    }
}

/// Returns a recorder for the requests that fail at this proxy.
pub(crate) fn failure_recorder(data_root: &Path, proxy: ProxyHandle) -> FailureRecorder {
    let take = move || {
        let proxy = proxy.clone();
        async move { (proxy.take_failed_requests().await, proxy.hiding_routes().await) }.boxed()
    };
    FailureRecorder::new(data_root, Arc::new(take))
}

/// Returns the service or container that has published a TCP port. The engine is queried, because
/// the owner of the listening socket is only the daemon or netd.
async fn publisher(engine: EngineHandle, port: u16) -> Option<String> {
    let is_in_mesh = |port_config: &PortConfig| {
        (port_config.mode, port_config.protocol, port_config.published)
            == (PublishMode::Ingress, Protocol::Tcp, port)
    };
    if let Some(state) = engine.overlay().map(|overlay| overlay.state())
        && let Some(service) =
            state.services.values().find(|service| service.served_ports().any(is_in_mesh))
    {
        return Some(format!("the service `{}`", service.name));
    }
    let running = engine.list_shared(ListFilter::default()).await.ok()?;
    let holder = running.iter().find(|container| {
        let mut ports = container.network.ports.iter();
        ports.any(|other| other.host_port == port && other.container.protocol == Transport::Tcp)
    })?;
    Some(format!("the container `{}`", holder.name))
}
