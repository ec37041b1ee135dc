//! Requests that write to a repository: blobs, mounts and manifests.
//!
//! A blob is uploaded in one request, which every registry accepts. Chunked uploads are used to
//! resume an interrupted upload, and for proxies that limit the size of a request.

use super::{RETRY_RESET_BYTES, Registry, RegistryError, is_passing, pause};
use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{self, HeaderName};
use hyper::{Method, Response, StatusCode};
use shoal_http::{OnSent, Payload, RequestError, Url, parse_url, resolve};
use shoal_model::image::digest::Digest;
use std::fs::File;
use std::sync::Arc;

const CHUNK_BYTES: u64 = 8 << 20;
/// The smallest chunk size of an upload. It is below nginx's default limit on a request's body.
const CHUNK_BYTES_MIN: u64 = 1_000_000;
const OCTETS: (HeaderName, &str) = (header::CONTENT_TYPE, "application/octet-stream");

/// A blob that is being uploaded to a registry.
pub(crate) struct Outgoing<'a> {
    pub(crate) digest: &'a Digest,
    pub(crate) file: Arc<File>,
    pub(crate) size: u64,
    pub(crate) on_sent: OnSent,
    pub(crate) on_retry: &'a (dyn Fn(u32) + Sync),
}

/// The progress of an upload.
struct Upload {
    /// Where the registry expects the next request; `None` before the first.
    location: Option<Url>,
    offset: u64,
    chunk_bytes: u64,
}

impl Registry {
    /// Whether the repository has the blob. A denied request counts as `false`; the upload that
    /// follows then fails with an error message.
    pub(crate) async fn has_blob(&self, digest: &Digest) -> Result<bool, RegistryError> {
        self.has(&format!("blobs/{digest}"), &[]).await
    }

    pub(crate) async fn has_manifest(&self, digest: &Digest) -> Result<bool, RegistryError> {
        self.has(&format!("manifests/{digest}"), &[(header::ACCEPT, &super::accepted())]).await
    }

    async fn has(&self, path: &str, headers: &[(HeaderName, &str)]) -> Result<bool, RegistryError> {
        match self.request(Method::HEAD, path, headers, Bytes::new()).await {
            Ok(_) => Ok(true),
            Err(err) if is_refusal(&err) => Ok(false),
            Err(err) => Err(self.explain_write(err)),
        }
    }

    /// Requests a cross-repository mount of a blob from the repository `from` in the same registry.
    /// A registry may decline for any reason.
    pub(crate) async fn mount(&self, digest: &Digest, from: &str) -> Result<bool, RegistryError> {
        let path = format!("blobs/uploads/?mount={digest}&from={from}");
        match self.request(Method::POST, &path, &[], Bytes::new()).await {
            Ok(response) if response.status() == StatusCode::CREATED => Ok(true),
            Ok(response) => {
                // The registry has started an upload instead of mounting the blob, so cancel that
                // upload.
                if let Ok(url) = self.url(&path).and_then(|url| location(&url, &response)) {
                    drop(self.session.write(Method::DELETE, url, &[], &Payload::EMPTY).await);
                }
                Ok(false)
            }
            Err(err) if is_refusal(&err) => Ok(false),
            Err(err) => Err(self.explain_write(err)),
        }
    }

    /// Stores a manifest or an index under a tag, or only under its digest.
    pub(crate) async fn put_manifest(
        &self,
        tag: Option<&str>,
        document: &crate::variants::Stored,
    ) -> Result<(), RegistryError> {
        let path = format!("manifests/{}", tag.unwrap_or(&document.digest.to_string()));
        let headers = [(header::CONTENT_TYPE, document.media_type)];
        let response = self.request(Method::PUT, &path, &headers, document.bytes.clone()).await;
        self.check_stored(&response.map_err(|err| self.explain_write(err))?, &document.digest)
    }

    /// Uploads a blob. An interrupted upload resumes at the offset that the registry reports, or
    /// else starts again.
    pub(crate) async fn upload(&self, blob: Outgoing<'_>) -> Result<(), RegistryError> {
        let mut upload = Upload { location: None, offset: 0, chunk_bytes: u64::MAX };
        let mut attempt = 0;
        let mut reset_at = RETRY_RESET_BYTES;
        loop {
            let err = match self.go_on(&mut upload, &blob).await {
                Ok(response) => return self.check_stored(&response, blob.digest),
                Err(err) => err,
            };
            match err.status() {
                Some(StatusCode::PAYLOAD_TOO_LARGE) if upload.chunk_bytes > CHUNK_BYTES_MIN => {
                    let fits = upload.chunk_bytes.min(blob.size) > CHUNK_BYTES;
                    upload.chunk_bytes = if fits { CHUNK_BYTES } else { CHUNK_BYTES_MIN };
                    continue;
                }
                // The registry has lost the upload, or disagrees about its offset. The upload
                // starts again.
                Some(StatusCode::NOT_FOUND | StatusCode::RANGE_NOT_SATISFIABLE)
                    if upload.location.is_some() =>
                {
                    upload.location = None;
                }
                _ if is_passing(&err) => {}
                _ => return Err(self.explain_write(err)),
            }
            // Only progress beyond the furthest offset so far resets the retry count, so that the
            // retries for one blob are bounded.
            if upload.offset >= reset_at {
                (attempt, reset_at) = (0, upload.offset + RETRY_RESET_BYTES);
            }
            attempt += 1;
            if attempt > self.retries_max {
                let registry = self.host.clone();
                let err = std::io::Error::other(err);
                return Err(RegistryError::Broken { registry, retries: self.retries_max, err });
            }
            (blob.on_retry)(attempt);
            tokio::time::sleep(pause(attempt, Some(&err))).await;
        }
    }

    /// Makes one attempt to finish an upload.
    async fn go_on(
        &self,
        upload: &mut Upload,
        blob: &Outgoing<'_>,
    ) -> Result<Response<Incoming>, RequestError> {
        let mut url = self.position(upload, blob.size).await?;
        while upload.offset < blob.size {
            let end = upload.offset.saturating_add(upload.chunk_bytes).min(blob.size);
            let range = format!("{}-{}", upload.offset, end - 1);
            let headers = [OCTETS, (header::CONTENT_RANGE, &range)];
            let is_whole = end - upload.offset == blob.size;
            let payload = Payload::File {
                file: Arc::clone(&blob.file),
                range: upload.offset..end,
                on_sent: Arc::clone(&blob.on_sent),
            };
            let headers = if is_whole { &headers[..1] } else { &headers };
            let response =
                self.session.write(Method::PATCH, url.clone(), headers, &payload).await?;
            url = location(&url, &response)?;
            (upload.location, upload.offset) = (Some(url.clone()), end);
        }
        let separator = if url.query().is_some() { '&' } else { '?' };
        let url = parse_url(&format!("{url}{separator}digest={}", blob.digest))?;
        self.session.write(Method::PUT, url, &[OCTETS], &Payload::EMPTY).await
    }

    /// Queries how much of an upload the registry has received, or starts a new upload.
    async fn position(&self, upload: &mut Upload, size: u64) -> Result<Url, RequestError> {
        if let Some(url) = upload.location.clone() {
            match self.session.write(Method::GET, url.clone(), &[], &Payload::EMPTY).await {
                Err(err) if is_passing(&err) => return Err(err),
                Err(err) => tracing::debug!(%err, "the registry can't resume an upload"),
                Ok(response) => {
                    if let Some(offset) = received(&response).filter(|offset| *offset <= size) {
                        let url = location(&url, &response).unwrap_or(url);
                        (upload.location, upload.offset) = (Some(url.clone()), offset);
                        upload.chunk_bytes = upload.chunk_bytes.min(CHUNK_BYTES);
                        return Ok(url);
                    }
                }
            }
        }
        (upload.location, upload.offset) = (None, 0);
        let url = self.url("blobs/uploads/")?;
        let response = self.session.write(Method::POST, url.clone(), &[], &Payload::EMPTY).await?;
        Ok(upload.location.insert(location(&url, &response)?).clone())
    }

    fn check_stored(
        &self,
        response: &Response<Incoming>,
        sent: &Digest,
    ) -> Result<(), RegistryError> {
        match super::announced_digest(response) {
            Some(reported) if reported.algorithm() == sent.algorithm() && reported != *sent => {
                Err(RegistryError::WrongDigest {
                    registry: self.host.clone(),
                    expected: sent.to_string(),
                })
            }
            _ => Ok(()),
        }
    }

    /// Converts the error of a write request. A 404 counts as a refusal here, and not as an unknown
    /// image.
    fn explain_write(&self, err: RequestError) -> RegistryError {
        match err.status() {
            Some(StatusCode::NOT_FOUND) => {
                RegistryError::Refused { registry: self.host.clone(), err }
            }
            _ => self.explain(err),
        }
    }
}

fn is_refusal(err: &RequestError) -> bool {
    err.status().is_some() && !is_passing(err)
}

fn location(asked: &Url, response: &Response<Incoming>) -> Result<Url, RequestError> {
    let text = response.headers().get(header::LOCATION).and_then(|value| value.to_str().ok());
    resolve(asked, text.ok_or(RequestError::Invalid("it did not return an upload location"))?)
}

/// How many bytes of an upload the registry has, according to its `Range` header. Registries write
/// `0-0` for an upload without any byte.
fn received(response: &Response<Incoming>) -> Option<u64> {
    let (_, last) = response.headers().get(header::RANGE)?.to_str().ok()?.split_once('-')?;
    match last.parse::<u64>().ok()? {
        0 => Some(0),
        last => last.checked_add(1),
    }
}
