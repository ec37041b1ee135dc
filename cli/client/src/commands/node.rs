//! `shoal node …`

use crate::args::ListArgs;
use crate::args::cluster::{Availability, NodeCommand, NodeUpdateArgs, Role};
use crate::client::Client;
use crate::commands::change::{Attempt, until_current, version_of};
use crate::commands::{describe_each, filters, for_each, print, style, tasks};
use crate::error::{CliError, Result};
use crate::render;
use crate::render::human::capitalised;
use crate::render::list::{self, Column, Row};
use crate::spec::parse;
use bollard_stubs::models::{
    Node, NodeSpec, NodeSpecAvailabilityEnum, NodeSpecRoleEnum, NodeState, ServiceUpdateResponse,
    SwarmInfo,
};
use bollard_stubs::query_parameters::{DeleteNodeOptions, ListNodesOptions, UpdateNodeOptions};
use serde_json::{Value, json};
use shoal_model::node::DiskShortage;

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

/// A node of Docker's API, with the field that Shoal adds.
#[derive(serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListedNode {
    #[serde(flatten)]
    node: Node,
    disk_shortage: Option<DiskShortage>,
}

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
                ids.extend(node.id);
            }
            tasks::print_tasks(client, "node", &ids, &list, !no_resolve).await
        }
        NodeCommand::Drain { nodes } => set_availability(client, &nodes, Availability::Drain).await,
        NodeCommand::Activate { nodes } => {
            set_availability(client, &nodes, Availability::Active).await
        }
        NodeCommand::Promote { nodes } => {
            set_role(client, &nodes, NodeSpecRoleEnum::MANAGER, "promoted to a manager").await
        }
        NodeCommand::Demote { nodes } => {
            set_role(client, &nodes, NodeSpecRoleEnum::WORKER, "demoted").await
        }
        NodeCommand::Rm { force, nodes } => {
            for_each(&nodes, async |name| {
                let options = DeleteNodeOptions { force };
                let body = client.delete(&["nodes", name]).query(&options).bytes().await?;
                // The answer has a body only for a former manager.
                let answer: ServiceUpdateResponse =
                    serde_json::from_slice(&body).unwrap_or_default();
                answer.warnings.iter().flatten().for_each(|text| eprintln!("WARNING: {text}"));
                print(&format!("{name}\n"))
            })
            .await
        }
        NodeCommand::Update(args) => update(client, args).await,
    }
}

async fn set_availability(client: &Client, nodes: &[String], to: Availability) -> Result<()> {
    for_each(nodes, async |name| {
        let (node, availability) = (name.to_owned(), Some(to));
        update(client, NodeUpdateArgs { node, availability, ..NodeUpdateArgs::default() }).await
    })
    .await
}

/// `self` is this daemon's node.
async fn resolved(client: &Client, name: &str) -> Result<String> {
    if name != "self" {
        return Ok(name.to_owned());
    }
    own_id(client).await?.ok_or_else(|| {
        CliError::Usage("this machine is not part of a cluster, so `self` is undefined".to_owned())
    })
}

async fn own_id(client: &Client) -> Result<Option<String>> {
    Ok(super::swarm::membership(client).await?.node_id.filter(|id| !id.is_empty()))
}

async fn ls(client: &Client, args: ListArgs) -> Result<()> {
    let options = ListNodesOptions { filters: filters(&args.filters)? };
    let mut nodes = client.get(&["nodes"]).query(&options).json::<Vec<ListedNode>>().await?;
    let swarm = super::swarm::membership(client).await?;
    nodes.sort_by_key(|listed| render::human::natural_order(&hostname(&listed.node)));
    let mut rows: Vec<Row> = list::rows(nodes.iter().map(|node| row(node, &swarm)));
    let style = style(&args, "nodesFormat", "ID").with_raw(RAW);
    if !matches!(style.format, None | Some("" | "table")) {
        for row in &mut rows {
            row.remove("Marked");
        }
    }
    print(&list::render(&rows, COLUMNS, HEADERS, &style)?)?;
    // The table has no column for what is wrong with a node that is ready.
    for ListedNode { node, .. } in nodes.iter().filter(|it| it.disk_shortage.is_none()) {
        let ready = node.status.as_ref().filter(|it| it.state == Some(NodeState::READY));
        if let Some(message) = ready.and_then(|status| status.message.as_ref()) {
            eprintln!("WARNING: node `{}`: {message}", hostname(node));
        }
    }
    Ok(())
}

fn hostname(node: &Node) -> String {
    node.description.as_ref().and_then(|d| d.hostname.clone()).unwrap_or_default()
}

fn row(ListedNode { node, disk_shortage }: &ListedNode, swarm: &SwarmInfo) -> Value {
    let id = node.id.clone().unwrap_or_default();
    let is_self = swarm.node_id == node.id;
    let wanted = swarm.cluster.as_ref().and_then(|cluster| cluster.tls_info.as_ref());
    let held = node.description.as_ref().and_then(|d| d.tls_info.as_ref());
    let tls = match wanted.zip(held.filter(|held| held.trust_root.is_some())) {
        Some((wanted, held)) if wanted == held => "Ready",
        Some(_) => "Needs Rotation",
        None => "Unknown",
    };
    let state = node.status.as_ref().and_then(|status| status.state.as_ref());
    let status = match state {
        Some(NodeState::READY) if disk_shortage.is_some() => DiskShortage::READY_STATUS.to_owned(),
        state => state.map(ToString::to_string).unwrap_or_default(),
    };
    let availability = node.spec.as_ref().and_then(|spec| spec.availability.as_ref());
    let manager = node.manager_status.as_ref().map(|manager| {
        match (manager.leader, manager.reachability.as_ref()) {
            (Some(true), _) => "Leader".to_owned(),
            (_, Some(reachability)) => capitalised(&reachability.to_string()),
            (_, None) => String::new(),
        }
    });
    let engine = node.description.as_ref().and_then(|d| d.engine.as_ref());
    json!({
        "ID": id,
        "Marked": format!("{id}{}", if is_self { " *" } else { "" }),
        "Self": is_self,
        "Hostname": hostname(node),
        "Status": capitalised(&status),
        "Availability": availability.map(|a| capitalised(a.as_ref())).unwrap_or_default(),
        "ManagerStatus": manager.unwrap_or_default(),
        "EngineVersion": engine.and_then(|e| e.engine_version.clone()).unwrap_or_default(),
        "TLSStatus": tls,
    })
}

/// Changes a node's spec by `work`, which returns whether there is anything to change.
async fn change(
    client: &Client,
    name: &str,
    work: impl Fn(&mut NodeSpec) -> Result<bool>,
) -> Result<bool> {
    let id = resolved(client, name).await?;
    until_current(async || {
        let node = client.get(&["nodes", &id]).json::<Node>().await?;
        let mut spec = node.spec.unwrap_or_default();
        if !work(&mut spec)? {
            return Ok(Attempt::Done(false));
        }
        let version = version_of(node.version.as_ref())?;
        let options = UpdateNodeOptions { version };
        let updated =
            client.post(&["nodes", &id, "update"]).query(&options).body(&spec).send().await;
        Attempt::of(version, updated.map(|()| true))
    })
    .await
}

async fn set_role(
    client: &Client,
    nodes: &[String],
    role: NodeSpecRoleEnum,
    done: &str,
) -> Result<()> {
    for_each(nodes, async |name| {
        let changed = change(client, name, |spec| {
            let differs = spec.role != Some(role);
            spec.role = Some(role);
            Ok(differs)
        });
        match changed.await? {
            true => print(&format!("Node {name} {done} in the swarm.\n")),
            false => print(&format!("Node {name} is already a {role}.\n")),
        }
    })
    .await
}

async fn update(client: &Client, args: NodeUpdateArgs) -> Result<()> {
    change(client, &args.node, |spec| {
        if let Some(availability) = args.availability {
            spec.availability = Some(match availability {
                Availability::Active => NodeSpecAvailabilityEnum::ACTIVE,
                Availability::Pause => NodeSpecAvailabilityEnum::PAUSE,
                Availability::Drain => NodeSpecAvailabilityEnum::DRAIN,
            });
        }
        if let Some(role) = args.role {
            spec.role = Some(match role {
                Role::Worker => NodeSpecRoleEnum::WORKER,
                Role::Manager => NodeSpecRoleEnum::MANAGER,
            });
        }
        let labels = spec.labels.get_or_insert_default();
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
