//! OpenID Connect providers, and the CI job tokens that have already been used.

use crate::rules::Rules;
use crate::state::State;
use crate::table::{Indexed, Name};
use shoal_model::access::oidc::{Provider, SpentToken};

impl Indexed for Provider {
    fn unique_name(&self) -> Option<Name<'_>> {
        Some(Name::in_cluster(&self.spec.name))
    }
}

impl Rules for Provider {}

impl Indexed for SpentToken {}

impl Rules for SpentToken {}

impl State {
    /// The provider of OpenID Connect with this name.
    pub fn provider_by_name(&self, name: &str) -> Option<&Provider> {
        self.tables.providers.by_name(Name::in_cluster(name)).map(|found| &**found)
    }
}
