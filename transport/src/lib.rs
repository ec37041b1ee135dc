//! How nodes talk to each other: QUIC with mutual TLS 1.3, certificates, join tokens, and remote
//! calls on streams.
//!
//! One call is one bidirectional stream. Its first bytes are [`stream::TRANSPORT_VERSION`] and the
//! number of the method. QUIC comes from quinn, TLS from rustls with ring, and the encoding of
//! certificates from x509-cert.
//!
//! # Modules
//!
//! * [`rpc::Connector`] and [`rpc::RpcHandler`] make and serve calls. [`endpoint::Endpoint`]
//!   implements them over QUIC. [`stream::RpcStream`] works over any pair of byte streams, so the
//!   simulation can supply a network of its own.
//! * [`query`] sends a typed query to a node. [`feed`] keeps a node's long-lived stream to the
//!   current leader open.
//! * `caller` checks the rights of a caller, and `limits` bounds the memory and the time that its
//!   frames may take.
//! * `identity`, `files`, `token`, `join` and `renewal` cover a node's certificate, from joining to
//!   renewal.
//! * `ca` signs certificates, and `external` asks a CA outside the cluster to sign them.
//!   `import` reads a CA that a user supplies, and `root_key` has the kinds of key that a
//!   root may have.
//! * [`tunnel`] is a protocol that runs inside other connections. It is here because both the
//!   client and the API speak it.
//! * [`login_text`] has the texts with which people log in at the access port: tokens and links.
//! * [`websocket`] is the framing for a client that is attached to a container. It does no I/O.
//!
//! # What it never does
//!
//! This crate knows nothing of services and tasks. It keeps no global state, so many endpoints can
//! live in one process. It never resumes a TLS session, because that would skip the check of the
//! peer's certificate.
//!
//! # Invariants
//!
//! * The server checks the caller against [`shoal_model::rpc::Method::access`] before a handler
//!   sees a byte, and again for every frame ([`Caller`]).
//! * Rights are tied to a key, and the handler reports which rights a key currently has. A
//!   connection that loses any of its rights is closed.
//! * The frames of one worker share one budget of memory, however many connections it opens.
//! * A peer without a certificate of the cluster may only call `Join` and `Readmit`. Apart from
//!   their answers, it learns only the version of the transport.
//! * The issuer sets the subject of a certificate. Of a signing request, only the key is used.
#![forbid(unsafe_code)]

pub mod ca;
mod caller;
mod congestion;
pub mod endpoint;
pub mod external;
pub mod feed;
pub mod files;
pub mod identity;
pub mod import;
pub mod join;
pub mod limits;
pub mod login_text;
mod pool;
pub mod query;
pub mod renewal;
mod root_key;
pub mod rpc;
mod send_half;
mod server;
pub mod stream;
mod timers;
mod tls;
pub mod token;
pub mod tunnel;
pub mod unauthenticated;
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
