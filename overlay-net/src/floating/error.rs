//! Errors about floating addresses.

use crate::{LocalNetError, NftError};
use std::io;

/// Why an order about floating addresses was not carried out.
#[derive(Debug, thiserror::Error)]
pub enum FloatingError {
    #[error("the node has newer orders about floating addresses")]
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
