//! `shoal ingress floating …`: floating IPs, which move to a node in service.

use crate::args::alert::TableArgs;
use crate::args::ingress::{FloatingArgs, FloatingCommand};
use crate::client::Client;
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::render::human;
use crate::render::list::{self, Column, ListStyle};
use crate::wait::{Changes, Look, retry, wait_until};
use serde_json::json;
use shoal_model::Timestamp;
use shoal_wire::v1::ingress::{
    FloatingAddress, FloatingMover, FloatingSpec, FloatingState, INGRESS, PUT_FLOATING,
    REMOVE_FLOATING,
};
use std::time::{Duration, SystemTime};
use tokio::time::Instant;

const COLUMNS: &[Column] = &[
    ("ADDRESS", "Address"),
    ("MOVED BY", "Mover"),
    ("STATE", "State"),
    ("NODE", "Node"),
    ("SINCE", "Since"),
    ("STANDBY", "Standby"),
    ("NOTE", "Note"),
];

const POLL_PERIOD: Duration = Duration::from_millis(200);
/// The wait for a new address ends once a problem has lasted this long. By then the provider has
/// been called twice.
const PROBLEM_WAIT: Duration = Duration::from_secs(5);
/// The longest wait for a new floating IP. It is longer than any one call to a provider.
const ADD_WAIT_MAX: Duration = Duration::from_secs(120);
/// The longest wait for the removal of a floating IP. A reachable node releases an address within a
/// second.
const REMOVE_WAIT_MAX: Duration = Duration::from_secs(10);

pub(crate) async fn dispatch(client: &Client, command: FloatingCommand) -> Result<()> {
    match command {
        FloatingCommand::Add(args) => add(client, args).await,
        FloatingCommand::Ls(args) => ls(client, &args).await,
        FloatingCommand::Rm { addresses } => {
            for address in addresses {
                remove(client, &address.to_string()).await?;
            }
            Ok(())
        }
    }
}

async fn add(client: &Client, args: FloatingArgs) -> Result<()> {
    let FloatingArgs { address, interface, hetzner, hetzner_api, hook, hook_secret, detach } = args;
    let address = address.to_string();
    let mover = match (&hetzner, &hook) {
        (Some(_), _) => FloatingMover::Hetzner,
        (None, Some(_)) => FloatingMover::Hook,
        (None, None) => FloatingMover::Link,
    };
    let spec = FloatingSpec {
        mover,
        interface,
        url: hook.or(hetzner_api),
        secret: hetzner.or(hook_secret),
    };
    client.v1(&PUT_FLOATING, &[&address]).body(&spec).send().await?;
    if !detach {
        let held = until_held(client, &address).await?;
        eprintln!("{address}: held by {}", held.node.unwrap_or_default());
        if let Some(problem) = held.problem {
            eprintln!("{address}: {problem}");
        }
        if held.standby.is_empty() {
            eprintln!(
                "{address}: no other node could take over this floating IP now; see `shoal \
                 ingress ls`"
            );
        }
    }
    print(&format!("{address}\n"))
}

async fn until_held(client: &Client, address: &str) -> Result<FloatingAddress> {
    let end = Instant::now() + ADD_WAIT_MAX;
    let mut last_fine = Instant::now();
    wait_until(Changes::every(POLL_PERIOD), async || {
        let removed = || CliError::Refused(format!("`{address}` was removed meanwhile"));
        let found = find(client, address).await?.ok_or_else(removed)?;
        let problem = match found.problem.clone() {
            _ if found.state == FloatingState::Removing => return Err(removed()),
            _ if found.state == FloatingState::Held => return Ok(Look::Done(found)),
            None if Instant::now() >= end => format!("no node holds `{address}` yet"),
            Some(problem) if last_fine.elapsed() >= PROBLEM_WAIT => problem,
            Some(_) => return Ok(Look::Pending),
            None => {
                last_fine = Instant::now();
                return Ok(Look::Pending);
            }
        };
        Err(CliError::Refused(format!(
            "{problem}; the cluster keeps trying, unless you run `shoal ingress floating rm {address}`"
        )))
    })
    .await
}

async fn remove(client: &Client, address: &str) -> Result<()> {
    client.v1(&REMOVE_FLOATING, &[address]).send().await?;
    let end = Instant::now() + REMOVE_WAIT_MAX;
    wait_until(Changes::every(POLL_PERIOD), async || {
        let Some(left) = find(client, address).await? else { return Ok(Look::Done(())) };
        if Instant::now() < end {
            return Ok(Look::Pending);
        }
        let nodes = left.former.join(", ");
        eprintln!(
            "{address}: {nodes} may still hold this floating IP, and will release it when \
             reachable again"
        );
        Ok(Look::Done(()))
    })
    .await?;
    print(&format!("{address}\n"))
}

async fn find(client: &Client, address: &str) -> Result<Option<FloatingAddress>> {
    let ingress = retry(client, async || client.v1(&INGRESS, &[]).send().await).await?;
    Ok(ingress.floating.into_iter().find(|floating| floating.address == address))
}

async fn ls(client: &Client, args: &TableArgs) -> Result<()> {
    let ingress = client.v1(&INGRESS, &[]).send().await?;
    let now = Timestamp::from(SystemTime::now());
    let rows = list::rows(ingress.floating.iter().map(|floating| {
        let since = floating.since.as_deref().and_then(human::parse);
        let former = floating.former.join(", ");
        let lingering = (!former.is_empty()).then(|| format!("{former} may still have it"));
        json!({
            "Address": floating.address,
            "Mover": floating.mover,
            "Interface": floating.interface.as_deref().unwrap_or_default(),
            "State": floating.state,
            "Node": floating.node.as_deref().unwrap_or_default(),
            "Since": since.map(|at| human::since(at, now) + " ago").unwrap_or_default(),
            "Standby": floating.standby.join(", "),
            "Note": floating.problem.clone().or(lingering).unwrap_or_default(),
        })
    }));
    let quiet = args.quiet.then_some("Address");
    print(&list::render(&rows, COLUMNS, &[], &ListStyle { format: args.format.as_deref(), quiet })?)
}
