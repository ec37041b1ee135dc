//! Tasks as rows, for `service ps` and `node ps`.

use crate::args::ListArgs;
use crate::client::Client;
use crate::commands::{filters, print, short_id};
use crate::error::{CliError, Result};
use crate::render::human::{self, capitalised};
use crate::render::list::{self, Column, Row};
use serde_json::{Value, json};
use shoal_model::Timestamp;
use shoal_wire::docker::node::{Node, NodeState};
use shoal_wire::docker::service::PortConfig;
use shoal_wire::docker::task::{Task, TaskState};
use shoal_wire::v1::one_off::WITH_ONE_OFFS;
use std::collections::{BTreeMap, HashMap};
use std::time::SystemTime;

const COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("NAME", "Name"),
    ("IMAGE", "Image"),
    ("NODE", "Node"),
    ("DESIRED STATE", "DesiredState"),
    ("CURRENT STATE", "CurrentState"),
    ("ERROR", "Error"),
    ("PORTS", "Ports"),
];
const RAW: &str = "id: {{.ID}}\nname: {{.Name}}\nimage: {{.Image}}\nnode: {{.Node}}\n\
    desired_state: {{.DesiredState}}\ncurrent_state: {{.CurrentState}}\nerror: {{.Error}}\n\
    ports: {{.Ports}}\n";

/// Maximum width of an error in a table, as in Docker.
const ERROR_WIDTH: usize = 30;

/// Fetches the tasks that match the filters, including the one-off tasks of `svc run`.
pub(crate) async fn fetch(
    client: &Client,
    filters: &HashMap<String, Vec<String>>,
) -> Result<Vec<Task>> {
    let filters =
        serde_json::to_string(filters).map_err(|err| CliError::Protocol(err.to_string()))?;
    client
        .get(&["tasks"])
        .query(&[("filters", filters)])
        .query(&[(WITH_ONE_OFFS, true)])
        .json()
        .await
}

/// Names of nodes by id.
fn node_names(nodes: &[Node]) -> BTreeMap<String, String> {
    let named = |node: &Node| {
        let names = [&node.spec.name, &node.description.hostname];
        Some((node.id.clone(), names.into_iter().find(|it| !it.is_empty())?.clone()))
    };
    nodes.iter().filter_map(named).collect()
}

/// Returns, for each unreachable node's id, the suffix to add to the state of its tasks.
fn silences(nodes: &[Node]) -> BTreeMap<String, &'static str> {
    let silence = |node: &Node| match node.status.state {
        NodeState::Down | NodeState::Disconnected => Some((node.id.clone(), " (node is down)")),
        NodeState::Unknown => Some((node.id.clone(), " (node does not answer)")),
        _ => None,
    };
    nodes.iter().filter_map(silence).collect()
}

/// Prints the tasks that match the filter `key` for any of `names`, and also match the user's
/// filters.
pub(crate) async fn print_tasks(
    client: &Client,
    key: &str,
    names: &[String],
    list: &ListArgs,
    resolve: bool,
) -> Result<()> {
    let mut wanted = filters(&list.filters)?.unwrap_or_default();
    wanted.entry(key.to_owned()).or_default().extend(names.iter().cloned());
    let mut tasks = fetch(client, &wanted).await?;
    let nodes: Vec<Node> = if resolve { client.get(&["nodes"]).json().await? } else { Vec::new() };
    if !resolve {
        tasks.iter_mut().for_each(name_by_id);
    }
    let style = super::style(list, "tasksFormat", "ID").with_raw(RAW);
    let row_style = RowStyle {
        now: SystemTime::now().into(),
        no_trunc: list.no_trunc,
        table: style.format.is_none_or(|format| format.starts_with("table")),
        // Only the default table marks the tasks of nodes that don't answer. A custom format is for
        // scripts, which get Docker's values.
        silences: if style.format.is_none() { silences(&nodes) } else { BTreeMap::new() },
    };
    let rows = rows(tasks, &node_names(&nodes), &row_style);
    print(&list::render(&rows, COLUMNS, &[], &style)?)
}

/// The options for formatting task rows.
struct RowStyle {
    now: Timestamp,
    no_trunc: bool,
    table: bool,
    silences: BTreeMap<String, &'static str>,
}

/// Converts tasks to rows. Within a slot the newest task comes first, and the table marks the older
/// ones as history.
fn rows(mut tasks: Vec<Task>, nodes: &BTreeMap<String, String>, style: &RowStyle) -> Vec<Row> {
    tasks.sort_by_key(|task| {
        let created = task.created_at.clone();
        let name = task.name.clone();
        // Sort slots numerically, so that `web.2` comes before `web.10`.
        let (service, slot) = name.rsplit_once('.').unwrap_or((&name, ""));
        let slot = slot.parse::<u64>().unwrap_or(u64::MAX);
        (service.to_owned(), slot, name, std::cmp::Reverse(created))
    });
    let mut previous = String::new();
    let mut rows = Vec::new();
    for task in &tasks {
        let name = task.name.clone();
        let old = if style.table { format!(" \\_ {name}") } else { name.clone() };
        let shown = if name == previous { &old } else { &name };
        rows.push(row(task, shown.clone(), nodes, style));
        previous = name;
    }
    let objects = rows.iter().filter_map(Value::as_object);
    objects.cloned().collect()
}

fn quoted(error: &str, no_trunc: bool) -> String {
    match (error.is_empty(), no_trunc) {
        (true, _) => String::new(),
        (false, true) => format!("\"{error}\""),
        (false, false) => format!("\"{}\"", human::ellipsis(error, ERROR_WIDTH)),
    }
}

/// Replaces the service name in the task's name with the service id.
fn name_by_id(task: &mut Task) {
    let name = task.name.clone();
    let place = name.rsplit('.').next().unwrap_or_default();
    task.name = format!("{}.{place}", task.service_id);
}

fn row(task: &Task, name: String, nodes: &BTreeMap<String, String>, style: &RowStyle) -> Value {
    let no_trunc = style.no_trunc;
    let image = &task.spec.container_spec.image;
    let image = if no_trunc { image.clone() } else { without_digest(image) };
    let id = task.id.clone();
    let status = &task.status;
    let node = nodes.get(&task.node_id).unwrap_or(&task.node_id);
    let desired = capitalised(task.desired_state.as_str());
    let error = crate::program::with_own_hints(&status.err);
    // Mark the unfinished tasks of an unreachable node, because their state is only the last one
    // that the node reported.
    let silence = style.silences.get(&task.node_id).filter(|_| !has_ended(task));
    let state = ago(&capitalised(status.state.as_str()), &status.timestamp, style.now)
        + silence.copied().unwrap_or_default();
    json!({
        "ID": if no_trunc { id } else { short_id(&id) },
        "Name": name,
        "Image": image,
        "Node": node,
        "DesiredState": desired,
        "CurrentState": state,
        "Error": quoted(&error, no_trunc),
        "Ports": ports(task),
    })
}

/// Whether the task has ended, as far as its node has reported.
pub(crate) const fn has_ended(task: &Task) -> bool {
    use TaskState::{Complete, Failed, Orphaned, Rejected, Remove, Shutdown};
    matches!(task.status.state, Complete | Shutdown | Failed | Rejected | Remove | Orphaned)
}

/// Formats a state with its age, such as `Running 3 minutes ago`.
fn ago(state: &str, at: &str, now: Timestamp) -> String {
    match human::parse(at) {
        Some(time) => format!("{state} {} ago", human::since(time, now).to_lowercase()),
        None => state.to_owned(),
    }
}

fn ports(task: &Task) -> String {
    let shown = |port: &PortConfig| {
        format!("*:{}->{}/{}", port.published_port, port.target_port, port.protocol)
    };
    task.status.port_status.ports.iter().map(shown).collect::<Vec<_>>().join(",")
}

/// Removes the digest from a pinned image name, for display in a table.
pub(crate) fn without_digest(image: &str) -> String {
    image.split('@').next().unwrap_or(image).to_owned()
}
