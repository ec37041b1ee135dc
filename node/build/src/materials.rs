//! The external inputs that a build has read, for its provenance. Passwords are never recorded.

use crate::address::without_login;
use serde_json::{Value, json};
use shoal_image::{Digest, Reference};
use shoal_model::spec::Platform;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// A URI, the algorithm of its digest, and the digits.
type Material = (String, &'static str, String);

/// With each one, whether it is a context. Those are fetched once for all platforms.
#[derive(Default)]
pub(crate) struct Materials(Mutex<BTreeMap<Material, bool>>);

impl Materials {
    pub(crate) fn add_image(&self, name: &str, platform: &Platform, digest: &Digest) {
        let uri = Reference::parse(name).map_or(name.to_owned(), |it| package_url(&it, platform));
        self.lock().insert((uri, digest.algorithm().name(), digest.hex().to_owned()), false);
    }

    pub(crate) fn add_download(&self, url: &str, digest: &Digest, is_context: bool) {
        // A query may hold a token.
        let uri = without_login(url.split(['?', '#']).next().unwrap_or_default());
        let material = (uri, digest.algorithm().name(), digest.hex().to_owned());
        *self.lock().entry(material).or_default() |= is_context;
    }

    pub(crate) fn add_commit(&self, url: &str, commit: &str, is_context: bool) {
        let algorithm = if commit.len() == 40 { "sha1" } else { "sha256" };
        let material = (without_login(url), algorithm, commit.to_owned());
        *self.lock().entry(material).or_default() |= is_context;
    }

    /// All of them in SLSA's form. Only the contexts stay for the next platform.
    pub(crate) fn take(&self) -> Vec<Value> {
        let mut list = Vec::new();
        self.lock().retain(|(uri, algorithm, digits), is_context| {
            let mut material = json!({ "uri": uri });
            material["digest"][*algorithm] = json!(digits);
            list.push(material);
            *is_context
        });
        list
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Material, bool>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) fn package_url(name: &Reference, platform: &Platform) -> String {
    let tag = name.tag().map(|tag| format!("@{tag}")).unwrap_or_default();
    let platform = platform.to_string().replace('/', "%2F");
    format!("pkg:docker/{}{tag}?platform={platform}", name.familiar_name().replace(':', "%3A"))
}
