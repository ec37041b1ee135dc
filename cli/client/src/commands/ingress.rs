//! `shoal ingress …`: the nodes that receive traffic from outside the cluster.

use crate::args::alert::TableArgs;
use crate::args::ingress::{IngressCommand, UpdateArgs};
use crate::client::Client;
use crate::commands::{departure, floating, print, print_objects};
use crate::error::{CliError, Result};
use crate::render::human;
use crate::render::list::{self, Column, ListStyle};
use serde_json::json;
use shoal_model::Timestamp;
use shoal_wire::docker::node::Node;
use shoal_wire::v1::ingress::{
    INGRESS, IngressStanding, IngressUpdate, LeaveState, PublicAddresses, RETURN, SET_ADDRESSES,
    UPDATE,
};
use std::time::SystemTime;

const COLUMNS: &[Column] = &[
    ("NODE", "Name"),
    ("IN SERVICE", "InService"),
    ("STATUS", "Standing"),
    ("SINCE", "Since"),
    ("PUBLIC ADDRESSES", "Addresses"),
    ("NOTE", "Reason"),
];

pub(crate) async fn dispatch(client: &Client, command: IngressCommand) -> Result<()> {
    match command {
        IngressCommand::Ls(args) => ls(client, &args).await,
        IngressCommand::Floating(command) => floating::dispatch(client, command).await,
        IngressCommand::Address { node, addresses, rm: _ } => {
            confirm(client, &node, addresses).await
        }
        IngressCommand::Dns(command) => super::dns::dispatch(client, command).await,
        IngressCommand::Inspect(format) => {
            print_objects(&[client.v1(&INGRESS, &[]).send().await?], &format)
        }
        IngressCommand::Leave { node, seconds } => leave(client, &node, seconds).await,
        IngressCommand::Return { node } => {
            let found: Node = client.get(&["nodes", &node]).json().await?;
            client.v1(&RETURN, &[&found.id]).send().await?;
            departure::follow_return(client, &found.id, |text| eprintln!("{node}: {text}")).await?;
            print(&format!("{node}\n"))
        }
        IngressCommand::Update(UpdateArgs { leave_timeout, balancer_delay }) => {
            let update = IngressUpdate {
                leave_timeout_seconds: leave_timeout,
                balancer_delay_seconds: balancer_delay,
            };
            client.v1(&UPDATE, &[]).body(&update).send().await
        }
    }
}

/// Reports the addresses that were removed from the node, because the user may have meant to add an
/// address instead of replacing them.
async fn confirm(client: &Client, node: &str, addresses: Vec<String>) -> Result<()> {
    let id = client.get(&["nodes", node]).json::<Node>().await?.id;
    let confirmed = async || {
        let nodes = client.v1(&INGRESS, &[]).send().await?.nodes;
        let own = nodes.into_iter().find(|found| found.id == id);
        Ok::<_, CliError>(own.map(|own| own.addresses).unwrap_or_default())
    };
    let before = confirmed().await?;
    client.v1(&SET_ADDRESSES, &[&id]).body(&PublicAddresses { addresses }).send().await?;
    let after = confirmed().await?;
    for address in before.iter().filter(|address| !after.contains(address)) {
        eprintln!("{node}: {address} is no longer a confirmed public address");
    }
    print(&format!("{node}\n"))
}

/// Succeeds only if the node no longer receives traffic, so that `shoal ingress leave NODE &&
/// poweroff` is safe.
async fn leave(client: &Client, node: &str, seconds: u64) -> Result<()> {
    let say = |text: &str| eprintln!("{node}: {text}");
    let id = client.get(&["nodes", node]).json::<Node>().await?.id;
    let nodes = client.v1(&INGRESS, &[]).send().await?.nodes;
    if !nodes.iter().any(|found| found.id == id && found.standing != IngressStanding::Idle) {
        say("it runs no proxy, so it is already out of service");
    }
    if departure::leave(client, &id, Some(seconds), say).await? == LeaveState::Left {
        return print(&format!("{node}\n"));
    }
    Err(CliError::Refused(format!(
        "clients still reach node `{node}`. It is still being taken out of service; to cancel, \
         run `shoal ingress return {node}`"
    )))
}

async fn ls(client: &Client, args: &TableArgs) -> Result<()> {
    let ingress = client.v1(&INGRESS, &[]).send().await?;
    let now = Timestamp::from(SystemTime::now());
    let rows = list::rows(ingress.nodes.iter().map(|node| {
        let since = node.since.as_deref().and_then(human::parse);
        json!({
            "ID": node.id,
            "Name": node.name,
            "InService": if node.in_service { "yes" } else { "no" },
            "Standing": node.standing,
            "Since": since.map(|at| human::since(at, now) + " ago").unwrap_or_default(),
            "Addresses": node.addresses.join(", "),
            "Reason": node.reason,
        })
    }));
    let style = ListStyle { format: args.format.as_deref(), quiet: args.quiet.then_some("Name") };
    print(&list::render(&rows, COLUMNS, &[], &style)?)
}
