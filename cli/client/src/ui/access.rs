//! Access control for the dashboard's server. Listening on loopback is no protection: other users,
//! containers in the host's network, and any site that is open in the browser can all send requests
//! to it.

use super::answer::Failure;
use hyper::header::{AUTHORIZATION, HOST, ORIGIN, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use hyper::{HeaderMap, Method, StatusCode};
use std::cell::RefCell;
use std::net::SocketAddr;
use subtle::ConstantTimeEq as _;

/// The server's address and its secrets, which live only as long as the process.
pub(super) struct Access {
    host: String,
    /// The current one-time login code. It is part of a URL, and so ends up in the browser's
    /// history.
    code: RefCell<String>,
    /// The token that a browser sends once it has logged in. It is not a cookie, because cookies
    /// ignore ports, so every other server on 127.0.0.1 would get it.
    token: String,
}

impl Access {
    pub(super) fn new(address: SocketAddr) -> Self {
        Self { host: address.to_string(), code: RefCell::new(secret()), token: secret() }
    }

    /// Returns the login URL. The code is in the fragment, which is never sent to a server, and is
    /// never part of a `Referer`.
    pub(super) fn link(&self) -> String {
        format!("http://{}/#code={}", self.host, self.code.borrow())
    }

    /// Rejects cross-site requests. With DNS rebinding, a site's own name resolves to loopback, so
    /// its requests are same-origin, and only the `Host` header reveals them.
    pub(super) fn check_origin(&self, method: &Method, headers: &HeaderMap) -> Result<(), Failure> {
        let origin = format!("http://{}", self.host);
        let only_reads =
            matches!(*method, Method::GET | Method::HEAD) && !headers.contains_key(UPGRADE);
        let is_own = headers.get(ORIGIN).map_or(only_reads, |given| *given == origin);
        if is_own && headers.get(HOST).is_some_and(|given| *given == self.host) {
            return Ok(());
        }
        let message = format!("only the page at `{origin}` may use this server");
        Err(Failure::new(StatusCode::FORBIDDEN, message))
    }

    /// Exchanges the code for the token, and makes a new code.
    pub(super) fn log_in(&self, code: &str) -> Result<&str, Failure> {
        if !is_same(code, &self.code.borrow()) {
            let message = "this link was used already: open the last one that `shoal ui` printed";
            return Err(Failure::needs_login(message));
        }
        self.code.replace(secret());
        Ok(&self.token)
    }

    /// Checks the token. A script can't add headers to a WebSocket request, so a WebSocket sends
    /// the token as one of its subprotocols.
    pub(super) fn check_token(&self, headers: &HeaderMap) -> Result<(), Failure> {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or("");
        let mut offered = text(SEC_WEBSOCKET_PROTOCOL).split(',');
        let offered = offered.find_map(|protocol| protocol.trim().strip_prefix("bearer."));
        let given = text(AUTHORIZATION).strip_prefix("Bearer ").or(offered);
        if given.is_some_and(|given| is_same(given, &self.token)) {
            return Ok(());
        }
        Err(Failure::needs_login(
            "you are not logged in: open the last link that `shoal ui` printed",
        ))
    }
}

fn secret() -> String {
    hex::encode(rand::random::<[u8; 16]>())
}

fn is_same(given: &str, secret: &str) -> bool {
    given.as_bytes().ct_eq(secret.as_bytes()).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::header::HeaderName;

    fn access() -> Access {
        Access::new("127.0.0.1:4000".parse().unwrap())
    }

    /// Builds headers from a string of the form `NAME=VALUE|…`.
    fn headers(text: &str) -> HeaderMap {
        let pairs = text.split('|').filter_map(|pair| pair.split_once('='));
        pairs
            .map(|(name, value)| (name.parse::<HeaderName>().unwrap(), value.parse().unwrap()))
            .collect()
    }

    #[test]
    fn only_the_own_host_and_origin_pass() {
        for (method, text, passes) in [
            (Method::GET, "host=127.0.0.1:4000", true),
            (Method::POST, "host=127.0.0.1:4000|origin=http://127.0.0.1:4000", true),
            (Method::POST, "host=127.0.0.1:4000", false),
            (Method::GET, "host=127.0.0.1:4000|upgrade=websocket", false),
            (Method::GET, "host=127.0.0.1:4000|origin=http://127.0.0.1:40000", false),
            (Method::GET, "host=127.0.0.1:4000|origin=null", false),
            (Method::GET, "host=rebound.example:4000", false),
            (Method::GET, "", false),
        ] {
            assert_eq!(access().check_origin(&method, &headers(text)).is_ok(), passes, "{text}");
        }
    }

    #[test]
    fn a_code_works_once_and_is_no_token() {
        let access = access();
        let code = access.link().split_once('=').unwrap().1.to_owned();
        let passes = |text: String| access.check_token(&headers(&text)).is_ok();
        assert!(!passes(format!("authorization=Bearer {code}")));
        assert_eq!(access.log_in("").unwrap_err().status, 401);
        let token = access.log_in(&code).unwrap();
        assert!(access.log_in(&code).is_err() && access.log_in(token).is_err());
        assert!(passes(format!("authorization=Bearer {token}")));
        assert!(passes(format!("sec-websocket-protocol=shoal, bearer.{token}")));
        assert!(!passes(format!("cookie={token}")) && !passes("authorization=Bearer ".to_owned()));
    }
}
