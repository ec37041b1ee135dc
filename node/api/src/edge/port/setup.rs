//! What the access port needs from the daemon.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use shoal_model::access::port::{AccessPort, PortCheck};
use shoal_model::ingress::certificate::Issued;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::net::UnixStream;
use tokio::sync::watch;

/// The dependencies of the access port.
pub struct PortOptions {
    pub ops: Arc<dyn PortOps>,
    pub page: ServePage,
    /// The channel for reporting whether this node is listening.
    pub report: watch::Sender<PortCheck>,
}

/// The access port's interface to this node's copy of the store.
pub trait PortOps: Send + Sync + 'static {
    /// `None` unless this node runs a manager and the port is open.
    fn setup(&self) -> Option<PortSetup>;

    /// Completes once the result of [`Self::setup`] may have changed since this call.
    fn setup_changed(&self) -> BoxFuture<'static, ()>;
}

/// The configuration from which a manager's listener is built.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortSetup {
    pub port: AccessPort,
    /// The addresses at which clients may reach this manager.
    pub addresses: Vec<IpAddr>,
    /// The certificate for the port's host name, once it has been issued.
    pub named: Option<Issued>,
}

/// The dashboard's server, which `shoal ui` runs too. It is one more client of the API, and has no
/// rights of its own.
///
/// For a request without a login, the server gets no `Connect`, and serves only the dashboard's
/// static files.
pub type ServePage =
    fn(Request<PageBody>, Option<Connect>) -> BoxFuture<'static, Response<PageBody>>;

type PageBody = UnsyncBoxBody<Bytes, io::Error>;

/// Opens a connection to the API on which every request counts as sent with the browser's
/// credential.
pub(super) type Connect = Arc<dyn Fn() -> io::Result<UnixStream> + Send + Sync>;
