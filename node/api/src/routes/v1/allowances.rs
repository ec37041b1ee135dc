//! Routes for the exceptions that admins grant to stacks.

use crate::caller::Permission::{ReadSensitive, Write};
use crate::cluster::ask;
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult};
use crate::state::Api;
use shoal_model::access::StackPattern;
use shoal_model::access::allowance::Allowed;
use shoal_model::control::request::{ChangeAllowance, ListAllowances};
use shoal_wire::v1::allowance::{self as wire, AllowedKind};

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1(&wire::ALLOWANCES, ReadSensitive.deployer(), list),
        v1(&wire::CHANGE_ALLOWANCE, Write.admin(), change),
    ]
}

async fn list(api: Api, _: V1) -> ApiResult<Vec<wire::Allowance>> {
    let all = ask(&api, ListAllowances).await?.into_iter().map(|allowance| wire::Allowance {
        stacks: allowance.stacks.to_string(),
        allowed: allowance.allowed.into_iter().map(allowed_out).collect(),
    });
    Ok(all.collect())
}

async fn change(
    api: Api,
    call: V1<(), wire::AllowanceChange>,
) -> ApiResult<wire::ChangedAllowance> {
    let wire::AllowanceChange { stacks, allow, disallow } = call.body;
    let stacks = stacks.parse::<StackPattern>();
    let request = ChangeAllowance {
        stacks: stacks.map_err(|why| ApiError::field("Stacks", why))?,
        allow: allow.into_iter().map(allowed_in).collect::<ApiResult<_>>()?,
        disallow: disallow.into_iter().map(allowed_in).collect::<ApiResult<_>>()?,
    };
    Ok(wire::ChangedAllowance { warnings: ask(&api, request).await? })
}

fn allowed_in(entry: wire::Allowed) -> ApiResult<Allowed> {
    let wire::Allowed { kind, name, read_only, secret } = entry;
    if read_only && kind != AllowedKind::Bind {
        return Err(ApiError::field("ReadOnly", "it is only for the kind `bind`: leave it out"));
    }
    if secret.is_some() && kind != AllowedKind::Backup {
        return Err(ApiError::field("Secret", "it is only for the kind `backup`: leave it out"));
    }
    Ok(match kind {
        AllowedKind::Bind => Allowed::Bind { path: name, read_only },
        AllowedKind::Network => Allowed::Network(name),
        AllowedKind::Secret => Allowed::Secret(name),
        AllowedKind::Config => Allowed::Config(name),
        AllowedKind::Volume => Allowed::Volume(name),
        AllowedKind::ForwardAuth => Allowed::ForwardAuth(name),
        AllowedKind::Image => Allowed::Image(name),
        AllowedKind::Backup => Allowed::Backup { location: name, secret },
    })
}

fn allowed_out(entry: Allowed) -> wire::Allowed {
    let named = |kind, name| wire::Allowed { kind, name, read_only: false, secret: None };
    match entry {
        Allowed::Bind { path, read_only } => {
            wire::Allowed { read_only, ..named(AllowedKind::Bind, path) }
        }
        Allowed::Network(name) => named(AllowedKind::Network, name),
        Allowed::Secret(name) => named(AllowedKind::Secret, name),
        Allowed::Config(name) => named(AllowedKind::Config, name),
        Allowed::Volume(name) => named(AllowedKind::Volume, name),
        Allowed::ForwardAuth(name) => named(AllowedKind::ForwardAuth, name),
        Allowed::Image(pattern) => named(AllowedKind::Image, pattern),
        Allowed::Backup { location, secret } => {
            wire::Allowed { secret, ..named(AllowedKind::Backup, location) }
        }
    }
}
