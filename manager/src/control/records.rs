//! The DNS records of the routes' names.

use super::handler::{Call, Handler};
use crate::dns_providers::{dns_provider, ttl_min};
use crate::ingress::lookups;
use shoal_model::control::request::{AdoptDnsName, GetDnsRecords};
use shoal_model::ingress::dns_name::RecordsView;
use shoal_rules::Failure;
use shoal_rules::ingress::dns_lookups::{Advice, advise};
use shoal_rules::ingress::dns_records;
use shoal_store::State;

impl Handler for GetDnsRecords {
    async fn handle(self, call: Call<'_>) -> Result<RecordsView, Failure> {
        let found = lookups::fresh(call.context).await;
        let mut view = dns_records::view(
            call.state,
            dns_provider(call.state).map(ttl_min).unwrap_or_default(),
        );
        view.warnings.extend(advise(call.state, &found).iter().map(Advice::text));
        Ok(view)
    }
}

impl Handler for AdoptDnsName {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let decide = |state: &State| Ok((vec![dns_records::adopt(state, &self.0)?], ()));
        call.context.propose_decided(call.state, decide).await
    }
}
