//! Resources that a client can provide to a running build. The builder requests only what a step
//! needs.

use crate::error::{Result, failed, invalid};
use futures_util::future::BoxFuture;
use serde_json::Value;
use shoal_image::{Blob, Digest, Image, ImageStore, Reference, RegistryAuth};
use std::collections::BTreeMap;
use std::io;
use tokio::io::AsyncRead;
use tokio::net::UnixStream;

/// A tar archive.
pub type Archive = Box<dyn AsyncRead + Send + Unpin>;

/// An input that a build is about to read.
#[derive(Debug, Clone, Copy)]
pub enum Input<'a> {
    Image(&'a Reference),
    Git(&'a str),
    Url(&'a str),
    Directory(&'a str),
}

/// The connection back to the client, over the protocol of the API in use. The client's responses
/// are untrusted.
pub trait Client: Send + Sync {
    /// Fails if the client's policy forbids the input.
    fn permit<'a>(&'a self, input: Input<'a>) -> BoxFuture<'a, io::Result<()>>;

    /// Returns the files in one of the client's directories that match `paths` or are reached
    /// through them. If `paths` is empty, returns all files.
    fn directory(&self, name: &str, paths: &[String], excluded: &[String]) -> Archive;

    /// Returns the archive that the client uploads for `url`, or `None` if the URL does not refer
    /// to such an upload.
    fn upload(&self, url: &str) -> Option<Archive>;

    /// Reads a blob from one of the client's OCI layouts.
    fn blob(&self, layout: &str, digest: &Digest) -> Blob;

    /// Writes an image into one of the client's OCI layouts, and returns the descriptor for that
    /// layout's index.
    fn put_image<'a>(
        &'a self,
        layout: &'a str,
        store: &'a ImageStore,
        image: &'a Image,
    ) -> BoxFuture<'a, io::Result<Value>>;

    /// The client's credentials for this registry, or `None` if it has none.
    fn credentials<'a>(&'a self, registry: &'a str) -> BoxFuture<'a, Option<RegistryAuth>>;

    /// The client's secret with this id, or `None` if it has none.
    fn secret<'a>(&'a self, id: &'a str) -> BoxFuture<'a, io::Result<Option<Vec<u8>>>>;

    /// Whether the client forwards an SSH agent with this id.
    fn has_agent<'a>(&'a self, id: &'a str) -> BoxFuture<'a, bool>;

    /// Forwards `connection` to the client's SSH agent with this id, until either side closes.
    fn forward_agent(&self, id: &str, connection: UnixStream)
    -> BoxFuture<'static, io::Result<()>>;
}

pub(crate) async fn permit(client: Option<&dyn Client>, input: Input<'_>) -> Result<()> {
    let Some(client) = client else { return Ok(()) };
    client.permit(input).await.map_err(|err| invalid(err.to_string()))
}

/// The secrets of a build. Those sent with the request are searched first, and then the client is
/// queried.
#[derive(Clone, Copy, Default)]
pub(crate) struct Secrets<'a> {
    pub(crate) given: Option<&'a BTreeMap<String, Vec<u8>>>,
    pub(crate) client: Option<&'a dyn Client>,
}

impl Secrets<'_> {
    pub(crate) async fn get(self, id: &str) -> Result<Option<Vec<u8>>> {
        match (self.given.and_then(|given| given.get(id)), self.client) {
            (None, Some(client)) => {
                client.secret(id).await.map_err(failed(&format!("get the secret `{id}`")))
            }
            (given, _) => Ok(given.cloned()),
        }
    }

    /// Returns a secret for use in an HTTP header.
    pub(crate) async fn line(self, id: &str) -> Result<Option<String>> {
        let Some(secret) = self.get(id).await? else { return Ok(None) };
        match std::str::from_utf8(&secret).map(str::trim) {
            Ok(text) if !text.contains(char::is_control) => Ok(Some(text.to_owned())),
            _ => Err(invalid(format!("secret `{id}` must be one line of text"))),
        }
    }
}
