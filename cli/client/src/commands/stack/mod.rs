//! `shoal stack …`. A stack is the objects that carry its name in Docker's label: the cluster knows nothing else of it.

mod board;
mod deploy;
mod files;
mod images;
mod objects;
mod preview;
mod remove;
mod renewal;
mod rights;
mod rollout;
mod support;
mod volumes;

pub(super) use files::config;

use crate::args::stack::StackCommand;
use crate::client::Client;
use crate::commands::{for_each, print, service, tasks};
use crate::compose::LABEL_STACK;
use crate::error::{CliError, Result};
use crate::render::human;
use crate::render::list::{self, ListStyle};
use serde_json::json;
use std::collections::BTreeMap;

pub(super) async fn dispatch(client: &Client, command: StackCommand) -> Result<()> {
    match command {
        StackCommand::Deploy(args) => deploy::deploy(client, &args).await,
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
        StackCommand::Rm { detach, stacks } => {
            let detach = objects::detaches(detach);
            for_each(&stacks, async |stack| remove::remove(client, stack, detach).await).await
        }
    }
}

async fn ls(client: &Client, format: Option<&str>) -> Result<()> {
    let services = objects::list(client, "services", json!({ "label": [LABEL_STACK] })).await?;
    let mut counts = BTreeMap::<_, usize>::new();
    for name in services.iter().map(objects::stack_of) {
        *counts.entry((human::natural_order(name), name)).or_default() += 1;
    }
    let rows = counts
        .iter()
        .map(|((_, name), count)| json!({ "Name": name, "Services": count.to_string() }));
    let columns = [("NAME", "Name"), ("SERVICES", "Services")];
    print(&list::render(&list::rows(rows), &columns, &[], &ListStyle { format, quiet: None })?)
}
