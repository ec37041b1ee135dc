//! Hetzner's Cloud API: its actions, and the zones and their sets of records (RRSets).

use super::api::{Api, Dialect};
use super::error::ProviderError;
use super::limit::Share;
use super::zone::{Edit, Zone, canonical, format_value, parse_value};
use http::Method;
use serde_json::{Value, json};
use shoal_model::ingress::dns_record::{Record, RecordData};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Hetzner allows a project a burst of 3600 requests, and then one per second.
pub(super) const DIALECT: Dialect = Dialect {
    name: "Hetzner",
    url: "https://api.hetzner.cloud/v1",
    share: Share { burst: 1200, interval: Duration::from_secs(2) },
    pause: Duration::from_secs(10),
    code_at: "/error/code",
    message_at: "/error/message",
    last_page_at: "/meta/pagination/last_page",
    denied_codes: &["unauthorized", "token_readonly"],
    busy_codes: &["locked", "conflict", "maintenance", "timeout"],
};

const ACTION_PAUSE_MIN: Duration = Duration::from_millis(250);
const ACTION_PAUSE_MAX: Duration = Duration::from_secs(4);
const ACTION_WAIT_MAX: Duration = Duration::from_secs(60);

/// The TTL that is assumed for a record set without one of its own. It is the default of new zones,
/// and is only for information.
const ZONE_TTL: Duration = Duration::from_secs(3600);

/// A client of Hetzner's Cloud API, from [`Providers::hetzner`](super::Providers::hetzner).
pub struct Hetzner {
    pub(super) api: Api,
}

/// The records of one name and type.
struct RecordSet {
    kind: String,
    ttl: Option<u64>,
    /// Each record with its value exactly as the API returned it, which a removal request has to
    /// repeat.
    records: Vec<(RecordData, String)>,
}

impl Hetzner {
    /// Sends a `GET` request, and returns the response within 25 s. `path` is like
    /// `/floating_ips/4711`, and may have a query.
    pub async fn get(&self, path: &str) -> Result<Value, ProviderError> {
        self.api.call(Method::GET, path, None).await
    }

    /// The objects on all pages of a collection, such as `servers` or `floating_ips`.
    pub async fn list(&self, collection: &str) -> Result<Vec<Value>, ProviderError> {
        self.api.list(&format!("/{collection}?per_page=50"), collection).await
    }

    /// Starts an action with `POST`, and waits up to a minute for its success. `path` is like
    /// `/floating_ips/4711/actions/assign`.
    pub async fn act(&self, path: &str, body: &Value) -> Result<(), ProviderError> {
        let mut answer = self.api.call(Method::POST, path, Some(body)).await?;
        let begun = Instant::now();
        loop {
            let action = &answer["action"];
            match action["status"].as_str() {
                Some("success") => return Ok(()),
                Some("running") if begun.elapsed() < ACTION_WAIT_MAX => {}
                Some("running") => {
                    return Err(self.api.unavailable("the API action did not finish in time"));
                }
                Some("error") => {
                    let message = action["error"]["message"].as_str().unwrap_or_default();
                    return Err(self
                        .api
                        .unavailable(&format!("the API action has failed: {message}")));
                }
                _ => return Err(self.api.malformed()),
            }
            let path = format!("/actions/{}", self.api.id_of(action)?);
            sleep(begun.elapsed().clamp(ACTION_PAUSE_MIN, ACTION_PAUSE_MAX)).await;
            answer = self.get(&path).await?;
        }
    }

    /// Lists the zones, except secondary ones, which are read-only copies of another server's zone.
    pub(super) async fn zones(&self) -> Result<Vec<Zone>, ProviderError> {
        let listed = self.list("zones").await?;
        let read = |zone: &Value| {
            let name = zone["name"].as_str().ok_or_else(|| self.api.malformed())?;
            Ok(Zone { name: canonical(name), id: self.api.id_of(zone)? })
        };
        listed.iter().filter(|zone| zone["mode"] != "secondary").map(read).collect()
    }

    pub(super) async fn records(
        &self,
        zone: &Zone,
        name: &str,
    ) -> Result<Vec<Record>, ProviderError> {
        let mut found = Vec::new();
        for set in self.sets(zone, name).await? {
            let ttl = set.ttl.map_or(ZONE_TTL, Duration::from_secs);
            found.extend(set.records.into_iter().map(|(data, _)| Record::new(data, ttl)));
        }
        Ok(found)
    }

    pub(super) async fn change(
        &self,
        zone: &Zone,
        name: &str,
        edit: Edit<'_>,
    ) -> Result<(), ProviderError> {
        let sets = self.sets(zone, name).await?;
        let relative = zone.relative(name).unwrap_or(name);
        let actions = |kind: &str| format!("/zones/{}/rrsets/{relative}/{kind}/actions", zone.id);
        let kinds: BTreeSet<&str> = edit.add.iter().map(|record| record.data.kind()).collect();
        for kind in kinds {
            let added: Vec<_> = edit.add.iter().filter(|new| new.data.kind() == kind).collect();
            self.add(&actions(kind), sets.iter().find(|set| set.kind == kind), &added).await?;
        }
        for set in &sets {
            let removed = set.records.iter().filter(|(data, _)| edit.remove.contains(data));
            let records: Vec<_> = removed.map(|(_, value)| json!({ "value": value })).collect();
            if !records.is_empty() {
                let path = format!("{}/remove_records", actions(&set.kind));
                self.act(&path, &json!({ "records": records })).await?;
            }
        }
        Ok(())
    }

    /// Adds records of one type. The API creates a record set that is missing, and refuses a TTL
    /// that differs from the set's.
    async fn add(
        &self,
        actions: &str,
        set: Option<&RecordSet>,
        added: &[&Record],
    ) -> Result<(), ProviderError> {
        let ttl = added.first().map(|record| record.ttl.as_secs());
        // A set of TXT records also holds other people's records, so its TTL is left as it is.
        if set.is_some_and(|set| set.ttl != ttl && set.kind != "TXT") {
            self.act(&format!("{actions}/change_ttl"), &json!({ "ttl": ttl })).await?;
        }
        let present = set.map(|set| set.records.as_slice()).unwrap_or_default();
        let missing = added.iter().filter(|new| present.iter().all(|(old, _)| *old != new.data));
        let records: Vec<_> =
            missing.map(|new| json!({ "value": format_value(&new.data) })).collect();
        if records.is_empty() {
            return Ok(());
        }
        let mut body = json!({ "records": records });
        if set.is_none() {
            body["ttl"] = json!(ttl);
        }
        self.act(&format!("{actions}/add_records"), &body).await
    }

    async fn sets(&self, zone: &Zone, name: &str) -> Result<Vec<RecordSet>, ProviderError> {
        let relative = zone.relative(name).unwrap_or(name);
        let path = format!("/zones/{}/rrsets?name={relative}&per_page=50", zone.id);
        let listed = self.api.list(&path, "rrsets").await?;
        let named = listed.iter().filter(|set| set["name"] == relative);
        named.map(|set| read_set(set, zone).ok_or_else(|| self.api.malformed())).collect()
    }
}

fn read_set(set: &Value, zone: &Zone) -> Option<RecordSet> {
    let kind = set["type"].as_str()?;
    let mut records = Vec::new();
    for record in set["records"].as_array()? {
        let value = record["value"].as_str()?;
        let data = match parse_value(kind, value) {
            // As in a zone file, a name without a trailing dot is relative to the zone.
            Some(RecordData::Alias(_)) if value == "@" => RecordData::Alias(zone.name.clone()),
            Some(RecordData::Alias(head)) if !value.ends_with('.') => {
                RecordData::Alias(format!("{head}.{}", zone.name))
            }
            Some(data) => data,
            None => continue,
        };
        records.push((data, value.to_owned()));
    }
    Some(RecordSet { kind: kind.to_owned(), ttl: set["ttl"].as_u64(), records })
}
