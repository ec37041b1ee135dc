//! `shoal node df` and `shoal node prune`.

use crate::args::usage::{DfArgs, NodePruneArgs};
use crate::client::Client;
use crate::commands::prune::confirm;
use crate::commands::{CALLS_AT_ONCE_MAX, for_each, print};
use crate::error::{CliError, Result};
use crate::render::human;
use crate::render::list::{self, Column, ListStyle};
use futures_util::{StreamExt as _, stream};
use serde_json::{Value, json};
use shoal_wire::docker::node::Node;
use shoal_wire::v1::disk::{DiskKind, NODE_DISK, NodeDisk, PRUNE_NODE, PruneNode};
use shoal_wire::v1::word;

/// Each kind of disk usage, with the header and the field of its table column.
const KINDS: [(DiskKind, Column); 7] = [
    (DiskKind::Images, ("IMAGES", "Images")),
    (DiskKind::Containers, ("CONTAINERS", "Containers")),
    (DiskKind::Logs, ("LOGS", "Logs")),
    (DiskKind::Volumes, ("VOLUMES", "Volumes")),
    (DiskKind::VolumeCopies, ("COPIES", "Copies")),
    (DiskKind::BuildCache, ("BUILD CACHE", "BuildCache")),
    (DiskKind::State, ("STATE", "State")),
];
const ITEMS: &[Column] =
    &[("NODE", "Node"), ("KIND", "Kind"), ("NAME", "Name"), ("SIZE", "Size"), ("IN USE", "InUse")];

pub(crate) async fn df(client: &Client, args: DfArgs) -> Result<()> {
    // Node names need not be unique, so nodes that the user has not named are queried by id.
    let mut nodes: Vec<_> = args.nodes.iter().map(|name| (name.clone(), name.clone())).collect();
    if nodes.is_empty() {
        let all: Vec<Node> = client.get(&["nodes"]).json().await?;
        nodes.extend(all.into_iter().map(|node| (node.description.hostname, node.id)));
        nodes.sort();
    }
    let calls = nodes.iter().map(|(_, id)| client.v1(&NODE_DISK, &[id.as_str()]).send());
    let answers: Vec<_> = stream::iter(calls).buffered(CALLS_AT_ONCE_MAX).collect().await;
    let mut rows = Vec::new();
    let mut errors = Vec::new();
    for ((name, id), answer) in nodes.iter().zip(answers) {
        match answer {
            Ok(disk) if args.verbose => rows.extend(items(name, &disk)),
            Ok(disk) => rows.push(summary(name, &disk)),
            Err(err) => errors.extend(err.text().map(|text| text.replace(id, name))),
        }
    }
    let head = [("NODE", "Node"), ("USED", "Used"), ("FREE", "Free")];
    let tail = [("OTHER", "Other"), ("UNUSED", "Unused")];
    let summary = [&head[..], &KINDS.map(|(_, column)| column)[..], &tail[..]].concat();
    let columns = if args.verbose { ITEMS } else { &summary[..] };
    let style = ListStyle { format: args.format.as_deref(), quiet: None };
    print(&list::render(&list::rows(rows.into_iter()), columns, &[], &style)?)?;
    if errors.is_empty() { Ok(()) } else { Err(CliError::Several(errors.join("\n"))) }
}

fn summary(node: &str, disk: &NodeDisk) -> Value {
    let known = disk.kinds.iter().map(|share| share.bytes).fold(0, u64::saturating_add);
    let unused = disk.kinds.iter().map(|share| share.unused_bytes).fold(0, u64::saturating_add);
    let mut row = json!({
        "Node": node,
        "Used": size(disk.used_bytes),
        "Free": size(disk.free_bytes),
        "Other": size(disk.used_bytes.saturating_sub(known)),
        "Unused": size(unused),
    });
    for (kind, (_, field)) in KINDS {
        let share = disk.kinds.iter().find(|share| share.kind == kind);
        row[field] = size(share.map_or(0, |share| share.bytes)).into();
    }
    row
}

fn items(node: &str, disk: &NodeDisk) -> Vec<Value> {
    let rows = disk.largest.iter().map(|item| {
        json!({
            "Node": node,
            "Kind": word(&item.kind),
            "Name": item.name,
            "Size": size(item.bytes),
            "InUse": if item.in_use { "yes" } else { "no" },
        })
    });
    rows.collect()
}

fn size(bytes: u64) -> String {
    human::size(i64::try_from(bytes).unwrap_or(i64::MAX))
}

pub(crate) async fn prune(client: &Client, args: NodePruneArgs) -> Result<()> {
    let NodePruneArgs { all, containers, volumes, yes, force, nodes } = args;
    if !volumes.is_empty() && nodes.len() > 1 {
        let text = "`--volume` accepts only one node: volumes with the same name contain different \
             data on each node";
        return Err(CliError::Usage(text.to_owned()));
    }
    if !yes && !force {
        let images = if all { "all unused images" } else { "unused images without a name" };
        let mut lost = vec![images.to_owned(), "unused build cache".to_owned()];
        lost.extend(containers.then(|| "stopped containers that belong to no task".to_owned()));
        lost.extend(volumes.iter().map(|name| format!("the volume `{name}` with all its data")));
        eprintln!(
            "WARNING! On {}, this will remove:\n  - {}\n",
            nodes.join(", "),
            lost.join("\n  - ")
        );
        if !confirm()? {
            return Ok(());
        }
    }
    let request = PruneNode { all_images: all, containers, volumes };
    for_each(&nodes, async |node| {
        let pruned = client.v1(&PRUNE_NODE, &[node]).body(&request).send().await?;
        let freed = pruned.kinds.iter().map(|kind| kind.freed_bytes).fold(0, u64::saturating_add);
        let counts =
            pruned.kinds.iter().map(|kind| format!("{}: {}", word(&kind.kind), kind.count));
        let counts = counts.collect::<Vec<_>>().join(", ").replace('_', " ");
        print(&format!("{node}: freed {} ({counts})\n", size(freed)))
    })
    .await
}
