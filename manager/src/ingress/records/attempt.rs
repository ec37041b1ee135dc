//! One attempt to reconcile the DNS records of a name: read them, then change them.

use crate::context::Context;
use crate::dns_providers::{Dns, Edit, ProviderError, Zone, dns_provider, ttl_min};
use shoal_model::Timestamp;
use shoal_model::ingress::dns_name::DnsName;
use shoal_model::ingress::dns_record::RecordData;
use shoal_model::primitives::error::{chain, printable};
use shoal_model::primitives::id::DnsNameId;
use shoal_model::primitives::quote::Quote;
use shoal_model::store::command::StoreAction;
use shoal_rules::ingress::dns_records::{self, Found, Goal, Plan};
use shoal_store::State;
use tracing::{info, warn};

const FAILURE_CHARS_MAX: usize = 400;

/// The reasons why an attempt may have left a name's records incorrect.
#[derive(Debug, thiserror::Error)]
pub(super) enum Setback {
    #[error("failed to write to the cluster state")]
    Store,
    #[error(transparent)]
    Provider(#[from] ProviderError),
}

/// One attempt to reconcile the DNS records of a name.
pub(super) struct Attempt {
    pub(super) context: Context,
    pub(super) id: DnsNameId,
    pub(super) name: String,
}

impl Attempt {
    /// Reconciles the name's records, and stores the outcome.
    pub(super) async fn run(self) -> Result<(), Setback> {
        let outcome = self.advance().await;
        if let Err(Setback::Provider(err)) = &outcome {
            let failure = Quote::new(printable(&chain(err), FAILURE_CHARS_MAX));
            let record = |_: &State, name: &mut DnsName| {
                Some(name.failure.replace(failure.clone()).is_none())
            };
            if matches!(self.save(record).await, Ok(Some(true))) {
                let quote = failure.reveal();
                warn!(name = self.name, quote, "failed to update the DNS records of a name");
            }
        }
        outcome
    }

    async fn advance(&self) -> Result<(), Setback> {
        let dns = self.context.providers.dns(&self.context.store.view(), &self.context.clock)?;
        let zone = match dns.zone_of(&self.name).await {
            Err(err @ ProviderError::NoZone { .. }) => return self.settle_outside(err).await,
            found => found?,
        };
        let found = self.look(&dns, &zone).await?;
        // Reading the records may have been delayed by the rate limit, so plan against the current
        // target.
        let now = self.context.clock.now();
        let decide = |state: &State, name: &mut DnsName| {
            let plan = dns_records::plan(name, &goal(state, name, &found, now)?, &found);
            if plan.has_edits() {
                plan.announce(name);
            } else {
                plan.conclude(name, now);
            }
            Some(plan)
        };
        let Some(plan) = self.save(decide).await?.filter(Plan::has_edits) else { return Ok(()) };
        dns.change(&zone, &self.name, Edit { add: &plan.add, remove: &plan.remove }).await?;
        let added = Vec::from_iter(plan.add.iter().map(|new| new.data.to_string())).join(", ");
        let removed = Vec::from_iter(plan.remove.iter().map(RecordData::to_string)).join(", ");
        info!(name = self.name, added, removed, "changed the DNS records of a name");
        let now = self.context.clock.now();
        let conclude = |_: &State, name: &mut DnsName| {
            plan.conclude(name, now);
            Some(())
        };
        self.save(conclude).await.map(drop)
    }

    async fn look(&self, dns: &Dns, zone: &Zone) -> Result<Found, ProviderError> {
        let mut found = Found { records: dns.list(zone, &self.name).await?, wildcard: None };
        if found.records.is_empty() {
            found.wildcard = dns.wildcard_above(zone, &self.name).await?;
        }
        Ok(found)
    }

    /// Handles a name for which the provider has no zone. If it never had one, somebody else
    /// manages its records. If its zone was lost, the records that the cluster has claimed are no
    /// longer kept up to date.
    async fn settle_outside(&self, err: ProviderError) -> Result<(), Setback> {
        let now = self.context.clock.now();
        let decide = |state: &State, name: &mut DnsName| {
            let target = goal(state, name, &Found::default(), now)?.target;
            let is_lost = target.is_some() && !name.claimed.is_empty();
            if !is_lost {
                Plan::outside(target).conclude(name, now);
            }
            Some(is_lost)
        };
        if self.save(decide).await? == Some(true) { Err(err.into()) } else { Ok(()) }
    }

    /// Changes the newest version of the name's object. Returns `None` if the object no longer
    /// exists, or if `change` returns `None`.
    ///
    /// It fails on a manager that no longer leads, even if nothing changes.
    async fn save<T: Send>(
        &self,
        change: impl Fn(&State, &mut DnsName) -> Option<T> + Send + Sync,
    ) -> Result<Option<T>, Setback> {
        let changed = |state: &State| -> Option<(Option<StoreAction>, T)> {
            let before = state.dns_name(self.id)?;
            let mut after = DnsName::clone(before);
            let answer = change(state, &mut after)?;
            Some(((after != **before).then(|| dns_records::write(after)), answer))
        };
        let decide = |state: &State| {
            let (write, answer) = changed(state).unzip();
            Ok((Vec::from_iter(write.flatten()), answer))
        };
        let state = self.context.fresh_view().await.map_err(|_| Setback::Store)?;
        self.context.propose_decided(&state, decide).await.map_err(|_| Setback::Store)
    }
}

/// Returns the desired state of the name's records, or `None` if the leader no longer manages the
/// name.
fn goal(state: &State, name: &DnsName, found: &Found, now: Timestamp) -> Option<Goal> {
    let settings = dns_records::settings(state).filter(|settings| settings.manages(&name.name))?;
    let wildcard = found.wildcard.as_ref();
    Some(Goal {
        target: (!dns_records::is_expired(name, settings, now)).then(|| dns_records::target(state)),
        ttl: settings.ttl.max(dns_provider(state).map(ttl_min).unwrap_or_default()),
        own: dns_records::own_addresses(state),
        wildcard_leads_here: wildcard
            .is_some_and(|(wildcard, listed)| dns_records::leads_here(state, wildcard, listed)),
    })
}
