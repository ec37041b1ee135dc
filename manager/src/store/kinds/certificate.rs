//! The certificates of routes, one for each host, and the object with their settings.

use crate::store::rules::Rules;
use crate::store::state::State;
use crate::store::table::{Indexed, Name};
use shoal_model::certificate::{Certificate, Issuers};

impl Indexed for Certificate {
    fn unique_name(&self) -> Option<Name<'_>> {
        Some(Name::in_cluster(&self.name))
    }
}

impl Rules for Certificate {}

impl Indexed for Issuers {}

impl Rules for Issuers {}

impl State {
    /// The certificate for a host, as routes name it.
    pub fn certificate_by_name(&self, host: &str) -> Option<&Certificate> {
        self.tables.certificates.by_name(Name::in_cluster(host)).map(|found| &**found)
    }
}
