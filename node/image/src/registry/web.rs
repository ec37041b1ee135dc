//! Requests other than pulls: searching a registry, and downloading a file.

use super::auth::RegistryAuth;
use super::connector::{Connector, Trust};
use super::session::{RequestError, Session, next_chunk, parse_url, read_body};
use super::{Registry, RegistryError, is_loopback, protocols};
use crate::content::DOCUMENT_BYTES_MAX;
use crate::store::ImageStore;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use hyper::StatusCode;
use hyper_util::client::proxy::matcher::Matcher;
use serde_json::Value;
use shoal_model::reference::Reference;
use std::io;

/// A catalogue is read in pages, up to 100,000 names.
const CATALOGUE_PAGES_MAX: usize = 1000;
const CATALOGUE_PAGE_NAMES: usize = 100;

/// The body of a file on a web server.
pub type Download = BoxStream<'static, io::Result<Bytes>>;

/// A repository that a search found.
#[derive(Debug, Default)]
pub struct SearchResult {
    pub name: String,
    pub description: String,
    pub stars: u64,
    pub is_official: bool,
}

impl ImageStore {
    /// Starts to download an HTTP or HTTPS URL, through the same proxies as a pull.
    pub async fn download_url(&self, url: &str) -> Result<Download, RequestError> {
        let url = parse_url(url)?;
        let proxies = match is_loopback(url.host().unwrap_or_default()) {
            true => Matcher::builder().build(),
            false => self.inner.options.registries.borrow().proxies.matcher(),
        };
        let login =
            url.authority().and_then(|server| server.as_str().rsplit_once('@')?.0.split_once(':'));
        let auth = login.map(|(name, password)| RegistryAuth::Basic {
            username: name.to_owned(),
            password: password.to_owned(),
        });
        let connector = Connector::new(Trust::Authorities(Vec::new()), proxies);
        let body =
            Session::new(connector, String::new(), "", auth).get_url(url, &[]).await?.into_body();
        Ok(stream::try_unfold(body, |mut body| async {
            Ok(next_chunk(&mut body).await?.map(|chunk| (chunk, body)))
        })
        .boxed())
    }

    /// Searches the registry of `place`. One without a search service is asked for its catalogue.
    pub async fn search(
        &self,
        place: &Reference,
        term: &str,
        limit: usize,
        auth: Option<RegistryAuth>,
    ) -> Result<Vec<SearchResult>, RegistryError> {
        let (options, host) = (&self.inner.options, place.registry());
        let server = if host == "docker.io" { "index.docker.io" } else { host };
        let mut failure = RegistryError::Stopped;
        for protocol in protocols(options, host).await {
            let origin = format!("{protocol}://{server}");
            let session =
                Registry::open(options, host, protocol, place, auth.as_ref()).await?.session;
            let found = match search(&session, &origin, term, limit).await {
                Err(RequestError::Status { status: StatusCode::NOT_FOUND, .. }) => {
                    catalogue(&session, &origin, term, limit).await
                }
                found => found,
            };
            let registry = host.to_owned();
            match found {
                Err(err @ RequestError::Connection(_)) => {
                    failure = RegistryError::Unreachable { registry, err }
                }
                found => return found.map_err(|err| RegistryError::Refused { registry, err }),
            }
        }
        Err(failure)
    }
}

async fn search(
    session: &Session,
    origin: &str,
    term: &str,
    limit: usize,
) -> Result<Vec<SearchResult>, RequestError> {
    let rows = list(session, &format!("{origin}/v1/search?n={limit}&q="), term, "results").await?;
    let result = |row: &Value| SearchResult {
        name: row["name"].as_str().unwrap_or_default().to_owned(),
        description: row["description"].as_str().unwrap_or_default().to_owned(),
        stars: row["star_count"].as_u64().unwrap_or(0),
        is_official: row["is_official"] == true,
    };
    Ok(rows.iter().take(limit).map(result).collect())
}

async fn catalogue(
    session: &Session,
    origin: &str,
    term: &str,
    limit: usize,
) -> Result<Vec<SearchResult>, RequestError> {
    let url = format!("{origin}/v2/_catalog?n={CATALOGUE_PAGE_NAMES}&last=");
    let (mut found, mut last) = (Vec::new(), String::new());
    for _ in 0..CATALOGUE_PAGES_MAX {
        let page = list(session, &url, &last, "repositories").await?;
        for name in page.iter().filter_map(Value::as_str) {
            name.clone_into(&mut last);
            if name.contains(term) && found.len() < limit {
                found.push(SearchResult { name: name.to_owned(), ..SearchResult::default() });
            }
        }
        if page.len() != CATALOGUE_PAGE_NAMES || found.len() == limit {
            break;
        }
    }
    Ok(found)
}

/// The list `field` of the answer to `url` with `value` at its end.
async fn list(
    session: &Session,
    url: &str,
    value: &str,
    field: &str,
) -> Result<Vec<Value>, RequestError> {
    let url: String =
        [url].into_iter().chain(form_urlencoded::byte_serialize(value.as_bytes())).collect();
    let body = read_body(session.get_url(parse_url(&url)?, &[]).await?, DOCUMENT_BYTES_MAX).await?;
    let body: Value = serde_json::from_slice(&body)
        .map_err(|_| RequestError::Invalid("its answer is not JSON"))?;
    Ok(body[field].as_array().cloned().unwrap_or_default())
}
