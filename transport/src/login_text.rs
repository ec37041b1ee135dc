//! Formats and parses the strings that users share: tokens, the address of an access port, and
//! invitation links.
//!
//! Each carries the *pin*, the SHA-256 of the port's root certificate in hexadecimal. A client uses
//! it to authenticate the cluster before it sends any credential.

use std::fmt;

const TOKEN_PREFIX: &str = "shoal_";
/// The number of hexadecimal digits in a pin, and in a secret.
const HEX_DIGITS: usize = 64;
const HTTPS_PORT: u16 = 443;

/// The text of a token. `pin` and `secret` have 64 hexadecimal digits each.
pub fn token(pin: &str, secret: &str) -> String {
    format!("{TOKEN_PREFIX}{pin}_{secret}")
}

/// The audience that a CI system must put into a job's token for the cluster with this pin.
pub fn audience(pin: &str) -> String {
    format!("shoal:{pin}")
}

/// The pin in a token. `None` if the text is no whole token.
pub fn pin_of_token(text: &str) -> Option<&str> {
    let (pin, secret) = text.strip_prefix(TOKEN_PREFIX)?.split_once('_')?;
    (is_hex(pin) && is_hex(secret)).then_some(pin)
}

/// `shoal://HOST:PORT/PIN/SECRET` for an invitation. Without the secret, and perhaps the pin, it is
/// only an address.
#[derive(Clone, PartialEq, Eq)]
pub struct Link {
    /// `HOST:PORT`.
    pub authority: String,
    pub pin: Option<String>,
    pub invitation: Option<String>,
}

impl Link {
    /// Parses a link. Also accepts `https://`, `tcp://` or no scheme. Returns `None` for anything
    /// else, such as a truncated link.
    pub fn parse(text: &str) -> Option<Self> {
        let (scheme, rest) = text.trim().split_once("://").unwrap_or(("shoal", text.trim()));
        let usual_port = match scheme {
            "https" => HTTPS_PORT,
            "shoal" | "tcp" => shoal_model::access::port::DEFAULT_PORT,
            _ => return None,
        };
        let mut parts = rest.trim_end_matches('/').split('/');
        let authority = authority(parts.next()?, usual_port)?;
        let (pin, invitation) = (parts.next(), parts.next());
        (parts.next().is_none() && pin.into_iter().chain(invitation).all(is_hex)).then(|| Self {
            authority,
            pin: pin.map(str::to_owned),
            invitation: invitation.map(str::to_owned),
        })
    }

    /// The whole link, with its secret.
    pub fn to_text(&self) -> String {
        let parts = self.pin.iter().chain(&self.invitation);
        parts.fold(format!("shoal://{}", self.authority), |text, part| format!("{text}/{part}"))
    }
}

impl fmt::Debug for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Link").field("authority", &self.authority).finish_non_exhaustive()
    }
}

fn authority(text: &str, usual_port: u16) -> Option<String> {
    let (host, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
        Some((host, port)) => (host, port.parse::<u16>().ok()?),
        None => (text, usual_port),
    };
    let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    let is_valid = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.bytes().all(is_name_byte),
    };
    is_valid.then(|| format!("{host}:{port}"))
}

fn is_hex(text: &str) -> bool {
    text.len() == HEX_DIGITS && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_or_token_that_was_cut_short_is_refused() {
        let (pin, secret) = ("a".repeat(HEX_DIGITS), "1".repeat(HEX_DIGITS));
        let link = format!("shoal://[2001:db8::1]:7443/{pin}/{secret}");
        assert_eq!(Link::parse(&link).unwrap().to_text(), link);
        assert_eq!(Link::parse(&link[..link.len() - 1]), None);
        let whole = token(&pin, &secret);
        assert_eq!(pin_of_token(&whole), Some(pin.as_str()));
        assert_eq!(pin_of_token(&whole[..whole.len() - 1]), None);
    }

    #[test]
    fn port_follows_from_the_scheme() {
        let authority = |text: &str| Link::parse(text).map(|link| link.authority);
        assert_eq!(authority("a.example.com").unwrap(), "a.example.com:7443");
        assert_eq!(authority("https://a.example.com/").unwrap(), "a.example.com:443");
        assert_eq!(authority("tcp://10.0.0.1:9").unwrap(), "10.0.0.1:9");
        for wrong in ["", "ssh://a", "unix:///run/a.sock", "http://a", "me@a", "a:b", "a/b"] {
            assert_eq!(authority(wrong), None, "{wrong}");
        }
    }
}
