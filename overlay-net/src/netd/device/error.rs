//! Errors of the userspace device.

use std::io;

/// Why a command to the userspace device failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UserDeviceError {
    /// The link could not be created.
    #[error("failed to open the TUN device `{name}`")]
    Tun {
        name: String,
        #[source]
        err: io::Error,
    },
    /// The link can't be configured.
    #[error("failed to set up the link `{name}`")]
    Link {
        name: String,
        #[source]
        err: rtnetlink::Error,
    },
    /// The port is in use.
    #[error("failed to open UDP port {port} for WireGuard")]
    Port {
        port: u16,
        #[source]
        err: io::Error,
    },
    /// The packet thread or its event descriptor could not be created.
    #[error("failed to start the packet thread")]
    Thread(#[source] io::Error),
    /// The request has a different name than the existing device, which can't be renamed.
    #[error("device `{present}` already exists and can't be changed to `{wanted}`")]
    OtherName { present: String, wanted: String },
    /// The packet thread has exited, or is far behind with its commands.
    #[error("the packet thread does not respond")]
    Silent,
    /// There is no device to add peers to.
    #[error("the device does not exist")]
    NoDevice,
}

impl UserDeviceError {
    /// The kernel's error number.
    pub(crate) fn errno(&self) -> Option<i32> {
        match self {
            Self::Tun { err, .. } | Self::Port { err, .. } | Self::Thread(err) => {
                err.raw_os_error()
            }
            Self::Link { err, .. } => match err {
                rtnetlink::Error::NetlinkError(message) => Some(-message.code),
                _ => None,
            },
            Self::OtherName { .. } | Self::Silent | Self::NoDevice => None,
        }
    }
}
