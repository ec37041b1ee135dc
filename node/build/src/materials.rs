//! The external inputs that a build has read, for its provenance. Passwords are never recorded.

use crate::address::without_login;
use parking_lot::{Mutex, MutexGuard};
use serde::Serialize;
use shoal_image::{Digest, Reference};
use shoal_model::spec::Platform;
use std::collections::BTreeMap;

/// An input, as SLSA describes it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Material {
    uri: String,
    /// The hexadecimal digest, keyed by algorithm name.
    digest: BTreeMap<&'static str, String>,
}

impl Material {
    fn new(uri: String, algorithm: &'static str, digits: &str) -> Self {
        Self { uri, digest: [(algorithm, digits.to_owned())].into() }
    }
}

/// The build's materials, each with a flag that is true for a build context. Contexts are fetched
/// once for all platforms.
#[derive(Default)]
pub(crate) struct Materials(Mutex<BTreeMap<Material, bool>>);

impl Materials {
    pub(crate) fn add_image(&self, name: &str, platform: &Platform, digest: &Digest) {
        let uri = Reference::parse(name).map_or(name.to_owned(), |it| package_url(&it, platform));
        self.lock().insert(Material::new(uri, digest.algorithm().name(), digest.hex()), false);
    }

    pub(crate) fn add_download(&self, url: &str, digest: &Digest, is_context: bool) {
        // The URL's query is left out, because it may hold a token.
        let uri = without_login(url.split(['?', '#']).next().unwrap_or_default());
        let material = Material::new(uri, digest.algorithm().name(), digest.hex());
        *self.lock().entry(material).or_default() |= is_context;
    }

    pub(crate) fn add_commit(&self, url: &str, commit: &str, is_context: bool) {
        let algorithm = if commit.len() == 40 { "sha1" } else { "sha256" };
        let material = Material::new(without_login(url), algorithm, commit);
        *self.lock().entry(material).or_default() |= is_context;
    }

    /// Returns all materials. Only the contexts are retained for the next platform.
    pub(crate) fn take(&self) -> Vec<Material> {
        let mut all = self.lock();
        let list = all.keys().cloned().collect();
        all.retain(|_, is_context| *is_context);
        list
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Material, bool>> {
        self.0.lock()
    }
}

pub(crate) fn package_url(name: &Reference, platform: &Platform) -> String {
    let tag = name.tag().map(|tag| format!("@{tag}")).unwrap_or_default();
    let platform = platform.to_string().replace('/', "%2F");
    format!("pkg:docker/{}{tag}?platform={platform}", name.familiar_name().replace(':', "%3A"))
}
