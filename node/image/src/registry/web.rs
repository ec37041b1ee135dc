//! Requests other than pulls: searching and listing a registry, and deleting from it.

use super::auth::RegistryAuth;
use super::session::Session;
use super::{Registry, RegistryError, mirrors, protocols};
use crate::store::ImageStore;
use bytes::Bytes;
use hyper::{Method, header};
use serde_json::Value;
use shoal_http::{RequestError, parse_url, read_body};
use shoal_model::image::digest::DOCUMENT_BYTES_MAX;
use shoal_model::image::digest::Digest;
use shoal_model::image::reference::Reference;

/// Maximum number of pages that are read from a catalogue or a tag list.
const PAGES_MAX: usize = 1000;

/// A repository that a search found.
#[derive(Debug, Default)]
pub struct SearchResult {
    pub name: String,
    pub description: String,
    pub stars: u64,
    pub is_official: bool,
}

impl ImageStore {
    /// Searches the registry that the reference `place` points to. If the registry has no search
    /// service, its catalogue is used instead.
    pub async fn search(
        &self,
        place: &Reference,
        term: &str,
        limit: usize,
        auth: Option<RegistryAuth>,
    ) -> Result<Vec<SearchResult>, RegistryError> {
        let term_in_url: String = form_urlencoded::byte_serialize(term.as_bytes()).collect();
        let result = |row: &Value| SearchResult {
            name: row["name"].as_str().unwrap_or_default().to_owned(),
            description: row["description"].as_str().unwrap_or_default().to_owned(),
            stars: row["star_count"].as_u64().unwrap_or(0),
            is_official: row["is_official"] == true,
        };
        match self
            .ask(place, auth.as_ref(), &format!("/v1/search?n={limit}&q={term_in_url}"), "results")
            .await
        {
            Err(RegistryError::UnknownImage { .. }) => {}
            rows => return Ok(rows?.iter().take(limit).map(result).collect()),
        }
        let names = self.catalogue(place, auth.as_ref()).await?;
        let found = names.into_iter().filter(|name| name.contains(term)).take(limit);
        Ok(found.map(|name| SearchResult { name, ..SearchResult::default() }).collect())
    }

    /// Returns the repositories in the registry that the reference `place` points to.
    pub async fn catalogue(
        &self,
        place: &Reference,
        auth: Option<&RegistryAuth>,
    ) -> Result<Vec<String>, RegistryError> {
        self.ask(place, auth, "/v2/_catalog", "repositories").await.map(names)
    }

    /// Deletes the manifest or index that a name points to, and with it all of its tags. Returns
    /// its digest.
    pub async fn delete_remote(
        &self,
        name: &Reference,
        auth: Option<RegistryAuth>,
    ) -> Result<Digest, RegistryError> {
        let (registry, found) =
            Registry::connect_host(&self.inner.options, name.registry(), name, auth.as_ref())
                .await?;
        let path = format!("manifests/{}", found.digest);
        match registry.request(Method::DELETE, &path, &[], Bytes::new()).await {
            Ok(_) => Ok(found.digest),
            Err(err) => Err(RegistryError::Refused { registry: registry.host, err }),
        }
    }

    /// The descriptors of the signatures and other artifacts that name an image as their subject.
    pub async fn referrers(
        &self,
        name: &Reference,
        auth: Option<RegistryAuth>,
    ) -> Result<Vec<Value>, RegistryError> {
        let (registry, found) =
            Registry::connect_host(&self.inner.options, name.registry(), name, auth.as_ref())
                .await?;
        let session = &registry.session;
        let digest = found.digest;
        let path = format!("/v2/{}/referrers/{digest}", name.path());
        match list(session, &session.origin, &path, "manifests")
            .await
            .map_err(|err| registry.explain(err))
        {
            Err(RegistryError::UnknownImage { .. }) => {}
            listed => return listed,
        }
        // If the registry has no referrers API, clients store the list of referrers under a tag.
        let tag = format!("{}-{:.64}", digest.algorithm().name(), digest.hex());
        let index = match registry.manifest(None, Some(&tag)).await {
            Err(RegistryError::UnknownImage { .. }) => return Ok(Vec::new()),
            index => serde_json::from_slice::<Value>(&index?.bytes).unwrap_or_default(),
        };
        Ok(index["manifests"].as_array().cloned().unwrap_or_default())
    }

    /// The tags of a repository.
    pub async fn tags(
        &self,
        repository: &Reference,
        auth: Option<&RegistryAuth>,
    ) -> Result<Vec<String>, RegistryError> {
        let options = &self.inner.options;
        let path = format!("/v2/{}/tags/list", repository.path());
        for mirror in mirrors(options, repository) {
            let session = Registry::open_mirror(options, &mirror, repository).await?.session;
            match list(&session, &session.origin, &path, "tags").await {
                Ok(tags) => return Ok(names(tags)),
                Err(err) => tracing::warn!(%mirror, %err, "mirror could not list the tags"),
            }
        }
        self.ask(repository, auth, &path, "tags").await.map(names)
    }

    async fn ask(
        &self,
        place: &Reference,
        auth: Option<&RegistryAuth>,
        path: &str,
        field: &str,
    ) -> Result<Vec<Value>, RegistryError> {
        let options = &self.inner.options;
        let host = place.registry();
        let mut failure = RegistryError::Stopped;
        for protocol in protocols(options, host).await {
            let registry = Registry::open(options, host, protocol, place, auth).await?;
            let is_hub_search = host == "docker.io" && path.starts_with("/v1/");
            let origin =
                if is_hub_search { "https://index.docker.io" } else { &registry.session.origin };
            match list(&registry.session, origin, path, field)
                .await
                .map_err(|err| registry.explain(err))
            {
                Err(err @ RegistryError::Unreachable { .. }) => failure = err,
                found => return found,
            }
        }
        Err(failure)
    }
}

fn names(list: Vec<Value>) -> Vec<String> {
    list.iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Collects the list `field` from all pages of a paginated response.
async fn list(
    session: &Session,
    origin: &str,
    path: &str,
    field: &str,
) -> Result<Vec<Value>, RequestError> {
    let mut url = format!("{origin}{path}");
    let mut items = Vec::new();
    let mut bytes_left = DOCUMENT_BYTES_MAX;
    for _ in 0..PAGES_MAX {
        let response = session.get_url(parse_url(&url)?, &[]).await?;
        // Only the query string of the link to the next page is used, so that credentials are never
        // sent to another server.
        let link = response
            .headers()
            .get(header::LINK)
            .and_then(|link| link.to_str().ok())
            .filter(|link| link.contains("next") && !path.contains('?'));
        let next = link
            .and_then(|link| link.split(['?', '>']).nth(1))
            .map(|query| format!("{origin}{path}?{query}"));
        let body = read_body(response, bytes_left).await?;
        bytes_left -= body.len() as u64;
        let body: Value = serde_json::from_slice(&body)
            .map_err(|_| RequestError::Invalid("its response is not JSON"))?;
        items.extend(body[field].as_array().into_iter().flatten().cloned());
        let Some(next) = next else { return Ok(items) };
        url = next;
    }
    Err(RequestError::Invalid("its list has too many pages"))
}
