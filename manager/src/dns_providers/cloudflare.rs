//! The zones and records of Cloudflare's API, version 4.

use super::api::{Api, Dialect};
use super::error::ProviderError;
use super::limit::Share;
use super::zone::{Edit, Zone, canonical, format_value, parse_value};
use http::Method;
use serde_json::{Value, json};
use shoal_model::ingress::dns_record::{Record, RecordData};
use std::time::Duration;

/// Cloudflare allows 1200 requests in five minutes. Beyond that, it blocks all of the user's tokens
/// for five minutes.
pub(super) const DIALECT: Dialect = Dialect {
    name: "Cloudflare",
    url: "https://api.cloudflare.com/client/v4",
    share: Share { burst: 400, interval: Duration::from_millis(750) },
    pause: Duration::from_secs(60),
    code_at: "/errors/0/code",
    message_at: "/errors/0/message",
    last_page_at: "/result_info/total_pages",
    denied_codes: &["6003", "9106", "9109", "10000"],
    busy_codes: &[],
};

const RECORD_EXISTS: &[&str] = &["81057", "81058"];
const RECORD_IS_GONE: &[&str] = &["81044"];

/// This value of `ttl` means "automatic", which proxied records always have.
const AUTOMATIC: u64 = 1;
const AUTOMATIC_TTL: Duration = Duration::from_secs(300);

/// Lists the zones, with the active ones last, so that they take precedence over a zone of the same
/// name that is pending or has moved.
pub(super) async fn zones(api: &Api) -> Result<Vec<Zone>, ProviderError> {
    let mut listed = api.list("/zones?per_page=50", "result").await?;
    listed.sort_by_key(|zone| zone["status"] == "active");
    let read = |zone: &Value| {
        let name = zone["name"].as_str().ok_or_else(|| api.malformed())?;
        Ok(Zone { name: canonical(name), id: api.id_of(zone)? })
    };
    listed.iter().map(read).collect()
}

/// The records of a name, each with its id.
pub(super) async fn list(
    api: &Api,
    zone: &Zone,
    name: &str,
) -> Result<Vec<(String, Record)>, ProviderError> {
    let path = format!("/zones/{}/dns_records?name={name}&per_page=100", zone.id);
    let mut found = Vec::new();
    for listed in api.list(&path, "result").await? {
        let text = |field: &str| listed[field].as_str().ok_or_else(|| api.malformed());
        let Some(data) = parse_value(text("type")?, text("content")?) else { continue };
        // The API returns non-ASCII names in Unicode. An ASCII name that differs from the requested
        // one means that the API has ignored the filter.
        if text("name")?.is_ascii() && canonical(text("name")?) != name {
            continue;
        }
        let seconds = listed["ttl"].as_u64().filter(|seconds| *seconds != AUTOMATIC);
        let ttl = seconds.map_or(AUTOMATIC_TTL, Duration::from_secs);
        let is_proxied = listed["proxied"] == true;
        found.push((api.id_of(&listed)?, Record { data, ttl, is_proxied }));
    }
    Ok(found)
}

pub(super) async fn change(
    api: &Api,
    zone: &Zone,
    name: &str,
    edit: Edit<'_>,
) -> Result<(), ProviderError> {
    let path = format!("/zones/{}/dns_records", zone.id);
    let mut present = list(api, zone, name).await?;
    for record in edit.add {
        let is_proxied = record.is_proxied && !matches!(record.data, RecordData::Text(_));
        let ttl = if is_proxied { AUTOMATIC } else { record.ttl.as_secs() };
        let mut body = json!({ "ttl": ttl, "proxied": is_proxied });
        match present.iter().find(|(_, old)| old.data == record.data) {
            Some((_, old))
                if old.is_proxied == is_proxied && (is_proxied || old.ttl == record.ttl) => {}
            Some((id, _)) => {
                api.call(Method::PATCH, &format!("{path}/{id}"), Some(&body)).await?;
            }
            None => {
                body["type"] = record.data.kind().into();
                body["name"] = name.into();
                body["content"] = format_value(&record.data).trim_end_matches('.').into();
                forgive(api.call(Method::POST, &path, Some(&body)).await, RECORD_EXISTS)?;
            }
        }
    }
    present.retain(|(_, old)| edit.remove.contains(&old.data));
    for (id, _) in present {
        forgive(api.call(Method::DELETE, &format!("{path}/{id}"), None).await, RECORD_IS_GONE)?;
    }
    Ok(())
}

fn forgive(outcome: Result<Value, ProviderError>, codes: &[&str]) -> Result<(), ProviderError> {
    match outcome {
        Err(err) if !err.has_code(codes) => Err(err),
        _ => Ok(()),
    }
}
