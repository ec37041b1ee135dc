//! The ports that a container exposes. Exposing a port does not publish it. It only tells a proxy
//! that reads Docker's API which ports the container listens on.

use crate::primitives::protocol::Protocol;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A port or a range of ports, as in Compose's `expose`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExposedPorts {
    pub first: u16,
    pub last: u16,
    pub protocol: Protocol,
}

impl ExposedPorts {
    /// The syntax that [`Self::parse`] accepts, for use in messages.
    pub const FORM: &str = "PORT[-PORT][/udp]";

    /// `None` if the text does not have the [form](Self::FORM).
    pub fn parse(text: &str) -> Option<Self> {
        let (ports, word) = text.split_once('/').unwrap_or((text, "tcp"));
        let protocol = [Protocol::Tcp, Protocol::Udp]
            .into_iter()
            .find(|protocol| protocol.as_str().eq_ignore_ascii_case(word))?;
        let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
        let (first, last): (u16, u16) = (first.parse().ok()?, last.parse().ok()?);
        (1..=last).contains(&first).then_some(Self { first, last, protocol })
    }
}

impl fmt::Display for ExposedPorts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.first)?;
        if self.last != self.first {
            write!(f, "-{}", self.last)?;
        }
        write!(f, "/{}", self.protocol.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::ExposedPorts;

    #[test]
    fn exposed_ports_are_a_port_or_a_rising_range() {
        let shown = |text| ExposedPorts::parse(text).map(|ports| ports.to_string());
        assert_eq!(shown("80").as_deref(), Some("80/tcp"));
        assert_eq!(shown("53-55/UDP").as_deref(), Some("53-55/udp"));
        for wrong in ["", "0", "81-80", "80:80", "65536", "80/sctp"] {
            assert_eq!(shown(wrong), None, "{wrong}");
        }
    }
}
