//! The HTTP client for registries and downloads: proxies, TLS, redirects, and bounds on time and
//! size.
//!
//! A URL is parsed only once, so a credential goes to the same server that it was chosen for. An
//! `Authorization` header never follows a redirect to another server. A [`Reach`] stops a client
//! from connecting to non-public servers.
//!
//! [`exchange()`] sends one request on a connection that the caller has made.
#![forbid(unsafe_code)]

mod address;
mod certificates;
mod client;
mod connector;
mod download;
mod error;
mod exchange;
mod payload;
mod proxies;
mod reach;

pub use address::{is_loopback, mask_credentials, parse_url, resolve};
pub use certificates::Certificates;
pub use client::{Client, Request, next_chunk, read_body, successful};
pub use connector::{Trust, system_authorities};
pub use download::{Download, download, login};
pub use error::RequestError;
pub use exchange::exchange;
pub use payload::{OnSent, Payload};
pub use proxies::Proxies;
pub use reach::Reach;
pub use url::Url;
