//! Tasks as rows, for `service ps` and `node ps`.

use crate::args::ListArgs;
use crate::args::service::LogsArgs;
use crate::client::Client;
use crate::commands::{filters, print, short_id};
use crate::error::{CliError, Result};
use crate::render::human::{self, capitalised};
use crate::render::list::{self, Column, Row};
use bollard_stubs::models::{Node, Task};
use serde::Deserialize;
use serde_json::{Value, json};
use shoal_model::Timestamp;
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

/// Characters of an error in a table, as docker's.
const ERROR_WIDTH: usize = 30;

/// The tasks that fit the filters.
pub(crate) async fn fetch(
    client: &Client,
    filters: &HashMap<String, Vec<String>>,
) -> Result<Vec<TaskWithHistory>> {
    let filters =
        serde_json::to_string(filters).map_err(|err| CliError::Protocol(err.to_string()))?;
    client.get(&["tasks"]).query(&[("filters", filters)]).json().await
}

/// Names of nodes by id.
pub(crate) async fn node_names(client: &Client) -> Result<BTreeMap<String, String>> {
    let nodes = client.get(&["nodes"]).json::<Vec<Node>>().await?;
    Ok(nodes
        .into_iter()
        .filter_map(|node| {
            let given = node.spec.and_then(|spec| spec.name).filter(|name| !name.is_empty());
            let hostname = node.description.and_then(|description| description.hostname);
            Some((node.id?, given.or(hostname)?))
        })
        .collect())
}

/// Prints the tasks that fit `key=names` and the user's filters.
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
    let nodes = if resolve { node_names(client).await? } else { BTreeMap::new() };
    if !resolve {
        tasks.iter_mut().for_each(|found| name_by_id(&mut found.task));
    }
    let style = super::style(list, "tasksFormat", "ID").with_raw(RAW);
    let row_style = RowStyle {
        now: SystemTime::now().into(),
        no_trunc: list.no_trunc,
        table: style.format.is_none_or(|format| format.starts_with("table")),
    };
    let rows = rows(tasks, &nodes, &row_style);
    print(&list::render(&rows, COLUMNS, &[], &style)?)
}

/// A task with the details that Docker's API has no field for.
#[derive(Debug, Deserialize)]
pub(crate) struct TaskWithHistory {
    #[serde(flatten)]
    pub(crate) task: Task,
    #[serde(rename = "Shoal", default)]
    own: OwnPart,
}

impl TaskWithHistory {
    /// How many of its containers have ended so far, as far as is remembered, and when the last one did.
    pub(crate) fn ends(&self) -> (usize, Option<&str>) {
        let last = self.own.exits.last().map(|exit| exit.at.as_str());
        (self.own.exits.len(), last)
    }
}

#[derive(Debug, Default, Deserialize)]
struct OwnPart {
    /// Ends of containers, the newest last.
    #[serde(rename = "Exits", default)]
    exits: Vec<Exit>,
}

/// The end of one of a task's containers.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Exit {
    at: String,
}

/// How rows are written.
struct RowStyle {
    now: Timestamp,
    no_trunc: bool,
    table: bool,
}

/// Newest first within a slot; older ones are marked as history in the table.
fn rows(
    mut tasks: Vec<TaskWithHistory>,
    nodes: &BTreeMap<String, String>,
    style: &RowStyle,
) -> Vec<Row> {
    tasks.sort_by_key(|TaskWithHistory { task, .. }| {
        let created = task.created_at.clone().unwrap_or_default();
        let name = base_name(task);
        // web.2 comes before web.10.
        let (service, slot) = name.rsplit_once('.').unwrap_or((&name, ""));
        let slot = slot.parse::<u64>().unwrap_or(u64::MAX);
        (service.to_owned(), slot, name, std::cmp::Reverse(created))
    });
    let mut previous = String::new();
    let mut rows = Vec::new();
    for TaskWithHistory { task, .. } in &tasks {
        let name = base_name(task);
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

/// Puts the id of its service in the place of that service's name.
fn name_by_id(task: &mut Task) {
    let name = base_name(task);
    let place = name.rsplit('.').next().unwrap_or_default();
    task.name = task.service_id.as_ref().map(|service| format!("{service}.{place}"));
}

fn base_name(task: &Task) -> String {
    task.name.clone().unwrap_or_default()
}

fn row(task: &Task, name: String, nodes: &BTreeMap<String, String>, style: &RowStyle) -> Value {
    let no_trunc = style.no_trunc;
    let status = task.status.as_ref();
    let container = task.spec.as_ref().and_then(|spec| spec.container_spec.as_ref());
    let image = container.and_then(|container| container.image.clone()).unwrap_or_default();
    let image = if no_trunc { image } else { without_digest(&image) };
    let id = task.id.clone().unwrap_or_default();
    let node = task.node_id.clone().unwrap_or_default();
    let node = nodes.get(&node).cloned().unwrap_or(node);
    let desired =
        task.desired_state.map(|state| capitalised(&state.to_string())).unwrap_or_default();
    let error = status.and_then(|status| status.err.clone()).unwrap_or_default();
    json!({
        "ID": if no_trunc { id } else { short_id(&id) },
        "Name": name,
        "Image": image,
        "Node": node,
        "DesiredState": desired,
        "CurrentState": current_state(task, style.now),
        "Error": quoted(&error, no_trunc),
        "Ports": ports(task),
    })
}

/// `Running 3 minutes ago`
fn current_state(task: &Task, now: Timestamp) -> String {
    let Some(status) = &task.status else {
        return String::new();
    };
    let state = status.state.map(|state| capitalised(&state.to_string())).unwrap_or_default();
    let at = status.timestamp.as_ref().map(ToString::to_string);
    ago(&state, &at.unwrap_or_default(), now)
}

fn ago(state: &str, at: &str, now: Timestamp) -> String {
    match human::parse(at) {
        Some(time) => format!("{state} {} ago", human::since(time, now).to_lowercase()),
        None => state.to_owned(),
    }
}

fn ports(task: &Task) -> String {
    let ports = task
        .status
        .as_ref()
        .and_then(|status| status.port_status.as_ref())
        .and_then(|status| status.ports.clone())
        .unwrap_or_default();
    let shown = ports.iter().map(|port| {
        let protocol = port.protocol.as_ref().map(|p| p.to_string()).unwrap_or_default();
        let published = port.published_port.unwrap_or(0);
        format!("*:{published}->{}/{protocol}", port.target_port.unwrap_or(0))
    });
    shown.collect::<Vec<_>>().join(",")
}

/// Tables show a pinned image without its digest.
pub(crate) fn without_digest(image: &str) -> String {
    image.split('@').next().unwrap_or(image).to_owned()
}

/// Names of tasks by id, which `service logs` puts before each line.
pub(crate) async fn task_labels(
    client: &Client,
    service: &str,
    args: &LogsArgs,
) -> Result<BTreeMap<String, String>> {
    let filter = HashMap::from([("service".to_owned(), vec![service.to_owned()])]);
    let tasks = fetch(client, &filter).await?;
    let nodes = if args.no_resolve { BTreeMap::new() } else { node_names(client).await? };
    tasks
        .into_iter()
        .map(|TaskWithHistory { mut task, .. }| {
            if args.no_resolve {
                name_by_id(&mut task);
            }
            let missing = || CliError::Protocol("a task without an id".to_owned());
            let id = task.id.clone().ok_or_else(missing)?;
            let node = task.node_id.clone().unwrap_or_default();
            let node = nodes.get(&node).cloned().unwrap_or(node);
            let shown = match (args.no_task_ids, args.no_trunc) {
                (true, _) => String::new(),
                (false, true) => format!(".{id}"),
                (false, false) => format!(".{}", short_id(&id)),
            };
            Ok((id, format!("{}{shown}@{node}", base_name(&task))))
        })
        .collect()
}
