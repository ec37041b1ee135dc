//! Decides which headers are forwarded, and which the proxy sets. Does no I/O.
//!
//! *Invariant:* all headers that a client may not send are removed before the proxy sets any, so
//! that listing a header in `Connection` can't remove one that the proxy has set.

use hyper::StatusCode;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use ipnet::IpNet;
use std::net::IpAddr;

pub(crate) const FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(crate) const PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub(crate) const HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
pub(crate) const PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
pub(crate) const PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");
pub(crate) const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// The comma-separated items of all headers called `name`.
pub(crate) fn items(
    headers: &HeaderMap,
    name: HeaderName,
) -> impl DoubleEndedIterator<Item = &[u8]> {
    let values = headers.get_all(name).into_iter();
    values.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

pub(crate) fn has_item(headers: &HeaderMap, name: HeaderName, item: &str) -> bool {
    items(headers, name).any(|found| found.eq_ignore_ascii_case(item.as_bytes()))
}

/// The type of a message's body, without its parameters. It is empty if the message names none.
pub(crate) fn media_type(headers: &HeaderMap) -> &str {
    let value = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let value = value.unwrap_or_default();
    value[..value.bytes().position(|byte| byte == b';').unwrap_or(value.len())].trim_ascii()
}

/// Whether the response is an event stream or an image stream. Such a stream never ends on its own,
/// and its client reconnects.
pub(crate) fn is_endless(headers: &HeaderMap) -> bool {
    let media_type = media_type(headers);
    ["text/event-stream", "multipart/x-mixed-replace"]
        .iter()
        .any(|endless| media_type.eq_ignore_ascii_case(endless))
}

/// Whether the response is a page, that is, useful only when it is complete. Any other body may be
/// a stream, which may pause indefinitely.
pub(crate) fn is_page(response: &hyper::Response<impl hyper::body::Body>) -> bool {
    let body = response.body();
    response.status().is_success()
        && !body.is_end_stream()
        && (body.size_hint().exact().is_some()
            || media_type(response.headers()).eq_ignore_ascii_case("text/html"))
}

/// Tells caches that a response depends on the request's header `name`.
pub(crate) fn vary(headers: &mut HeaderMap, name: &'static str) {
    if !has_item(headers, header::VARY, name) && !has_item(headers, header::VARY, "*") {
        headers.append(header::VARY, HeaderValue::from_static(name));
    }
}

/// Marks a response as `private` for caches, after the proxy has added cookies to it. They may hold
/// a session, which a shared cache would give to the next client.
pub(crate) fn make_private(headers: &mut HeaderMap) {
    let is_for_shared_caches = |directive: &[u8]| {
        let name = directive.split(|byte| *byte == b'=').next().unwrap_or_default();
        ["", "public", "private", "s-maxage"]
            .iter()
            .any(|shared| name.eq_ignore_ascii_case(shared.as_bytes()))
    };
    let mut value = b"private".to_vec();
    for directive in items(headers, header::CACHE_CONTROL) {
        if !is_for_shared_caches(directive) {
            value.extend_from_slice(b", ");
            value.extend_from_slice(directive);
        }
    }
    let value = HeaderValue::from_bytes(&value).unwrap_or(HeaderValue::from_static("private"));
    headers.insert(header::CACHE_CONTROL, value);
    // These headers are removed, because a cache that supports one of them gives it precedence over
    // `Cache-Control`.
    remove_if(headers, |name| {
        name.as_str().ends_with("-cache-control")
            || matches!(name.as_str(), "surrogate-control" | "x-accel-expires")
    });
}

/// Whether the body's framing is unambiguous, so that every parser reads it the same way.
pub fn is_plainly_framed(headers: &HeaderMap) -> bool {
    let mut codings = items(headers, header::TRANSFER_ENCODING);
    codings.next().is_none_or(|first| first.eq_ignore_ascii_case(b"chunked"))
        && codings.next().is_none()
}

fn is_hop_by_hop(name: &HeaderName) -> bool {
    matches!(
        name.as_str(),
        "connection"
            | "keep-alive"
            | "proxy-connection"
            | "proxy-authenticate"
            | "proxy-authorization"
            | "te"
            | "transfer-encoding"
            | "upgrade"
            | "http2-settings"
    )
}

/// Whether a backend could confuse `name` with `other`. CGI and its successors turn every
/// punctuation character into `_`.
pub(crate) fn is_alias(name: &str, other: &str) -> bool {
    name.len() == other.len()
        && std::iter::zip(name.bytes(), other.bytes())
            .all(|(a, b)| a == b || !(a.is_ascii_alphanumeric() || b.is_ascii_alphanumeric()))
}

/// Whether a backend could mistake `name` for a header that a proxy has set.
fn is_claim(name: &str) -> bool {
    name.get(..12).is_some_and(|start| is_alias(start, "x-forwarded-"))
        || is_alias(name, "x-real-ip")
        || is_alias(name, "x-shoal-request-id")
        || (is_alias(name, "x-request-id") && name != "x-request-id")
        || name == "forwarded"
}

pub(crate) fn remove_if(headers: &mut HeaderMap, unwanted: impl Fn(&HeaderName) -> bool) {
    let names: Vec<_> = headers.keys().filter(|name| unwanted(name)).cloned().collect();
    for name in names {
        headers.remove(name);
    }
}

/// Whether `name`, a header that authentication sets, must be removed from client requests. There
/// are two exceptions: the client's own credentials, which are not forged, and headers that the
/// proxy sets itself.
pub(crate) fn is_forgeable(name: &HeaderName) -> bool {
    !is_claim(name.as_str())
        && ![header::AUTHORIZATION, header::COOKIE, header::HOST].contains(name)
}

/// Removes these headers, in every spelling that a backend could confuse with them.
pub(crate) fn remove_aliases(headers: &mut HeaderMap, names: &[HeaderName]) {
    if !names.is_empty() {
        remove_if(headers, |found| {
            names.iter().any(|name| is_alias(name.as_str(), found.as_str()))
        });
    }
}

/// Removes the hop-by-hop headers.
pub fn strip_hop_by_hop(headers: &mut HeaderMap) {
    if !headers.keys().any(is_hop_by_hop) {
        return;
    }
    if headers.contains_key(header::TRANSFER_ENCODING) {
        headers.remove(header::CONTENT_LENGTH);
    }
    // Collect the headers that `Connection` lists. Most messages list only `Keep-Alive`, which is
    // removed anyway.
    let named: Vec<_> = items(headers, header::CONNECTION)
        .filter(|item| *item != b"keep-alive")
        .filter_map(|item| HeaderName::from_bytes(item).ok())
        .filter(|name| headers.contains_key(name))
        .collect();
    for name in named {
        headers.remove(name);
    }
    headers.remove(header::CONNECTION);
    remove_if(headers, is_hop_by_hop);
}

/// Ensures that a response has at most one `Content-Length`, and none if it can't have a body.
/// HTTP/2 clients reject anything else.
pub(crate) fn settle_length(headers: &mut HeaderMap, status: StatusCode) {
    if matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) {
        headers.remove(header::CONTENT_LENGTH);
        return;
    }
    // Any of the repeated values will do, because hyper has refused a body whose lengths differ.
    let repeated = items(headers, header::CONTENT_LENGTH).nth(1).map(HeaderValue::from_bytes);
    if let Some(Ok(length)) = repeated {
        headers.insert(header::CONTENT_LENGTH, length);
    }
}

/// The other end of a connection.
pub struct Peer {
    pub(crate) address: IpAddr,
    pub(crate) is_tls: bool,
    text: HeaderValue,
}

impl Peer {
    /// Creates a peer. Its address is formatted here once, and reused for all requests of the
    /// connection.
    pub fn new(address: IpAddr, is_tls: bool) -> Self {
        let address = address.to_canonical();
        Self { address, is_tls, text: text(address.to_string()) }
    }
}

/// The client that sent a request, as reported by trusted proxies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Client {
    pub address: IpAddr,
    pub is_secure: bool,
}

pub(crate) fn is_in(networks: &[IpNet], address: IpAddr) -> bool {
    networks.iter().any(|network| network.contains(&address))
}

/// Converts text that the proxy has generated to a header value. The value is empty if the text has
/// control characters.
pub(crate) fn text(text: String) -> HeaderValue {
    HeaderValue::try_from(text).unwrap_or(HeaderValue::from_static(""))
}

/// Determines the client by reading the chain of forwarded addresses backwards, for as long as each
/// entry was added by a trusted proxy.
pub(crate) fn client(headers: &HeaderMap, peer: &Peer, trusted: &[IpNet]) -> Client {
    let mut client = Client { address: peer.address, is_secure: peer.is_tls };
    if !is_in(trusted, peer.address) {
        return client;
    }
    if let Some(scheme) = items(headers, PROTO).next_back() {
        client.is_secure = scheme.eq_ignore_ascii_case(b"https") || scheme == b"wss";
    }
    for item in items(headers, FOR).rev().take(16) {
        let item = str::from_utf8(item).unwrap_or_default();
        let with_port = || item.parse::<std::net::SocketAddr>().map(|socket| socket.ip());
        let Ok(address) = item.parse::<IpAddr>().or_else(|_| with_port()) else { break };
        client.address = address.to_canonical();
        if !is_in(trusted, client.address) {
            break;
        }
    }
    client
}

/// Rewrites the headers of a client's request for the backend. `host` is the host that the route
/// was matched on.
pub fn forward(
    headers: &mut HeaderMap,
    host: &HeaderValue,
    peer: &Peer,
    trusted: &[IpNet],
) -> Client {
    let client = client(headers, peer, trusted);
    let wants_trailers = has_item(headers, header::TE, "trailers");
    strip_hop_by_hop(headers);
    // Headers that claim to come from a proxy are removed, because even a trusted proxy passes on
    // those that it does not know. So are `Proxy`, which becomes `HTTP_PROXY` in CGI, and
    // `Trailer`, because trailers are dropped.
    remove_if(headers, |name| {
        is_claim(name.as_str()) || name == "proxy" || name == header::TRAILER
    });
    join_cookies(headers);
    headers.reserve(7);
    if wants_trailers {
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
    }
    let address = if client.address == peer.address {
        peer.text.clone()
    } else {
        text(client.address.to_string())
    };
    let (scheme, usual) = if client.is_secure { ("https", "443") } else { ("http", "80") };
    let port = host.as_bytes().rsplit(|byte| *byte == b':').next().unwrap_or_default();
    let is_given = (1..host.len()).contains(&port.len()) && port.iter().all(u8::is_ascii_digit);
    let port = is_given.then(|| HeaderValue::from_bytes(port).ok()).flatten();
    headers.insert(header::HOST, host.clone());
    headers.insert(FOR, address.clone());
    headers.insert(REAL_IP, address);
    headers.insert(PROTO, HeaderValue::from_static(scheme));
    headers.insert(HOST, host.clone());
    headers.insert(PORT, port.unwrap_or(HeaderValue::from_static(usual)));
    client
}

/// Merges all `Cookie` headers into one. HTTP/2 sends each cookie in a separate header, and
/// HTTP/1.1 allows only one such header.
fn join_cookies(headers: &mut HeaderMap) {
    let cookies = headers.get_all(header::COOKIE);
    if cookies.iter().nth(1).is_some() {
        let all: Vec<_> = cookies.iter().map(HeaderValue::as_bytes).collect();
        if let Ok(joined) = HeaderValue::from_bytes(&all.join(&b"; "[..])) {
            headers.insert(header::COOKIE, joined);
        }
    }
}

pub(crate) fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a [u8]> {
    let mut pairs = headers.get(header::COOKIE)?.as_bytes().split(|byte| *byte == b';');
    pairs.find_map(|pair| pair.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"="))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn forwarded(peer: &str, lines: &[(&'static str, &'static str)]) -> (HeaderMap, Client) {
        let mut headers = HeaderMap::new();
        for (name, value) in lines {
            headers.append(*name, HeaderValue::from_static(value));
        }
        let host = text("a.test:8443".into());
        let peer = Peer::new(peer.parse().unwrap(), false);
        let client = forward(&mut headers, &host, &peer, &["10.0.0.0/8".parse().unwrap()]);
        (headers, client)
    }

    #[test]
    fn a_client_can_neither_forge_nor_remove_what_the_proxy_says() {
        let lines = [
            ("connection", "X-Real-IP, host, x-private"),
            ("x-private", "1"),
            ("x-forwarded-for", "1.1.1.1"),
            ("x_forwarded_for", "1.1.1.1"),
            ("x.real.ip", "1.1.1.1"),
            ("x-forwarded-proto", "https"),
            ("x-forwarded-user", "root"),
            ("forwarded", "for=1.1.1.1"),
            ("proxy", "evil.test"),
            ("cookie", "a=1"),
            ("cookie", "b=2"),
            ("api_key", "kept"),
        ];
        let (headers, _) = forwarded("::ffff:192.0.2.1", &lines);
        let mut found: Vec<_> = headers
            .iter()
            .map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()))
            .collect();
        found.sort();
        let expected = "api_key: kept|cookie: a=1; b=2|host: a.test:8443|x-forwarded-for: 192.0.2.1|\
            x-forwarded-host: a.test:8443|x-forwarded-port: 8443|x-forwarded-proto: http|x-real-ip: 192.0.2.1";
        assert_eq!(found.join("|"), expected);
        assert_eq!(cookie(&headers, "b"), Some(&b"2"[..]));
    }

    #[test]
    fn a_chain_counts_only_as_far_as_trusted_proxies_wrote_it() {
        for (chain, expected) in [
            ("1.1.1.1, 192.0.2.1, 10.0.0.2", "192.0.2.1"),
            ("10.9.9.9, 192.0.2.1:4000", "192.0.2.1"),
            ("1.1.1.1, unknown", "10.0.0.1"),
        ] {
            let lines = [("x-forwarded-for", chain), ("x-forwarded-proto", "https")];
            let client = Client { address: expected.parse().unwrap(), is_secure: true };
            assert_eq!(forwarded("10.0.0.1", &lines).1, client, "{chain}");
        }
    }
}
