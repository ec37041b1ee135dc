//! Logins that a task binds to its connection: NTLM, and Negotiate (RFC 4559).
//!
//! After such a login, the task serves every further request on that connection as that user. So
//! the connection is kept for the client that logged in, or it is closed. It never serves anybody
//! else.

use hyper::header::{self, HeaderMap};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The beginnings of such schemes, in lower case. Windows also has `Nego2`, `Kerberos` and `PKU2U`.
const SCHEMES: [&[u8]; 4] = [b"ntlm", b"nego", b"kerberos", b"pku2u"];

/// Whether a request has credentials of such a scheme, as the most lenient task reads them.
pub(crate) fn binds_connection(headers: &HeaderMap) -> bool {
    crate::headers::items(headers, header::AUTHORIZATION).any(|item| {
        let begins_with = |scheme: &&[u8]| {
            item.get(..scheme.len()).is_some_and(|start| start.eq_ignore_ascii_case(scheme))
        };
        SCHEMES.iter().any(begins_with)
    })
}

/// One connection of a client. No two have the same, for as long as the proxy runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Owner(u64);

/// What the connection of one client has begun to log in to.
#[derive(Default)]
pub(crate) struct Login(Mutex<Option<Binding>>);

#[derive(Clone)]
pub(crate) struct Binding {
    pub(crate) owner: Owner,
    /// The token of the task that was asked last. The steps of a login must all reach one task.
    pub(crate) task: Option<Vec<u8>>,
}

impl Login {
    /// `None` until a request has begun such a login. All later requests of the client have the
    /// binding too.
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
