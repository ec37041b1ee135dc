//! A node's QUIC sockets, and the threads that serve them.

use super::neighbours;
use crate::machine::{PortError, PortOptions, Ports};
use async_trait::async_trait;
use parking_lot::Mutex;
use shoal_agent::images::{Link, Spread};
use shoal_raft::{Placement, RaftRuntime};
use shoal_transport::join::AnonymousConnector;
use shoal_transport::{Connector, Endpoint, EndpointOptions, IdentityHandle, RpcHandler};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use tokio::sync::watch;

/// How long to wait for a port that is still briefly in use. The previous membership's bulk port is
/// closed in the background, and a child process holds a copy of every socket until its `exec`.
const CLOSING_MAX: std::time::Duration = std::time::Duration::from_millis(250);

pub(crate) struct QuicPorts {
    /// The endpoint for Raft, sessions and incoming calls. It runs on the real-time thread.
    control: Endpoint,
    /// The endpoint for blobs and logs. It runs on its own thread.
    bulk: Endpoint,
    bulk_port: watch::Receiver<u16>,
    /// The endpoint for outgoing calls other than Raft's. Its connections run on the ordinary
    /// runtime.
    calls: Endpoint,
    thread: RaftRuntime,
    bulk_thread: BulkRuntime,
    spread: Option<Spread>,
}

impl QuicPorts {
    pub(crate) fn open(
        options: PortOptions,
        bulk_handler: Arc<dyn RpcHandler>,
        spread: Option<Spread>,
    ) -> Result<Self, PortError> {
        let PortOptions { listen, bulk_port, key, identity, managers, .. } = options;
        let thread = RaftRuntime::start(super::priority::set).map_err(PortError::Thread)?;
        let bulk_thread = BulkRuntime::start().map_err(PortError::BulkThread)?;
        let secret = |label| Some(key.derive_secret(label));
        let bind = |port: &'static str, addr: SocketAddr, options: EndpointOptions| {
            let attempt = || Endpoint::bind(addr, identity.clone(), options.clone());
            match attempt() {
                Err(_) if neighbours::is_free_within(addr, CLOSING_MAX) => attempt(),
                outcome => outcome,
            }
            .map_err(|err| PortError::Bind { port, addr, err })
        };
        let control = {
            let _entered = thread.handle().enter();
            let reset_secret = secret("stateless reset, control");
            let options = EndpointOptions { reset_secret, ..EndpointOptions::control() };
            // The port is bound without checking first that it is free, because a daemon that
            // starts at the same moment could take it after the check.
            bind("control", listen, options.clone()).or_else(|_| {
                if let Err(err) = neighbours::ask_for(listen) {
                    tracing::debug!(%err, "no other daemon released the control port");
                }
                bind("control", listen, options)
            })?
        };
        let bulk = {
            let _entered = bulk_thread.handle.enter();
            let reset_secret = secret("stateless reset, bulk");
            let at = |port| {
                let options = EndpointOptions { reset_secret, ..EndpointOptions::bulk() };
                bind("bulk", SocketAddr::new(listen.ip(), port), options)
            };
            let next = SocketAddr::new(listen.ip(), listen.port().saturating_add(1));
            match bulk_port {
                Some(port) => at(port)?,
                None => at(next.port()).or_else(|_| {
                    tracing::warn!(%next, "the bulk port is in use; using a free port (set one with `--bulk-port`)");
                    at(0)
                })?,
            }
        };
        let (moved, port) = watch::channel(bulk.local_addr().port());
        if bulk_port.is_none() {
            shoal_spawn::spawn_on(&bulk_thread.handle, neighbours::give_way(bulk.clone(), moved));
        }
        let calls = bind("outgoing", any_port(listen), EndpointOptions::outgoing())?;
        {
            let _entered = thread.handle().enter();
            drop(control.serve(options.control));
        }
        {
            let _entered = bulk_thread.handle.enter();
            drop(bulk.serve(bulk_handler));
        }
        let link = Link {
            calls: Arc::new(calls.clone()),
            ordinary: tokio::runtime::Handle::current(),
            bulk: Arc::new(bulk.clone()),
            transfers: bulk_thread.handle.clone(),
            managers,
        };
        if let Some(spread) = &spread {
            spread.attach(link);
        }
        Ok(Self { control, bulk, bulk_port: port, calls, thread, bulk_thread, spread })
    }
}

#[async_trait]
impl Ports for QuicPorts {
    fn identity(&self) -> &IdentityHandle {
        self.control.identity()
    }

    fn local_address(&self, advertised: SocketAddr) -> Option<IpAddr> {
        crate::lifecycle::local_address(advertised)
    }

    fn hardware_id(&self) -> Option<String> {
        let id = std::fs::read_to_string("/sys/class/dmi/id/product_uuid").ok()?;
        Some(id.trim().to_ascii_lowercase())
    }

    fn control(&self) -> Arc<dyn Connector> {
        Arc::new(self.control.clone())
    }

    fn calls(&self) -> Arc<dyn AnonymousConnector> {
        Arc::new(self.calls.clone())
    }

    fn questions(&self) -> Arc<dyn Connector> {
        Arc::new(self.calls.for_questions())
    }

    fn long_calls(&self) -> Arc<dyn Connector> {
        Arc::new(self.bulk.clone())
    }

    fn bulk_port(&self) -> Option<watch::Receiver<u16>> {
        Some(self.bulk_port.clone())
    }

    fn transfers(&self) -> tokio::runtime::Handle {
        self.bulk_thread.handle.clone()
    }

    fn placement(&self) -> Placement {
        Placement::Threads(self.thread.clone())
    }

    async fn close(&self) {
        if let Some(spread) = &self.spread {
            spread.detach().await;
        }
        tokio::join!(self.control.shutdown(), self.bulk.shutdown(), self.calls.shutdown());
        self.bulk_thread.stop();
        let thread = self.thread.clone();
        let stopped = shoal_spawn::spawn_blocking(move || thread.stop());
        if stopped.await.is_err() {
            tracing::warn!("the control port thread did not exit cleanly");
        }
    }
}

/// Returns the wildcard address and port in the same address family as `like`.
pub(super) fn any_port(like: SocketAddr) -> SocketAddr {
    match like {
        SocketAddr::V4(_) => SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
        SocketAddr::V6(_) => SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)),
    }
}

/// A runtime with one thread, which serves the bulk port.
struct BulkRuntime {
    handle: tokio::runtime::Handle,
    runtime: Mutex<Option<tokio::runtime::Runtime>>,
}

impl BulkRuntime {
    fn start() -> std::io::Result<Self> {
        let runtime = shoal_spawn::runtime::multi_thread()
            .worker_threads(1)
            .thread_name("shoal-bulk")
            .build()?;
        Ok(Self { handle: runtime.handle().clone(), runtime: Mutex::new(Some(runtime)) })
    }

    fn stop(&self) {
        let runtime = self.runtime.lock().take();
        if let Some(runtime) = runtime {
            runtime.shutdown_background();
        }
    }
}

impl Drop for BulkRuntime {
    fn drop(&mut self) {
        // The runtime is stopped explicitly, because dropping it would wait for its threads, and so
        // block the other tasks of the calling thread.
        self.stop();
    }
}
