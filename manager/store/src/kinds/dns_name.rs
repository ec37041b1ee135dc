//! The host names whose DNS records the leader manages.

use crate::rules::Rules;
use crate::state::State;
use crate::table::{Indexed, Name};
use shoal_model::ingress::dns_name::DnsName;

impl Indexed for DnsName {
    fn unique_name(&self) -> Option<Name<'_>> {
        Some(Name::in_cluster(&self.name))
    }
}

impl Rules for DnsName {}

impl State {
    /// The known state of a host's DNS records. The host is written as it is in routes.
    pub fn dns_name_by_name(&self, host: &str) -> Option<&DnsName> {
        self.tables.dns_names.by_name(Name::in_cluster(host)).map(|found| &**found)
    }
}
