//! Receives and executes requests.

use super::chain;
use super::device::{UserDevice, UserDeviceError};
use super::protocol::{
    self, DeviceStatus, Frame, Hello, LocalNeeds, NetdReply, NetdRequest, PROTOCOL_VERSION,
    ProxySpec, Refusal, Welcome,
};
use crate::dns::{DnsServer, DnsServerOptions, DnsTable};
use crate::ports::{self, Claims, Proxy};
use crate::probe::Responder;
use futures_util::FutureExt as _;
use shoal_model::ContainerId;
use std::collections::BTreeMap;
use std::error::Error;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::net::unix::OwnedReadHalf;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Mutex, Notify, Semaphore, mpsc};
use tokio::task::JoinSet;

/// The maximum number of concurrent connections. The daemon needs two.
const CONNECTIONS_MAX: usize = 16;
/// The maximum number of concurrent requests on one connection.
const REQUESTS_MAX: usize = 64;

/// How long an exiting netd waits for its connections to close.
const FAREWELL: Duration = Duration::from_millis(200);

/// State shared by all connections.
struct Core {
    dns: DnsServer,
    device: Mutex<Option<UserDevice>>,
    responder: Mutex<Option<Responder>>,
    ports: Mutex<Claims>,
    /// The engine's containers, with their proxies.
    local: Mutex<BTreeMap<ContainerId, BTreeMap<ProxySpec, Proxy>>>,
    serves_engine: AtomicBool,
    serves_cluster: AtomicBool,
    /// Set before a stop request is answered. From then on, no client is sent a `Welcome`, because
    /// a daemon would assume that this process will keep running.
    is_exiting: AtomicBool,
    stop: Notify,
}

pub(super) struct Server {
    core: Arc<Core>,
}

impl Server {
    /// Creates the server. Must be called within a tokio runtime.
    pub(super) fn new() -> Self {
        let dns = DnsServer::start(DnsServerOptions {
            host_resolv_conf: PathBuf::from("/etc/resolv.conf"),
        });
        Self {
            core: Arc::new(Core {
                dns,
                device: Mutex::default(),
                responder: Mutex::default(),
                ports: Mutex::default(),
                local: Mutex::default(),
                serves_engine: AtomicBool::default(),
                serves_cluster: AtomicBool::default(),
                is_exiting: AtomicBool::default(),
                stop: Notify::new(),
            }),
        }
    }

    /// Serves connections until one of them requests a stop.
    pub(super) async fn accept(&mut self, listener: UnixListener) {
        let mut connections = JoinSet::new();
        let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let next = async {
                let slot = Arc::clone(&slots).acquire_owned().await;
                (slot, listener.accept().await)
            };
            tokio::select! {
                (slot, accepted) = next => match (slot, accepted) {
                    (Ok(slot), Ok((stream, _))) => {
                        let core = Arc::clone(&self.core);
                        connections.spawn(async move {
                            let _slot = slot;
                            if let Err(err) = converse(core, stream).await {
                                tracing::warn!(err = chain(&err), "dropping a connection");
                            }
                        }.boxed());
                    }
                    (_, Err(err)) => tracing::warn!(%err, "failed to accept a connection"),
                    (Err(_), _) => return,
                },
                Some(_) = connections.join_next() => {
                    if connections.is_empty() && self.core.is_idle().await {
                        return;
                    }
                }
                () = self.core.stop.notified() => {
                    // Waits briefly for the connections to end, so that the answer to the stop
                    // request is sent.
                    let all = async { while connections.join_next().await.is_some() {} };
                    if tokio::time::timeout(FAREWELL, all).await.is_err() {
                        tracing::debug!("connections were cut off");
                    }
                    return;
                }
            }
        }
    }

    /// Removes the objects created in the kernel.
    pub(super) async fn end(&mut self) {
        self.core.responder.lock().await.take();
        if let Some(device) = self.core.device.lock().await.take() {
            device.remove().await;
        }
    }
}

async fn converse(core: Arc<Core>, stream: UnixStream) -> Result<(), protocol::FrameError> {
    let (mut reader, mut writer) = stream.into_split();
    let Some(hello) = protocol::receive::<Hello>(&mut reader).await? else {
        return Ok(());
    };
    if core.is_exiting.load(Ordering::Relaxed) {
        return Ok(());
    }
    let welcome = Welcome {
        protocol: PROTOCOL_VERSION,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        pid: std::process::id(),
    };
    protocol::send(&mut writer, &welcome).await?;
    if hello.protocol != PROTOCOL_VERSION {
        // The protocol versions differ. Keep the connection open while the daemon decides whether
        // to replace this process.
        protocol::receive::<Hello>(&mut reader).await?;
        return Ok(());
    }
    let (answers, mut outgoing) = mpsc::channel::<Frame<NetdReply>>(REQUESTS_MAX);
    let writing = async {
        while let Some(frame) = outgoing.recv().await {
            let stopped = frame.number == STOPPED;
            if stopped {
                break;
            }
            protocol::send(&mut writer, &frame).await?;
        }
        Ok(())
    };
    let (read, written) = tokio::join!(take(core, reader, answers), writing);
    read.and(written)
}

/// A number that no request uses. It marks the last frame of a connection that requested a stop.
const STOPPED: u64 = u64::MAX;

async fn take(
    core: Arc<Core>,
    mut reader: OwnedReadHalf,
    answers: mpsc::Sender<Frame<NetdReply>>,
) -> Result<(), protocol::FrameError> {
    let slots = Arc::new(Semaphore::new(REQUESTS_MAX));
    while let Some(frame) = protocol::receive_numbered::<NetdRequest>(&mut reader).await? {
        let Frame { number, body } = frame;
        let Some(body) = body else {
            // If the connection is gone, the next read ends the loop.
            drop(answers.send(Frame { number, body: protocol::unsupported() }).await);
            continue;
        };
        match body {
            NetdRequest::Local(..) | NetdRequest::LocalOnly(_) => {
                core.serves_engine.store(true, Ordering::Relaxed)
            }
            _ => core.serves_cluster.store(!matches!(body, NetdRequest::Stop), Ordering::Relaxed),
        }
        // Requests about one container run concurrently, because entering a namespace takes a while
        // and containers must not wait for each other. All other requests run in order.
        if matches!(
            body,
            NetdRequest::DnsOpen(_) | NetdRequest::DnsClose(_) | NetdRequest::Local(..)
        ) {
            let Ok(slot) = Arc::clone(&slots).acquire_owned().await else {
                return Ok(());
            };
            let core = Arc::clone(&core);
            let answers = answers.clone();
            shoal_spawn::spawn(async move {
                let _slot = slot;
                let body = core.answer(body).await;
                // Sending only fails if the connection is gone.
                drop(answers.send(Frame { number, body }).await);
            });
            continue;
        }
        let stop = matches!(body, NetdRequest::Stop) && !core.serves_engine.load(Ordering::Relaxed);
        core.is_exiting.fetch_or(stop, Ordering::Relaxed);
        let body = core.answer(body).await;
        // netd exits even if the client is no longer there to receive the reply.
        if stop {
            core.stop.notify_one();
        }
        if answers.send(Frame { number, body }).await.is_err() {
            return Ok(());
        }
        if stop {
            let last = Frame { number: STOPPED, body: NetdReply::Done };
            drop(answers.send(last).await);
            return Ok(());
        }
    }
    Ok(())
}

fn refused(err: &(dyn Error + 'static), errno: Option<i32>) -> NetdReply {
    NetdReply::Refused(Refusal { reason: chain(err), errno })
}

fn device_refused(err: &UserDeviceError) -> NetdReply {
    refused(err, err.errno())
}

impl Core {
    async fn answer(&self, request: NetdRequest) -> NetdReply {
        match request {
            NetdRequest::Device(spec) => {
                let mut device = self.device.lock().await;
                let info = match &*device {
                    Some(present) => present.change(spec).await,
                    None => match UserDevice::create(spec).await {
                        Ok((made, info)) => {
                            *device = Some(made);
                            Ok(info)
                        }
                        Err(err) => Err(err),
                    },
                };
                match info {
                    Ok(info) => NetdReply::Device(info),
                    Err(err) => device_refused(&err),
                }
            }
            NetdRequest::Peers(update) => match &*self.device.lock().await {
                Some(device) => match device.set_peers(update).await {
                    Ok(()) => NetdReply::Done,
                    Err(err) => device_refused(&err),
                },
                None => device_refused(&UserDeviceError::NoDevice),
            },
            NetdRequest::DeviceStatus => match &*self.device.lock().await {
                Some(device) => match device.status().await {
                    Ok(status) => NetdReply::Status(status),
                    Err(err) => device_refused(&err),
                },
                None => NetdReply::Status(DeviceStatus::default()),
            },
            NetdRequest::RemoveDevice => {
                if let Some(device) = self.device.lock().await.take() {
                    device.remove().await;
                }
                NetdReply::Done
            }
            NetdRequest::DnsTable(update) => {
                self.dns.set_table(update);
                NetdReply::Done
            }
            NetdRequest::DnsServices(update) => {
                self.dns.set_services(update);
                NetdReply::Done
            }
            NetdRequest::DnsStack(container, stack) => {
                self.dns.set_stack(container, stack);
                NetdReply::Done
            }
            NetdRequest::DnsOpen(container) => match self.dns.open_container(container).await {
                Ok(()) => NetdReply::Done,
                Err(err) => refused(&err, None),
            },
            NetdRequest::DnsClose(container) => {
                self.dns.close_container(container).await;
                NetdReply::Done
            }
            NetdRequest::DnsContainers => NetdReply::DnsContainers(self.dns.containers().await),
            NetdRequest::DnsCounters => NetdReply::DnsCounters(self.dns.counters()),
            NetdRequest::Responder(address) => self.respond_at(address).await,
            NetdRequest::Ports(claims) => {
                NetdReply::TakenPorts(self.ports.lock().await.set(&claims))
            }
            NetdRequest::Stop => self.forget_cluster().await,
            NetdRequest::Local(id, needs) => self.set_local(id, needs).await,
            NetdRequest::LocalOnly(ids) => self.keep_local(&ids).await,
        }
    }

    /// Whether only the engine has used this process, and no container needs it any more.
    async fn is_idle(&self) -> bool {
        self.serves_engine.load(Ordering::Relaxed)
            && !self.serves_cluster.load(Ordering::Relaxed)
            && self.local.lock().await.is_empty()
    }

    async fn forget_cluster(&self) -> NetdReply {
        if let Some(device) = self.device.lock().await.take() {
            device.remove().await;
        }
        *self.ports.lock().await = Claims::default();
        self.dns.set_table(DnsTable::default().complete());
        self.dns.set_services(DnsTable::default().services_since(None));
        for container in self.dns.containers().await {
            self.dns.close_container(container.id).await;
        }
        self.respond_at(None).await
    }

    async fn keep_local(&self, ids: &[ContainerId]) -> NetdReply {
        let known: Vec<_> = self.local.lock().await.keys().copied().collect();
        for id in known.into_iter().filter(|id| !ids.contains(id)) {
            self.set_local(id, LocalNeeds::default()).await;
        }
        NetdReply::Done
    }

    async fn set_local(&self, id: ContainerId, needs: LocalNeeds) -> NetdReply {
        let mut reply = NetdReply::Done;
        let mut local = self.local.lock().await;
        let mut proxies = BTreeMap::new();
        for (spec, proxy) in local.remove(&id).unwrap_or_default() {
            if needs.proxies.contains(&spec) {
                proxies.insert(spec, proxy);
            } else {
                proxy.close().await;
            }
        }
        for spec @ &(protocol, at, to) in &needs.proxies {
            if proxies.contains_key(spec) {
                continue;
            }
            match ports::proxy(protocol, at, to) {
                Ok(proxy) => drop(proxies.insert(*spec, proxy)),
                Err(err) => {
                    let reason = format!("failed to listen at {at}: {err}");
                    reply = NetdReply::Refused(Refusal { reason, errno: err.raw_os_error() });
                }
            }
        }
        if needs != LocalNeeds::default() {
            local.insert(id, proxies);
        }
        drop(local);
        self.dns.set_local(id, needs.names).await.map_or_else(|err| refused(&err, None), |()| reply)
    }

    async fn respond_at(&self, address: Option<Ipv4Addr>) -> NetdReply {
        let mut responder = self.responder.lock().await;
        if responder.as_ref().map(Responder::address) == address {
            return NetdReply::Done;
        }
        *responder = None;
        let Some(address) = address else {
            return NetdReply::Done;
        };
        match Responder::start(address) {
            Ok(started) => {
                *responder = Some(started);
                NetdReply::Done
            }
            Err(err) => refused(&err, None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Greets netd over a new connection. Returns that connection if netd has welcomed it.
    async fn greet(server: &Server) -> Option<UnixStream> {
        let (mut ours, theirs) = UnixStream::pair().unwrap();
        shoal_spawn::spawn(converse(Arc::clone(&server.core), theirs));
        let hello = Hello { protocol: PROTOCOL_VERSION, version: String::new() };
        protocol::send(&mut ours, &hello).await.unwrap();
        protocol::receive::<Welcome>(&mut ours).await.unwrap().map(|_| ours)
    }

    #[tokio::test]
    async fn a_netd_that_has_agreed_to_exit_welcomes_nobody() {
        let server = Server::new();
        let mut first = greet(&server).await.unwrap();
        protocol::send(&mut first, &Frame { number: 1, body: NetdRequest::Stop }).await.unwrap();
        protocol::receive_numbered::<NetdReply>(&mut first).await.unwrap().unwrap();
        assert!(greet(&server).await.is_none());
    }
}
