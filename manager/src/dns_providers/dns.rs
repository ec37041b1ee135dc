//! The common interface to all DNS providers.

use super::access::{dns_provider, roots, secret_key, token};
use super::api::{Account, Api, Dialect};
use super::error::ProviderError;
use super::hetzner::{self, Hetzner};
use super::limit::Urgency;
use super::message::{TYPE_CNAME, alias_in, type_of};
use super::rfc2136::{Server, Signer};
use super::zone::{Edit, Zone, is_name};
use super::{cloudflare, resolver};
use parking_lot::Mutex;
use shoal_http::{Client, Proxies, Trust};
use shoal_model::ingress::certificate::{ApiAccess, DnsProvider};
use shoal_model::ingress::dns_record::{Record, RecordData};
use shoal_model::primitives::error::printable;
use shoal_rules::ingress::dns_records::wildcards_above;
use shoal_store::State;
use shoal_store::consensus::WallClock;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const ACCOUNTS_MAX: usize = 16;
const ALIASES_MAX: usize = 8;
/// How long a cached list of zones is used if it has a zone for the name in question. If it has
/// none, `NO_ZONE_AGE_MAX` applies.
const ZONES_AGE_MAX: Duration = Duration::from_secs(600);
const NO_ZONE_AGE_MAX: Duration = Duration::from_secs(15);

/// Creates clients, and caches each token's rate limit state and zones across them. Clones share
/// the cache.
#[derive(Clone, Default)]
pub struct Providers {
    /// The cached state of each token, keyed by a hash of the API's URL and the token.
    accounts: Arc<Mutex<BTreeMap<Vec<u8>, Arc<Account>>>>,
}

/// A client for the cluster's DNS provider, with a snapshot of its settings and token. Create one
/// for each job.
pub struct Dns(Backend);

enum Backend {
    Server(Box<Server>),
    Cloudflare(Box<Api>),
    Hetzner(Box<Hetzner>),
}

/// The shortest TTL that the provider accepts for a record. [`Dns::change`] raises a shorter one to
/// it.
pub fn ttl_min(provider: &DnsProvider) -> Duration {
    match provider {
        DnsProvider::Update { .. } | DnsProvider::Hook { .. } => Duration::ZERO,
        DnsProvider::Cloudflare(_) | DnsProvider::Hetzner(_) => API_TTL_MIN,
    }
}

const API_TTL_MIN: Duration = Duration::from_secs(60);

impl Providers {
    /// Returns a client for [`dns_provider`], without making a request. Fails with `NotSetUp` if
    /// there is no provider, or only a hook.
    pub fn dns(&self, state: &State, clock: &Arc<dyn WallClock>) -> Result<Dns, ProviderError> {
        self.dns_at(dns_provider(state).ok_or(ProviderError::NotSetUp)?, state, clock)
    }

    /// Like [`Self::dns`], for a provider that may no longer be the cluster's.
    pub fn dns_at(
        &self,
        provider: &DnsProvider,
        state: &State,
        clock: &Arc<dyn WallClock>,
    ) -> Result<Dns, ProviderError> {
        Ok(Dns(match provider {
            DnsProvider::Hook { .. } => return Err(ProviderError::NotSetUp),
            DnsProvider::Update { server, key, algorithm } => {
                let signer = Signer::new(&key.id, *algorithm, &secret_key(state, &key.secret)?);
                let clock = Arc::clone(clock);
                Backend::Server(Box::new(Server { address: server.clone(), signer, clock }))
            }
            DnsProvider::Cloudflare(access) => {
                let api = self.api(&cloudflare::DIALECT, state, access, Urgency::Usual)?;
                Backend::Cloudflare(Box::new(api))
            }
            DnsProvider::Hetzner(access) => {
                let api = self.api(&hetzner::DIALECT, state, access, Urgency::Usual)?;
                Backend::Hetzner(Box::new(Hetzner { api }))
            }
        }))
    }

    /// A Hetzner Cloud API client for calls that users are waiting for, such as the move of a
    /// floating IP. Its requests never queue behind those for DNS, and only Hetzner's own status
    /// 429 holds them back, so the caller paces them.
    pub fn hetzner(&self, state: &State, access: &ApiAccess) -> Result<Hetzner, ProviderError> {
        Ok(Hetzner { api: self.api(&hetzner::DIALECT, state, access, Urgency::Urgent)? })
    }

    fn api(
        &self,
        dialect: &'static Dialect,
        state: &State,
        access: &ApiAccess,
        urgency: Urgency,
    ) -> Result<Api, ProviderError> {
        let token = token(state, access)?;
        let url = access.url.as_deref().unwrap_or(dialect.url).trim_end_matches('/').to_owned();
        let key = format!("{} {url} {token}", dialect.name);
        let key = shoal_transport::ca::sha256(key.as_bytes()).to_vec();
        let account = {
            let mut accounts = self.accounts.lock();
            if accounts.len() >= ACCOUNTS_MAX && !accounts.contains_key(&key) {
                accounts.pop_first();
            }
            Arc::clone(accounts.entry(key).or_default())
        };
        let own_roots = state.issuers().and_then(|issuers| roots(&issuers.settings).ok());
        let trust = Trust::Authorities(own_roots.unwrap_or_default());
        let client = Client::new(trust, None, Some(&Proxies::default()));
        Ok(Api { dialect, url, token, urgency, client, account })
    }
}

impl Dns {
    /// Returns the provider's innermost zone that contains `name`, or the error `NoZone`. An API's
    /// zone list is cached for ten minutes, so this seldom costs a request.
    pub async fn zone_of(&self, name: &str) -> Result<Zone, ProviderError> {
        check_name(name)?;
        let (found, provider) = match &self.0 {
            Backend::Server(server) => (server.zone_of(name).await?, server.name()),
            Backend::Cloudflare(api) => {
                let found = listed_zone(api, name, cloudflare::zones(api)).await?;
                (found, api.dialect.name.to_owned())
            }
            Backend::Hetzner(hetzner) => {
                let found = listed_zone(&hetzner.api, name, hetzner.zones()).await?;
                (found, hetzner.api.dialect.name.to_owned())
            }
        };
        found.ok_or_else(|| ProviderError::NoZone { provider, name: name.to_owned() })
    }

    /// Returns the address, TXT and CNAME records of exactly this name, sorted. Records that a
    /// wildcard would supply are not included. It costs one API request.
    pub async fn list(&self, zone: &Zone, name: &str) -> Result<Vec<Record>, ProviderError> {
        check_name(name)?;
        let mut found: Vec<Record> = match &self.0 {
            Backend::Server(server) => server.list(zone, name).await?,
            Backend::Cloudflare(api) => {
                let listed = cloudflare::list(api, zone, name).await?;
                listed.into_iter().map(|(_, record)| record).collect()
            }
            Backend::Hetzner(hetzner) => hetzner.records(zone, name).await?,
        };
        found.sort();
        Ok(found)
    }

    /// Changes the records of a name. A DNS server does so atomically. With an API, records are
    /// first added and then removed, so that the name always has an address. Only a CNAME is
    /// removed first, because it can't coexist with other records.
    ///
    /// To keep a name behind Cloudflare's proxy, give new addresses the `is_proxied` value that
    /// [`Self::list`] has returned. A proxied record's TTL is always 300 s.
    pub async fn change(
        &self,
        zone: &Zone,
        name: &str,
        edit: Edit<'_>,
    ) -> Result<(), ProviderError> {
        check_name(name)?;
        if let Backend::Server(_) = self.0 {
            return self.send(zone, name, edit).await;
        }
        let is_alias = |data: &RecordData| matches!(data, RecordData::Alias(_));
        let (aliases, others): (Vec<_>, Vec<_>) = edit.remove.iter().cloned().partition(is_alias);
        let raise = |record: &Record| Record { ttl: record.ttl.max(API_TTL_MIN), ..record.clone() };
        let added: Vec<_> = edit.add.iter().map(raise).collect();
        self.send(zone, name, Edit { add: &[], remove: &aliases }).await?;
        self.send(zone, name, Edit { add: &added, remove: &others }).await
    }

    /// Follows the CNAME chain from `name`, and returns the final name with its zone. The provider
    /// is queried for its own names, and the machine's resolver for all others.
    pub async fn follow_aliases(&self, name: &str) -> Result<(Zone, String), ProviderError> {
        let mut current = name.to_owned();
        for _ in 0..=ALIASES_MAX {
            current = match self.zone_of(&current).await {
                Ok(zone) => match alias_in(&self.list(&zone, &current).await?) {
                    Some(target) => target,
                    None => return Ok((zone, current)),
                },
                Err(err @ ProviderError::NoZone { .. }) => {
                    alias_in(&resolver::lookup(&current, TYPE_CNAME).await?).ok_or(err)?
                }
                Err(err) => return Err(err),
            };
        }
        Err(ProviderError::AliasLoop { name: name.to_owned() })
    }

    /// Returns the nearest wildcard above `name` in the zone that has address or CNAME records,
    /// together with those records. DNS applies the wildcard to `name` only if neither `name` nor a
    /// name between the two exists.
    pub async fn wildcard_above(
        &self,
        zone: &Zone,
        name: &str,
    ) -> Result<Option<(String, Vec<Record>)>, ProviderError> {
        for wildcard in wildcards_above(name, &zone.name) {
            let mut records = self.list(zone, &wildcard).await?;
            records.retain(|record| !matches!(record.data, RecordData::Text(_)));
            if !records.is_empty() {
                return Ok(Some((wildcard, records)));
            }
        }
        Ok(None)
    }

    /// Whether a query for `name` returns a record of the same type as `like`, perhaps from a
    /// wildcard. An API can't tell, so the machine's resolver is queried instead.
    pub async fn answers(&self, name: &str, like: &RecordData) -> Result<bool, ProviderError> {
        let records = match &self.0 {
            Backend::Server(server) => server.ask(name, type_of(like)).await?.records,
            Backend::Cloudflare(_) | Backend::Hetzner(_) => {
                resolver::lookup(name, type_of(like)).await?
            }
        };
        Ok(!records.is_empty())
    }

    async fn send(&self, zone: &Zone, name: &str, edit: Edit<'_>) -> Result<(), ProviderError> {
        if edit.add.is_empty() && edit.remove.is_empty() {
            return Ok(());
        }
        match &self.0 {
            Backend::Server(server) => server.change(zone, name, edit).await,
            Backend::Cloudflare(api) => cloudflare::change(api, zone, name, edit).await,
            Backend::Hetzner(hetzner) => hetzner.change(zone, name, edit).await,
        }
    }
}

/// Finds the zone of `name` in the account's cached list of zones. `listing` runs only if that list
/// is too old.
async fn listed_zone(
    api: &Api,
    name: &str,
    listing: impl Future<Output = Result<Vec<Zone>, ProviderError>>,
) -> Result<Option<Zone>, ProviderError> {
    let innermost = |zones: &[Zone]| {
        let holding = zones.iter().filter(|zone| zone.relative(name).is_some());
        holding.max_by_key(|zone| zone.name.len()).cloned()
    };
    let mut known = api.account.zones.lock().await;
    if let Some((listed_at, zones)) = known.as_ref() {
        let found = innermost(zones);
        if listed_at.elapsed() < if found.is_some() { ZONES_AGE_MAX } else { NO_ZONE_AGE_MAX } {
            return Ok(found);
        }
    }
    let zones = listing.await?;
    let found = innermost(&zones);
    *known = Some((Instant::now(), zones));
    Ok(found)
}

fn check_name(name: &str) -> Result<(), ProviderError> {
    if is_name(name) { Ok(()) } else { Err(ProviderError::Name { name: printable(name, 253) }) }
}
