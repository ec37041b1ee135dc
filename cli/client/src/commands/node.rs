//! `shoal node …`

use crate::args::ListArgs;
use crate::args::cluster::{Availability, NodeCommand, NodeUpdateArgs, Role};
use crate::client::Client;
use crate::commands::change::{Attempt, until_current};
use crate::commands::container::print_warnings;
use crate::commands::departure::follow_drain;
use crate::commands::node_drain::{Follower, progress};
use crate::commands::volume::drain;
use crate::commands::{describe_each, filtered, for_each, placement, print, style, tasks};
use crate::error::{CliError, OLD_DAEMON, Result};
use crate::render;
use crate::render::human::capitalised;
use crate::render::list::{self, Column, Row};
use crate::spec::parse;
use serde_json::{Value, json};
use shoal_wire::docker::node::{Node, NodeRole, NodeSpec, NodeState};
use shoal_wire::docker::system::SwarmInfo;
use shoal_wire::v1::placement::{ASSIGN_PATH, PathAssignment};
use shoal_wire::v1::review::{CHOOSE_MACHINE, DRAIN, MachineChoice, NodeDrain};
use shoal_wire::v1::volume::DECLARE_OFF;
use std::collections::BTreeMap;

const COLUMNS: &[Column] = &[
    ("ID", "Marked"),
    ("HOSTNAME", "Hostname"),
    ("STATUS", "Status"),
    ("AVAILABILITY", "Availability"),
    ("MANAGER STATUS", "ManagerStatus"),
    ("ENGINE VERSION", "EngineVersion"),
];
const RAW: &str = "node_id: {{.ID}}\nhostname: {{.Hostname}}\nstatus: {{.Status}}\n\
    availability: {{.Availability}}\nmanager_status: {{.ManagerStatus}}\n";
const HEADERS: &[Column] = &[("ID", "ID"), ("", "Self"), ("TLS STATUS", "TLSStatus")];

pub(crate) async fn dispatch(client: &Client, command: NodeCommand) -> Result<()> {
    match command {
        NodeCommand::Ls(args) => ls(client, args).await,
        NodeCommand::Inspect { format, pretty, nodes } => {
            describe_each(&nodes, (&format, pretty), render::pretty::node, async |name| {
                client.get(&["nodes", &resolved(client, name).await?]).json::<Value>().await
            })
            .await
        }
        NodeCommand::Ps { list, no_resolve, nodes } => {
            let nodes = if nodes.is_empty() { vec!["self".to_owned()] } else { nodes };
            let mut ids = Vec::new();
            for name in &nodes {
                let node =
                    client.get(&["nodes", &resolved(client, name).await?]).json::<Node>().await?;
                ids.push(node.id);
            }
            tasks::print_tasks(client, "node", &ids, &list, !no_resolve).await
        }
        NodeCommand::WhatIf { node, json } => placement::what_if(client, &node, json).await,
        NodeCommand::Drain { nodes, move_volumes, plan: true, .. } => {
            placement::plan_drain(client, nodes, move_volumes).await
        }
        NodeCommand::Drain { nodes, move_volumes, force, timeout, detach, plan: false } => {
            let timeout = timeout.map(|text| parse::nanos("--timeout", &text)).transpose()?;
            let timeout_milliseconds = timeout.map(|ns| ns / 1_000_000);
            let request = NodeDrain { force, timeout_milliseconds };
            drain::interruptible(drain_all(client, &nodes, &request, move_volumes, detach)).await
        }
        NodeCommand::Df(args) => super::node_disk::df(client, args).await,
        NodeCommand::Prune(args) => super::node_disk::prune(client, args).await,
        NodeCommand::Activate { nodes } => {
            for_each(&nodes, async |name| {
                set_availability(client, name, Availability::Active).await
            })
            .await
        }
        NodeCommand::DeclareOff { nodes } => {
            for_each(&nodes, async |name| {
                client.v1(&DECLARE_OFF, &[name]).send().await?;
                print(&format!("{name}\n"))
            })
            .await
        }
        NodeCommand::Choose { node, machine } => choose(client, &node, machine).await,
        NodeCommand::AssignPath { from, node, path } => assign(client, &node, path, from).await,
        NodeCommand::Promote { nodes } => {
            set_role(client, &nodes, NodeRole::Manager, "promoted to a manager").await
        }
        NodeCommand::Demote { nodes } => {
            set_role(client, &nodes, NodeRole::Worker, "demoted").await
        }
        NodeCommand::Rm { force, nodes } => {
            for_each(&nodes, async |name| remove(client, name, force).await).await
        }
        NodeCommand::Update(args) => update(client, args).await,
    }
}

async fn choose(client: &Client, node: &str, machine: String) -> Result<()> {
    let request = MachineChoice { machine };
    client.v1(&CHOOSE_MACHINE, &[&resolved(client, node).await?]).body(&request).send().await?;
    eprintln!(
        "{node}: every machine except {} is now locked out of the cluster, but keeps its data. \
         Power off each locked-out machine, or run `shoal leave --force` on it to make it \
         standalone. If the chosen machine has older data than a standby copy, the affected \
         service stays down until you choose which data to use: see `shoal status`.",
        request.machine
    );
    print(&format!("{node}\n"))
}

async fn assign(client: &Client, node: &str, path: String, from: Option<String>) -> Result<()> {
    let request = PathAssignment { path, from };
    client.v1(&ASSIGN_PATH, &[&resolved(client, node).await?]).body(&request).send().await?;
    print(&format!("{}\n", request.path))
}

/// Marks all nodes as draining before waiting for any, so that no task moves to another node that
/// is about to be drained.
async fn drain_all(
    client: &Client,
    nodes: &[String],
    request: &NodeDrain,
    move_volumes: bool,
    detach: bool,
) -> Result<()> {
    let mut begun = BTreeMap::new();
    let marked = for_each(nodes, async |name| {
        let node: Node = client.get(&["nodes", &resolved(client, name).await?]).json().await?;
        let look = async || if detach { Ok(None) } else { progress(client, &node.id).await };
        let mut before = Vec::from_iter(look().await?);
        if move_volumes {
            drain::move_away(client, &node.id).await?;
            before.extend(look().await?);
        }
        drain_one(client, &node.id, request).await?;
        begun.insert(name.to_owned(), (node.id.clone(), before));
        Ok(())
    })
    .await;
    let names = Vec::from_iter(nodes.iter().filter(|name| begun.contains_key(*name)).cloned());
    let followed = for_each(&names, async |name| {
        let Some((id, before)) = begun.get(name) else { return Ok(()) };
        if !detach {
            follow_drain(client, id, |text| eprintln!("{name}: {text}")).await?;
        }
        match Follower::new(name, before) {
            Some(follower) => follower.follow(client, id).await?,
            None => eprintln!(
                "{name}: its tasks now move to other nodes that can run them, and it gets no new ones. \
                 `shoal node ps {name}` shows which are left."
            ),
        }
        print(&format!("{name}\n"))
    });
    followed.await.and(marked)
}

async fn drain_one(client: &Client, id: &str, request: &NodeDrain) -> Result<()> {
    let mut round = 0;
    let drained = until_current(async || {
        round += 1;
        Attempt::of(round, client.v1(&DRAIN, &[id]).body(request).send().await)
    });
    match drained.await {
        Ok(answer) => print_warnings(&answer.warnings),
        Err(error) if error.is_not_found() && request.force => {
            let set = |spec: &mut NodeSpec| {
                spec.availability = Some(super::swarm::availability(Availability::Drain));
                Ok(true)
            };
            change(client, id, set).await?;
            print_warnings(&[OLD_DAEMON.to_owned()]);
        }
        Err(error) => {
            return Err(
                error.or_old_daemon("review `shoal node drain --plan`, and then add --force")
            );
        }
    }
    Ok(())
}

async fn remove(client: &Client, name: &str, force: bool) -> Result<()> {
    print_warnings(&client.delete(&["nodes", name]).query(&[("force", force)]).warnings().await?);
    print(&format!("{name}\n"))
}

async fn set_availability(client: &Client, name: &str, to: Availability) -> Result<()> {
    let node = name.to_owned();
    let availability = Some(to);
    update(client, NodeUpdateArgs { node, availability, ..NodeUpdateArgs::default() }).await
}

/// Resolves the name `self` to the id of this daemon's node. Any other name is returned unchanged.
async fn resolved(client: &Client, name: &str) -> Result<String> {
    if name != "self" {
        return Ok(name.to_owned());
    }
    own_id(client).await?.ok_or_else(|| {
        CliError::Usage("this machine is not part of a cluster, so `self` is undefined".to_owned())
    })
}

async fn own_id(client: &Client) -> Result<Option<String>> {
    Ok(Some(crate::membership::membership(client).await?.node_id).filter(|id| !id.is_empty()))
}

async fn ls(client: &Client, args: ListArgs) -> Result<()> {
    let mut nodes: Vec<Node> = filtered(client.get(&["nodes"]), &args.filters)?.json().await?;
    let swarm = crate::membership::membership(client).await?;
    nodes.sort_by_key(|node| render::human::natural_order(&node.description.hostname));
    let mut rows: Vec<Row> = list::rows(nodes.iter().map(|node| row(node, &swarm)));
    let style = style(&args, "nodesFormat", "ID").with_raw(RAW);
    if !matches!(style.format, None | Some("" | "table")) {
        for row in &mut rows {
            row.remove("Marked");
        }
    }
    print(&list::render(&rows, COLUMNS, HEADERS, &style)?)?;
    // The table has no column for what is wrong with a node that is ready, so that is printed as a
    // warning.
    for Node { status, description, .. } in nodes.iter().filter(|node| node.disk_shortage.is_none())
    {
        if status.state == NodeState::Ready && !status.message.is_empty() {
            eprintln!("WARNING: node `{}`: {}", description.hostname, status.message);
        }
    }
    Ok(())
}

fn row(node: &Node, swarm: &SwarmInfo) -> Value {
    let id = &node.id;
    let is_self = swarm.node_id == node.id;
    let wanted = swarm.cluster.as_ref().map(|cluster| &cluster.tls_info);
    let held = node.description.tls_info.as_ref().filter(|held| !held.trust_root.is_empty());
    let tls = match wanted.zip(held) {
        Some((wanted, held)) if wanted == held => "Ready",
        Some(_) => "Needs Rotation",
        None => "Unknown",
    };
    let state = match node.status.state {
        NodeState::Ready if node.disk_shortage.is_some() => NodeState::ReadyLowDisk,
        state => state,
    };
    let manager = node.manager_status.as_ref();
    let manager = manager
        .map(|manager| if manager.leader { "leader" } else { manager.reachability.as_str() });
    json!({
        "ID": id,
        "Marked": format!("{id}{}", if is_self { " *" } else { "" }),
        "Self": is_self,
        "Hostname": node.description.hostname,
        "Status": capitalised(state.as_str()),
        "Availability": node.spec.availability.map(|it| capitalised(it.as_str())).unwrap_or_default(),
        "ManagerStatus": manager.map(capitalised).unwrap_or_default(),
        "EngineVersion": node.description.engine.engine_version,
        "TLSStatus": tls,
    })
}

/// Changes a node's spec by `work`, which returns whether there is anything to change.
pub(crate) async fn change(
    client: &Client,
    name: &str,
    work: impl Fn(&mut NodeSpec) -> Result<bool>,
) -> Result<bool> {
    let id = resolved(client, name).await?;
    until_current(async || {
        let node = client.get(&["nodes", &id]).json::<Node>().await?;
        let mut spec = node.spec;
        if !work(&mut spec)? {
            return Ok(Attempt::Done(false));
        }
        let version = node.version.index;
        let options = [("version", version)];
        let updated =
            client.post(&["nodes", &id, "update"]).query(&options).body(&spec).warnings().await;
        let printed = updated.map(|warnings| print_warnings(&warnings));
        Attempt::of(version, printed.map(|()| true))
    })
    .await
}

async fn set_role(client: &Client, nodes: &[String], role: NodeRole, done: &str) -> Result<()> {
    for_each(nodes, async |name| {
        let changed = change(client, name, |spec| {
            let differs = spec.role != Some(role);
            spec.role = Some(role);
            Ok(differs)
        });
        if changed.await? {
            print(&format!("Node {name} {done} in the swarm.\n"))
        } else {
            print(&format!("Node {name} is already a {role}.\n"))
        }
    })
    .await
}

async fn update(client: &Client, args: NodeUpdateArgs) -> Result<()> {
    change(client, &args.node, |spec| {
        spec.availability = args.availability.map(super::swarm::availability).or(spec.availability);
        if let Some(role) = args.role {
            spec.role = Some(match role {
                Role::Worker => NodeRole::Worker,
                Role::Manager => NodeRole::Manager,
            });
        }
        let labels = &mut spec.labels;
        let key_of = |text: &String| text.split('=').next().unwrap_or(text).to_owned();
        // Docker's client refuses this too, in these words.
        if let Some(key) = args.label_rm.iter().map(key_of).find(|key| !labels.contains_key(key)) {
            return Err(CliError::Refused(format!("key {key} doesn't exist in node's labels")));
        }
        crate::spec::removal::Flag("--label-rm", &args.label_rm).remove_pairs(labels)?;
        labels.extend(parse::pairs(&args.label_add));
        Ok(true)
    })
    .await?;
    print(&format!("{}\n", args.node))
}
