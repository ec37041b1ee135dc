//! The DNS records of the routes' names.

use crate::caller::Permission::{Read, Write};
use crate::cluster::ask;
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult};
use crate::state::Api;
use shoal_model::control::request::{AdoptDnsName, ChangeEntrance, GetDnsRecords};
use shoal_model::ingress::IngressNodesChange;
use shoal_model::ingress::dns_name::{NameState, NameView, RecordChange};
use shoal_model::route::Host;
use shoal_wire::v1::dns as wire;
use std::net::IpAddr;
use std::time::Duration;

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1(&wire::RECORDS, Read.admin(), show),
        v1(&wire::UPDATE, Write.admin(), update),
        v1(&wire::ADOPT, Write.admin(), adopt),
    ]
}

async fn show(api: Api, _: V1) -> ApiResult<wire::DnsRecords> {
    let view = ask(&api, GetDnsRecords).await?;
    Ok(wire::DnsRecords {
        enabled: view.settings.is_enabled,
        ttl_seconds: view.settings.ttl.as_secs(),
        keep_seconds: view.settings.keep.as_secs(),
        floating: view.settings.uses_floating,
        ignored: view.settings.ignored.iter().map(Host::to_string).collect(),
        addresses: view.addresses.iter().map(IpAddr::to_string).collect(),
        warnings: view.warnings,
        names: view.names.into_iter().map(name_out).collect(),
    })
}

async fn update(api: Api, call: V1<(), wire::DnsRecordsUpdate>) -> ApiResult<()> {
    let body = call.body;
    let change = RecordChange {
        is_enabled: body.enabled,
        ttl: body.ttl_seconds.map(Duration::from_secs),
        keep: body.keep_seconds.map(Duration::from_secs),
        uses_floating: body.floating,
        ignore_add: body.ignore_add.iter().map(|name| host(name)).collect::<ApiResult<_>>()?,
        ignore_remove: body
            .ignore_remove
            .iter()
            .map(|name| host(name))
            .collect::<ApiResult<_>>()?,
    };
    ask(&api, ChangeEntrance(Box::new(IngressNodesChange::Records(change)))).await
}

async fn adopt(api: Api, call: V1) -> ApiResult<()> {
    let host = host(&call.name)?;
    ask(&api, AdoptDnsName(host)).await
}

fn host(text: &str) -> ApiResult<Host> {
    text.parse::<Host>().map_err(|err| ApiError::bad_request(err.to_string()))
}

fn name_out(view: NameView) -> wire::DnsName {
    wire::DnsName {
        name: view.name,
        state: match view.state {
            NameState::Pending => wire::DnsNameState::Pending,
            NameState::Published => wire::DnsNameState::Published,
            NameState::Waiting => wire::DnsNameState::Waiting,
            NameState::Taken => wire::DnsNameState::Taken,
            NameState::Alias => wire::DnsNameState::Alias,
            NameState::Unused => wire::DnsNameState::Unused,
            NameState::Outside => wire::DnsNameState::Outside,
            NameState::Ignored => wire::DnsNameState::Ignored,
            NameState::Failing => wire::DnsNameState::Failing,
        },
        addresses: view.published.iter().map(IpAddr::to_string).collect(),
        note: view.note,
        error: view.failure.map(|failure| failure.reveal().to_owned()),
    }
}
