//! How nodes talk: QUIC with mutual TLS 1.3, certificates, join tokens, and remote calls on streams.
//!
//! One call is one bidirectional stream; its first bytes are [`stream::TRANSPORT_VERSION`] and the method's number. The
//! server checks the caller's rights against the one table of [`shoal_model::rpc::Method::access`] before a handler
//! sees anything, and again for every frame ([`Caller`]). A peer without a certificate of the cluster may call the open methods and gets nothing else.
//! This crate is unaware of services and tasks, and keeps no global state: several endpoints live in one process.
//!
//! [`rpc::Connector`] and [`rpc::RpcHandler`] are the seam "network" of the simulation: [`stream::RpcStream`] works
//! over any pair of byte streams, [`endpoint::Endpoint`] is the implementation over QUIC.
//!
//! [`tunnel`] runs inside other connections. It is here because the client speaks it too.
//! [`websocket`] is the framing of an attached client of the API.
#![forbid(unsafe_code)]

pub mod ca;
mod caller;
pub mod endpoint;
pub mod external;
pub mod files;
pub mod identity;
pub mod import;
pub mod join;
pub mod limits;
mod pool;
pub mod renewal;
mod root_key;
pub mod rpc;
mod server;
pub mod stream;
mod tls;
pub mod token;
pub mod tunnel;
mod unauthenticated;
pub mod websocket;
mod workers;
mod x509;

pub use caller::Caller;
pub use endpoint::{Endpoint, EndpointOptions};
pub use identity::{Identity, IdentityHandle, NodeKey, PeerIdentity};
pub use join::join;
pub use rpc::{CallError, Connector, Expect, Peer, RpcHandler, TransportError, call};
pub use stream::{RpcReceiver, RpcSender, RpcStream, StreamError};
pub use token::JoinToken;
pub use x509::{X509Error, common_name};
