//! Parses and validates ssh destinations.

use shoal_wire::docker::node::Node;
use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

/// The label of a node that says where ssh reaches its machine, as `[USER@]HOST[:PORT]`.
pub(crate) const SSH_LABEL: &str = "shoal.ssh";
/// The maximum length of a DNS name.
const NAME_BYTES_MAX: usize = 253;

/// `[USER@]HOST[:PORT]`. The text may come from a node's label or address, and `ssh` passes user
/// and host to the shell of a `ProxyCommand`. So neither may contain shell metacharacters, or look
/// like an option.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Destination {
    pub(crate) user: Option<String>,
    pub(crate) host: String,
    pub(crate) port: Option<u16>,
}

#[derive(Debug, PartialEq, thiserror::Error)]
#[error("expected [USER@]HOST[:PORT], with names made of letters, digits, `.`, `_` and `-`")]
pub(crate) struct InvalidDestination;

impl Destination {
    /// Returns the ssh destination in a node's label. A node that was joined manually has no label,
    /// so its address is tried, with `user`.
    pub(crate) fn of_node(node: &Node, user: Option<&str>) -> Result<Self, InvalidDestination> {
        match node.spec.labels.get(SSH_LABEL) {
            Some(label) => label.parse(),
            None => Ok(Self { user: user.map(str::to_owned), ..node.status.addr.parse()? }),
        }
    }

    /// Returns the `ssh` arguments that identify the machine. They come directly before the remote
    /// command.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let user = self.user.iter().map(|user| format!("-l{user}"));
        let port = self.port.map(|port| format!("-p{port}"));
        user.chain(port).chain(["--".to_owned(), self.host.clone()]).collect()
    }

    /// The address of the machine's daemon, for `--host` or a context.
    pub(crate) fn url(&self) -> String {
        format!("ssh://{self}")
    }
}

impl FromStr for Destination {
    type Err = InvalidDestination;

    fn from_str(text: &str) -> Result<Self, InvalidDestination> {
        let text = text.strip_prefix("ssh://").unwrap_or(text);
        let (user, place) = text.rsplit_once('@').map_or((None, text), |it| (Some(it.0), it.1));
        let (host, port) = match place.rsplit_once(':') {
            Some((host, port)) if ipv6(place).is_none() => {
                (host, Some(port.parse().map_err(|_| InvalidDestination)?))
            }
            _ => (place, None),
        };
        let host = ipv6(host).or(is_name(host).then_some(host)).ok_or(InvalidDestination)?;
        if !user.is_none_or(|user| user.split('@').all(is_name)) {
            return Err(InvalidDestination);
        }
        Ok(Self { user: user.map(str::to_owned), host: host.to_owned(), port })
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.user.iter().try_for_each(|user| write!(f, "{user}@"))?;
        match ipv6(&self.host) {
            Some(address) => write!(f, "[{address}]")?,
            None => f.write_str(&self.host)?,
        }
        self.port.iter().try_for_each(|port| write!(f, ":{port}"))
    }
}

/// Returns the IPv6 address without its brackets, or `None` if `text` is not such an address.
fn ipv6(text: &str) -> Option<&str> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    bare.parse::<Ipv6Addr>().is_ok().then_some(bare)
}

fn is_name(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=NAME_BYTES_MAX).contains(&text.len())
        && !text.starts_with('-')
        && text.bytes().all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destinations_keep_their_parts() {
        for (text, shown, arguments) in [
            ("web-1", "web-1", "-- web-1"),
            ("ssh://me@a.example:2222", "me@a.example:2222", "-lme -p2222 -- a.example"),
            ("me@corp@10.0.0.1", "me@corp@10.0.0.1", "-lme@corp -- 10.0.0.1"),
            ("2001:db8::1", "[2001:db8::1]", "-- 2001:db8::1"),
            ("me@[::1]:22", "me@[::1]:22", "-lme -p22 -- ::1"),
        ] {
            let destination: Destination = text.parse().unwrap();
            assert_eq!(destination.arguments().join(" "), arguments);
            assert_eq!(destination.to_string(), shown);
            assert_eq!(shown.parse(), Ok(destination));
        }
    }

    #[test]
    fn nothing_can_become_an_option_or_a_command() {
        let hostile =
            ["-oProxyCommand=x", "-v@a", "a;b", "a b", "$(x)@a", "`x`", "a\n", "%h", "a/b"];
        for text in hostile.into_iter().chain(["", "@a", "me@", "a:", "a:65536", "[a]"]) {
            assert_eq!(text.parse::<Destination>(), Err(InvalidDestination), "{text:?}");
        }
    }
}
