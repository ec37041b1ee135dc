//! Connection-based authentication: NTLM and Negotiate (RFC 4559).
//!
//! After such a login, the task serves every further request on that connection as that user. So
//! the connection is kept for the client that logged in, or it is closed. It never serves anybody
//! else.

use hyper::header::{self, HeaderMap};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The lowercase prefixes of the connection-based schemes. Windows also has `Nego2`, `Kerberos` and
/// `PKU2U`.
const SCHEMES: [&[u8]; 4] = [b"ntlm", b"nego", b"kerberos", b"pku2u"];

/// Whether a request has credentials of a connection-based scheme, as the most lenient server would
/// parse them.
pub(crate) fn binds_connection(headers: &HeaderMap) -> bool {
    crate::headers::items(headers, header::AUTHORIZATION).any(|item| {
        let begins_with = |scheme: &&[u8]| {
            item.get(..scheme.len()).is_some_and(|start| start.eq_ignore_ascii_case(scheme))
        };
        SCHEMES.iter().any(begins_with)
    })
}

/// Identifies one client connection. It is unique for the lifetime of the proxy.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Owner(u64);

/// The state of connection-based authentication on one client connection.
#[derive(Default)]
pub(crate) struct Login(Mutex<Option<Binding>>);

#[derive(Clone)]
pub(crate) struct Binding {
    pub(crate) owner: Owner,
    /// The token of the task that got the last request. All steps of a login must reach the same
    /// task.
    pub(crate) task: Option<Vec<u8>>,
}

impl Login {
    /// Returns `None` until a request has started a connection-based login. From then on, all of
    /// the client's requests get the binding.
    pub(crate) fn binding(&self, is_login: bool) -> Option<Binding> {
        static OWNERS: AtomicU64 = AtomicU64::new(0);
        let mut binding = self.0.lock();
        if is_login && binding.is_none() {
            *binding = Some(Binding { owner: Owner(OWNERS.fetch_add(1, Relaxed)), task: None });
        }
        binding.clone()
    }

    pub(crate) fn stay_with(&self, token: &str) {
        if let Some(binding) = &mut *self.0.lock() {
            binding.task = Some(token.into());
        }
    }
}
