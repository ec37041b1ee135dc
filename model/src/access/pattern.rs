//! The patterns in a grant: stacks, host names and ports.

use crate::primitives::error::printable;
use crate::route::Host;
use crate::spec::Protocol;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

pub(super) const STACK_PATTERN_BYTES_MAX: usize = 64;
/// The maximum length of invalid input that an error message quotes.
const QUOTED_CHARS_MAX: usize = 80;

/// An error from parsing a part of a grant.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GrantError {
    #[error("`{0}` is not a role: use `viewer`, `deployer` or `admin`")]
    Role(String),
    #[error(
        "`{0}` is not a stack pattern: use a name such as `shop`, a prefix such as `shop*`, or `*`"
    )]
    Stack(String),
    #[error(
        "`{0}` is not a host pattern: use a name such as `shop.example.com`, or `*.example.com` for all \
         names below it"
    )]
    Host(String),
    #[error("`{0}` is not a port or a port range: use `8080`, `9000-9100` or `53/udp`")]
    Port(String),
}

pub(super) fn quoted(text: &str) -> String {
    printable(text, QUOTED_CHARS_MAX)
}

/// A stack name, or a name prefix followed by `*`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct StackPattern(String);

impl StackPattern {
    /// Whether the pattern matches the stack with this name.
    pub fn matches(&self, stack: &str) -> bool {
        self.prefix().map_or(self.0 == stack, |prefix| stack.starts_with(prefix))
    }

    /// The prefix that the pattern matches. `None` if the pattern is an exact name.
    pub(super) fn prefix(&self) -> Option<&str> {
        self.0.strip_suffix('*')
    }

    /// The pattern as the user wrote it.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for StackPattern {
    type Err = GrantError;

    fn from_str(text: &str) -> Result<Self, GrantError> {
        let name = text.strip_suffix('*').unwrap_or(text);
        let is_valid = (1..=STACK_PATTERN_BYTES_MAX).contains(&text.len())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        if is_valid { Ok(Self(text.to_owned())) } else { Err(GrantError::Stack(quoted(text))) }
    }
}

impl fmt::Display for StackPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A host name, or `*.` and a domain for all names below that domain, at any depth.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct HostPattern(Host);

impl HostPattern {
    /// Whether the pattern matches every name that `host` stands for.
    pub fn covers(&self, host: &Host) -> bool {
        let below = self.0.as_str().strip_prefix('*');
        below.map_or(self.0 == *host, |domain| host.as_str().ends_with(domain))
    }

    /// The pattern in lower case.
    pub fn as_str(&self) -> &str {
        self.0.as_str()
    }
}

impl FromStr for HostPattern {
    type Err = GrantError;

    fn from_str(text: &str) -> Result<Self, GrantError> {
        text.parse().ok().map(Self).ok_or_else(|| GrantError::Host(quoted(text)))
    }
}

impl fmt::Display for HostPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Published ports of one protocol, with both ends included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PortRange {
    pub protocol: Protocol,
    pub first: u16,
    pub last: u16,
}

impl PortRange {
    /// Whether the range contains this port.
    pub fn contains(self, protocol: Protocol, port: u16) -> bool {
        self.protocol == protocol && (self.first..=self.last).contains(&port)
    }
}

impl FromStr for PortRange {
    type Err = GrantError;

    fn from_str(text: &str) -> Result<Self, GrantError> {
        let refuse = || GrantError::Port(quoted(text));
        let (numbers, protocol) = match text.split_once('/') {
            None => (text, Protocol::Tcp),
            Some((numbers, "tcp")) => (numbers, Protocol::Tcp),
            Some((numbers, "udp")) => (numbers, Protocol::Udp),
            Some(_) => return Err(refuse()),
        };
        let (first, last) = numbers.split_once('-').unwrap_or((numbers, numbers));
        match (first.parse::<u16>(), last.parse::<u16>()) {
            (Ok(first @ 1..), Ok(last)) if first <= last => Ok(Self { protocol, first, last }),
            _ => Err(refuse()),
        }
    }
}

impl fmt::Display for PortRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.first)?;
        if self.last != self.first {
            write!(f, "-{}", self.last)?;
        }
        match self.protocol {
            Protocol::Tcp => Ok(()),
            Protocol::Udp => f.write_str("/udp"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_final_star_makes_a_prefix() {
        let matches =
            |pattern: &str, stack| pattern.parse::<StackPattern>().unwrap().matches(stack);
        assert!(matches("shop", "shop") && matches("shop*", "shop") && matches("shop*", "shop-2"));
        assert!(!matches("shop", "shop-2") && !matches("shop*", "sho") && !matches("shop", "Shop"));
        assert!(matches("*", "any"));
        for wrong in ["", "**", "*shop", "s*p", "a b", "a/b"] {
            assert!(wrong.parse::<StackPattern>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn wildcard_covers_the_names_below_its_domain_and_no_others() {
        let covers = |pattern: &str, host: &str| {
            pattern.parse::<HostPattern>().unwrap().covers(&host.parse().unwrap())
        };
        for host in ["a.example.com", "a.b.example.com", "*.example.com", "*.b.example.com"] {
            assert!(covers("*.example.com", host), "{host}");
        }
        for host in ["example.com", "anexample.com", "*.com", "a.example.com.evil.org"] {
            assert!(!covers("*.example.com", host), "{host}");
        }
        assert!(covers("Shop.example.com", "shop.example.com"));
        assert!(!covers("shop.example.com", "*.example.com"));
    }

    #[test]
    fn ports_survive_their_text() {
        for text in ["8080", "9000-9100", "53/udp"] {
            assert_eq!(text.parse::<PortRange>().unwrap().to_string(), text);
        }
        for wrong in ["", "0", "9-8", "70000", "53/sctp", "1-"] {
            assert!(wrong.parse::<PortRange>().is_err(), "{wrong}");
        }
        assert!(!"53".parse::<PortRange>().unwrap().contains(Protocol::Udp, 53));
    }
}
