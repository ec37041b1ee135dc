//! HTTP and HTTPS URLs.

use crate::error::RequestError;
use hyper::Uri;
use url::{Host, Position, Url};

const INVALID: RequestError = RequestError::Invalid("it specified an invalid HTTP or HTTPS URL");

/// Reads an absolute URL. Schemes other than `http` and `https` are refused.
pub fn parse_url(text: &str) -> Result<Url, RequestError> {
    Url::parse(text).ok().filter(is_http).ok_or(INVALID)
}

/// Resolves `reference` against `base`, the URL of the response that contained it. Schemes other
/// than `http` and `https` are refused.
pub fn resolve(base: &Url, reference: &str) -> Result<Url, RequestError> {
    base.join(reference).ok().filter(is_http).ok_or(INVALID)
}

fn is_http(url: &Url) -> bool {
    matches!(url.scheme(), "http" | "https")
}

/// The URL as it is sent: without user, password and fragment.
pub(crate) fn request_target(url: &Url) -> Result<Uri, RequestError> {
    let rest = &url[Position::BeforeHost..Position::AfterQuery];
    format!("{}://{rest}", url.scheme()).parse().map_err(|_| INVALID)
}

/// Whether the URL names this machine.
pub fn is_loopback(url: &Url) -> bool {
    url.host().is_some_and(|host| match host {
        Host::Domain(name) => name == "localhost",
        Host::Ipv4(ip) => ip.is_loopback(),
        Host::Ipv6(ip) => ip.is_loopback(),
    })
}

/// Hides the user and password in a URL. It works on plain text, because a malformed URL may hold a
/// password too.
pub fn mask_credentials(url: &str) -> String {
    let Some((head, host)) = url.rsplit_once('@') else {
        return url.to_owned();
    };
    let scheme = head.find("://").map_or("", |at| &head[..at + 3]);
    format!("{scheme}xxxxx:xxxxx@{host}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locations_are_resolved_against_the_request() {
        let base = parse_url("https://r:5000/v2/web/blobs/x?a=1").unwrap();
        for (location, url) in [
            ("http://cdn/x?sig=a%2Fb", Some("http://cdn/x?sig=a%2Fb")),
            ("//cdn/x", Some("https://cdn/x")),
            ("//me:secret@cdn/x#part", Some("https://cdn/x")),
            ("/y?to=http://z", Some("https://r:5000/y?to=http://z")),
            ("y", Some("https://r:5000/v2/web/blobs/y")),
            ("?b", Some("https://r:5000/v2/web/blobs/x?b")),
            ("file:///etc/shadow", None),
        ] {
            let sent = resolve(&base, location).and_then(|url| request_target(&url));
            assert_eq!(sent.ok().map(|url| url.to_string()).as_deref(), url);
        }
    }
}
