//! `shoal stack …`. A stack consists of the objects that have its name in Docker's stack label. The
//! leader deploys it and keeps its versions.

mod allowances;
mod base_images;
mod blanks;
mod board;
mod build_log;
mod builds;
mod commits;
mod consent;
mod decision;
mod deploy;
mod discovery;
mod edit;
mod env_files;
mod existing_data;
mod exposure;
mod files;
mod from_docker;
mod image_names;
mod images;
mod kept_images;
mod litter;
mod objects;
mod outcome;
mod previews;
mod project;
mod readiness;
mod release;
mod remove;
mod rights;
mod route_check;
mod sources;
mod summary;
mod updates;
mod variables;
mod versions;
mod watch;
mod writers;

pub(super) use deploy::deploy;
pub(crate) use edit::deploy_edit;
pub(super) use files::{Found, config, find};

use crate::args::stack::{RollbackArgs, StackCommand};
use crate::client::Client;
use crate::commands::{filtered, for_each, print, service, tasks};
use crate::error::{CliError, Result};
use crate::render::human;
use crate::render::list::{self, ListStyle};
use serde_json::json;
use shoal_compose::LABEL_STACK;
use shoal_wire::docker::service::Service;
use std::collections::BTreeMap;
use std::time::SystemTime;

pub(super) async fn dispatch(client: &Client, command: StackCommand) -> Result<()> {
    match command {
        StackCommand::Deploy { args, stack } => deploy(client, &args, stack).await,
        StackCommand::Config(args) => config(&args),
        StackCommand::Ls { format } => ls(client, format.as_deref()).await,
        StackCommand::Ps { list, no_resolve, stack } => {
            if objects::of_stack(client, "services", &stack).await?.is_empty() {
                return Err(CliError::Refused(format!("nothing found in stack: {stack}")));
            }
            tasks::print_tasks(client, "label", &[objects::label(&stack)], &list, !no_resolve).await
        }
        StackCommand::Services { mut list, stack } => {
            if objects::of_stack(client, "services", &stack).await?.is_empty() {
                eprintln!("Nothing found in stack: {stack}");
                return Ok(());
            }
            list.filters.push(format!("label={}", objects::label(&stack)));
            service::ls(client, list).await
        }
        StackCommand::Logs { logs: flags, grep, stack } => {
            objects::check_name(&stack)?;
            super::until_interrupted(super::service_logs::of_stack(client, &stack, &flags, grep))
                .await
        }
        StackCommand::History { show: Some(version), stack, .. } => {
            print(&versions::text(client, &stack, version).await?)
        }
        StackCommand::History { format, stack, .. } => {
            versions::history(client, &stack, format.as_deref()).await
        }
        StackCommand::BuildLog { stack, version } => {
            versions::build_log(client, &stack, version).await
        }
        StackCommand::Diff { show_values, stack, from, to } => {
            versions::diff(client, &stack, from, to, show_values).await
        }
        StackCommand::Rollback(RollbackArgs { to, restore_secrets, include, wait, stack }) => {
            versions::roll_back(client, &stack, to, restore_secrets, include, &wait).await
        }
        StackCommand::Allow { flags, backup_secret, stacks } => {
            allowances::allow(client, stacks, flags, backup_secret.as_deref()).await
        }
        StackCommand::Disallow { flags, stacks } => {
            allowances::disallow(client, stacks, flags).await
        }
        StackCommand::Allowances { format, stack } => {
            allowances::ls(client, stack.as_deref(), format.as_deref()).await
        }
        StackCommand::Promote(args) => decision::promote(client, &args).await,
        StackCommand::Abort(args) => decision::abort(client, &args).await,
        StackCommand::Wait { quiet, stack } => versions::wait(client, &stack, quiet).await,
        StackCommand::Rm { back_to_docker: true, stacks, .. } => {
            for_each(&stacks, async |stack| from_docker::go_back(client, stack).await).await
        }
        StackCommand::Rm { detach, stacks, .. } => {
            let detach = objects::detaches(detach);
            for_each(&stacks, async |stack| remove::remove(client, stack, detach).await).await
        }
    }
}

async fn ls(client: &Client, format: Option<&str>) -> Result<()> {
    let call = filtered(client.get(&["services"]), &[format!("label={LABEL_STACK}")])?;
    let services: Vec<Service> = call.json().await?;
    let previews = previews::list(client).await?;
    let now = SystemTime::now().into();
    // Maps each stack to its number of services and, for a preview, its expiry.
    let mut stacks = BTreeMap::<_, (usize, String)>::new();
    for name in services.iter().filter_map(|service| service.spec.labels.get(LABEL_STACK)) {
        stacks.entry((human::natural_order(name), name)).or_default().0 += 1;
    }
    for preview in &previews {
        let name = &preview.name;
        stacks.entry((human::natural_order(name), name)).or_default().1 =
            previews::expiry(preview, now);
    }
    let rows = stacks.iter().map(|((_, name), (count, expiry))| {
        json!({ "Name": name, "Services": count.to_string(), "Expires": expiry })
    });
    let mut columns = vec![("NAME", "Name"), ("SERVICES", "Services")];
    columns.extend((!previews.is_empty()).then_some(("EXPIRES", "Expires")));
    print(&list::render(&list::rows(rows), &columns, &[], &ListStyle { format, quiet: None })?)
}
