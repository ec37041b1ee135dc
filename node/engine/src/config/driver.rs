//! The kinds of local networks.

use serde::{Deserialize, Serialize};

/// The kind of a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Driver {
    #[default]
    Bridge,
    Macvlan,
    Ipvlan,
    Overlay,
    Host,
    /// The driver of the `none` network, and of configuration-only networks.
    Null,
}

impl Driver {
    /// Returns the driver's name in Docker's API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Bridge => "bridge",
            Self::Macvlan => "macvlan",
            Self::Ipvlan => "ipvlan",
            Self::Overlay => "overlay",
            Self::Host => "host",
            Self::Null => "null",
        }
    }
}
