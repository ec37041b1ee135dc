//! Downloads a file, for `ADD`, remote build contexts and `import`.

use crate::address::is_loopback;
use crate::client::{Client, Request, next_chunk, successful};
use crate::connector::Trust;
use crate::error::RequestError;
use crate::payload::Payload;
use crate::proxies::Proxies;
use crate::reach::Reach;
use base64::Engine as _;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use hyper::{Method, StatusCode, header};
use percent_encoding::percent_decode_str;
use std::io;
use std::time::SystemTime;
use url::Url;

/// A file on a web server.
pub struct Download {
    pub body: BoxStream<'static, io::Result<Bytes>>,
    /// The `Last-Modified` header, if the server sent a valid one.
    pub modified: Option<SystemTime>,
}

/// Starts a download. `authorization` is the value of that header, and takes precedence over a
/// login in the URL.
pub async fn download(
    url: &Url,
    authorization: Option<String>,
    proxies: &Proxies,
    reach: Reach,
) -> Result<Download, RequestError> {
    let proxies = (!is_loopback(url)).then_some(proxies);
    let client = Client::within(reach, Trust::Authorities(Vec::new()), None, proxies);
    let request = Request { method: &Method::GET, headers: &[], payload: &Payload::EMPTY };
    let authorization = authorization.or_else(|| login(url));
    let (response, _) = client.follow(url, request, authorization.as_deref()).await?;
    let response = successful(response, describe).await?;
    let modified = response.headers().get(header::LAST_MODIFIED);
    let modified = modified.and_then(|time| httpdate::parse_http_date(time.to_str().ok()?).ok());
    let body = stream::try_unfold(response.into_body(), |mut body| async {
        Ok(next_chunk(&mut body).await?.map(|chunk| (chunk, body)))
    });
    Ok(Download { body: body.boxed(), modified })
}

/// The `Authorization` header for the user and password in a URL.
pub fn login(url: &Url) -> Option<String> {
    let pair = format!("{}:{}", url.username(), url.password().unwrap_or_default());
    let pair: Vec<u8> = percent_decode_str(&pair).collect();
    (pair != b":")
        .then(|| format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(pair)))
}

fn describe(status: StatusCode, body: &[u8]) -> String {
    match String::from_utf8_lossy(body).trim() {
        "" => status.canonical_reason().unwrap_or_default().to_owned(),
        text => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_in_a_url_is_percent_decoded() {
        for (url, header) in [
            ("http://me:p%40ss@host/", Some("Basic bWU6cEBzcw==")),
            ("http://me:p@ss@host/", Some("Basic bWU6cEBzcw==")),
            ("http://token@host/", Some("Basic dG9rZW46")),
            ("http://host/a:b@c", None),
        ] {
            assert_eq!(login(&url.parse().unwrap()).as_deref(), header, "{url}");
        }
    }
}
