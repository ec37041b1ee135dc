//! `shoal stack allow`, `disallow` and `allowances`.

use super::objects::warn;
use crate::args::stack::AllowedFlags;
use crate::client::Client;
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::render::list::{self, Column, ListStyle};
use serde_json::json;
use shoal_model::access::StackPattern;
use shoal_model::primitives::error::escaped;
use shoal_wire::v1::allowance::{
    ALLOWANCES, Allowance, AllowanceChange, Allowed, AllowedKind, CHANGE_ALLOWANCE,
};

const COLUMNS: &[Column] =
    &[("STACKS", "Stacks"), ("KIND", "Kind"), ("NAME", "Name"), ("DETAIL", "Detail")];

pub(super) async fn allow(
    client: &Client,
    stacks: String,
    flags: AllowedFlags,
    backup_secret: Option<&str>,
) -> Result<()> {
    let allow = entries(flags, backup_secret)?;
    send(client, &AllowanceChange { stacks, allow, disallow: Vec::new() }).await
}

pub(super) async fn disallow(client: &Client, stacks: String, flags: AllowedFlags) -> Result<()> {
    let disallow = entries(flags, None)?;
    send(client, &AllowanceChange { stacks, allow: Vec::new(), disallow }).await
}

pub(super) async fn ls(client: &Client, stack: Option<&str>, format: Option<&str>) -> Result<()> {
    let mut all = client.v1(&ALLOWANCES, &[]).send().await?;
    if let Some(stack) = stack {
        all.retain(|one| covers(one, stack));
    }
    show(&all, format)
}

fn show(all: &[Allowance], format: Option<&str>) -> Result<()> {
    let entries = all.iter().flat_map(|one| one.allowed.iter().map(|entry| (&one.stacks, entry)));
    let rows = list::rows(entries.map(|(stacks, entry)| {
        let detail = match (&entry.secret, entry.kind) {
            (Some(secret), _) => format!("secret {secret}"),
            (None, AllowedKind::Bind) if entry.read_only => "read-only".to_owned(),
            (None, AllowedKind::Bind) => "writable".to_owned(),
            (None, _) => String::new(),
        };
        json!({ "Stacks": stacks, "Kind": entry.kind, "Name": entry.name, "Detail": detail })
    }));
    print(&list::render(&rows, COLUMNS, &[], &ListStyle { format, quiet: None })?)
}

async fn send(client: &Client, change: &AllowanceChange) -> Result<()> {
    for warning in client.v1(&CHANGE_ALLOWANCE, &[]).body(change).send().await?.warnings {
        warn(escaped(&warning));
    }
    let mut all = match client.v1(&ALLOWANCES, &[]).send().await {
        Ok(all) => all,
        // The change has already been applied, so a failure to list the exceptions is only a
        // warning.
        Err(error) => {
            warn(format!(
                "the change is made, but the current exceptions could not be read: {error}"
            ));
            return Ok(());
        }
    };
    all.retain(|one| covers(one, &change.stacks));
    if all.is_empty() {
        return print(&format!(
            "{}: no exceptions; only the settings that every deployer may use are allowed\n",
            change.stacks
        ));
    }
    show(&all, None)
}

/// Whether the exception applies to all of `stacks`, which is a name or a prefix.
fn covers(allowance: &Allowance, stacks: &str) -> bool {
    allowance.stacks.parse::<StackPattern>().is_ok_and(|own| own.matches(stacks))
}

fn entries(flags: AllowedFlags, backup_secret: Option<&str>) -> Result<Vec<Allowed>> {
    let AllowedFlags { bind, network, secret, config, volume, forward_auth, image, backup } = flags;
    let named = |kind, name| Allowed { kind, name, read_only: false, secret: None };
    let mut all = Vec::new();
    for text in &bind {
        let (path, read_only) = match text.rsplit_once(':') {
            None => (text.as_str(), false),
            Some((path, mode @ ("ro" | "rw"))) => (path, mode == "ro"),
            Some(_) => {
                return Err(CliError::Refused(format!(
                    "--bind {text}: give only the path on the nodes, as PATH, PATH:ro or PATH:rw"
                )));
            }
        };
        all.push(Allowed { read_only, ..named(AllowedKind::Bind, path.to_owned()) });
    }
    for (kind, names) in [
        (AllowedKind::Network, network),
        (AllowedKind::Secret, secret),
        (AllowedKind::Config, config),
        (AllowedKind::Volume, volume),
        (AllowedKind::ForwardAuth, forward_auth),
        (AllowedKind::Image, image),
    ] {
        all.extend(names.into_iter().map(|name| named(kind, name)));
    }
    all.extend(backup.into_iter().map(|location| Allowed {
        secret: backup_secret.map(str::to_owned),
        ..named(AllowedKind::Backup, location)
    }));
    Ok(all)
}
