//! The dashboard's static files, which are embedded in the binary.

use super::answer::{self, Answer};
use crate::connection::pool::Body;
use crate::error::{CliError, Result};
use hyper::header::{CONTENT_ENCODING, HeaderValue};
use hyper::{Method, Request};

const INDEX: &str = "index.html";

/// The dashboard's files by name, each compressed with gzip. Empty in a build without them.
pub type PageFiles = &'static [(&'static str, &'static [u8])];

pub(super) fn require_page(files: PageFiles) -> Result<()> {
    if files.iter().any(|(name, _)| *name == INDEX) {
        return Ok(());
    }
    Err(CliError::refused(
        "this program was built without the dashboard: install Node.js and npm, and run `cargo xtask install`",
    ))
}

/// Returns the requested static file, if it exists. It is always sent with gzip, which every
/// browser accepts.
pub(super) fn find(files: PageFiles, request: &Request<Body>) -> Option<Answer> {
    let only_reads = matches!(*request.method(), Method::GET | Method::HEAD);
    let path = only_reads.then(|| request.uri().path())?;
    let wanted = if path == "/" { INDEX } else { path.strip_prefix('/')? };
    let (name, bytes) = files.iter().find(|(name, _)| *name == wanted)?;
    let content_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("txt") => "text/plain; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("png") => "image/png",
        Some("woff2") => "font/woff2",
        _ => "application/octet-stream",
    };
    let mut answer = answer::whole(content_type, *bytes);
    answer.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    Some(answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_without_the_page_names_the_command() {
        assert!(require_page(&[]).unwrap_err().to_string().contains("`cargo xtask install`"));
    }
}
