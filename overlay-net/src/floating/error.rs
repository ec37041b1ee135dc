//! Errors about floating IPs.

use crate::{LocalNetError, NftError};
use std::io;

/// Why an order about floating IPs was not carried out.
#[derive(Debug, thiserror::Error)]
pub enum FloatingError {
    #[error("the node has already received a newer assignment of floating IPs")]
    Outdated,
    #[error("failed to open a netlink socket")]
    Netlink(#[source] io::Error),
    #[error(transparent)]
    Link(#[from] LocalNetError),
    #[error("failed to use a raw socket on `{link}`")]
    Socket {
        link: String,
        #[source]
        err: io::Error,
    },
    #[error("failed to change the packet filter")]
    Filter(#[from] NftError),
}
