//! The certificates of routes, one for each host, and the object with their settings.

use crate::rules::Rules;
use crate::state::State;
use crate::table::{Indexed, Name};
use shoal_model::ingress::certificate::{Certificate, Issuers};
use shoal_model::secret::{Secret, SecretKind};

impl Indexed for Certificate {
    fn unique_name(&self) -> Option<Name<'_>> {
        Some(Name::in_cluster(&self.name))
    }
}

impl Rules for Certificate {}

impl Indexed for Issuers {}

impl Rules for Issuers {}

impl State {
    /// Whether the certificate and DNS settings refer to this secret.
    pub fn is_acme_secret(&self, secret: &Secret) -> bool {
        let mut names = self.issuers().into_iter().flat_map(|issuers| issuers.settings.secrets());
        secret.spec.kind == SecretKind::Secret && names.any(|name| name == secret.spec.name)
    }

    /// Returns the certificate for `host`, which must be spelled as it is in routes.
    pub fn certificate_by_name(&self, host: &str) -> Option<&Certificate> {
        self.tables.certificates.by_name(Name::in_cluster(host)).map(|found| &**found)
    }
}
