//! `stack deploy`: all that can fail without touching a service comes first.

use super::preview::Preview;
use super::rollout::Rollout;
use super::support::Support;
use super::{files, images, objects, remove, renewal, rights, volumes};
use crate::args::stack::DeployArgs;
use crate::client::Client;
use crate::commands::print;
use crate::compose::Stack;
use crate::error::{CliError, Result};
use crate::json::fields;
use crate::spec::parse;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(super) async fn deploy(client: &Client, args: &DeployArgs) -> Result<()> {
    objects::check_name(&args.stack)?;
    let timeout =
        args.timeout.as_deref().map(|text| parse::duration("--timeout", text)).transpose()?;
    let (mut stack, foreign_files) = files::stack(&args.files, &args.stack)?;
    if args.plan {
        print(&rights::of_stack(&stack, &foreign_files)?)?;
    }
    if args.prune && stack.services.is_empty() && stack.disabled.is_empty() {
        return Err(CliError::Refused(format!(
            "the files have no services, so --prune would remove all: if you mean that, use `shoal stack rm {}`",
            stack.name
        )));
    }
    let all = objects::list(client, "services", json!({})).await?;
    let present = present(&stack, &all)?;
    let obsolete: Vec<_> = all
        .iter()
        .filter(|it| args.prune && objects::stack_of(it) == stack.name)
        .filter(|it| {
            let name = objects::name_of(it);
            !present.contains_key(name) && !stack.disabled.iter().any(|disabled| disabled == name)
        })
        .collect();
    volumes::warn_of_changes(client, &stack.services, &all).await;
    let mut services = std::mem::take(&mut stack.services);
    let mut support = Support::compare(client, &stack).await?;
    let built = images::build_all(client, args, &services).await?;
    images::pin_all(client, args.resolve_image, &mut services, &present, &built).await?;
    renewal::note_restarts(&mut services, &present, &BTreeSet::new());
    // Services that this deployment does not send keep their versions until a later one sends them.
    let own = all.iter().filter(|it| objects::stack_of(it) == stack.name);
    let spared: Vec<_> = own.map(|it| objects::id_of(it).to_owned()).collect();
    let preview = Preview {
        client,
        support: &support,
        services: &services,
        present: &present,
        obsolete: &obsolete,
        spared: &spared,
    };
    if args.plan {
        return preview.show().await;
    }
    let outcome = preview.check().await?;
    renewal::note_restarts(&mut services, &present, &outcome.renewed);

    support.apply(client, &spared).await?;
    // First, since a new service may need their ports.
    for service in obsolete {
        remove::remove_one(client, "service", service).await?;
    }
    let timeout = timeout.map(|ns| Duration::from_nanos(ns.unsigned_abs()));
    Rollout::new(client, args, &support, &services, &present, &outcome.unchanged).run(timeout).await
}

/// The services of the files that exist, by name.
fn present(stack: &Stack, all: &[Value]) -> Result<BTreeMap<String, Value>> {
    let mut present = BTreeMap::new();
    for service in &stack.services {
        let Some(found) = objects::own(all, &service.name, &stack.name, &service.place)? else {
            continue;
        };
        let [old, new] =
            [&found["Spec"], &service.spec].map(|it| fields(&it["Mode"]).next().map(|it| it.0));
        if old != new {
            let (place, name) = (&service.place, &service.name);
            return Err(CliError::Refused(format!(
                "{place}: the mode of a service can't change: remove it first with `shoal svc rm {name}`"
            )));
        }
        present.insert(service.name.clone(), found.clone());
    }
    Ok(present)
}
