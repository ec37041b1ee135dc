//! `shoal volume …`

use crate::args::ListArgs;
use crate::args::cluster::VolumeCommand;
use crate::client::Client;
use crate::commands::prune::{Unused, prune};
use crate::commands::{filters, for_each, inspect_each, print, style, tasks};
use crate::error::{CliError, Result};
use crate::render::list::{self, Column, Row};
use crate::render::{disk_usage, human};
use crate::spec::parse;
use serde_json::json;
use shoal_wire::docker::volume::{Volume, VolumeCreate, VolumeList};
use shoal_wire::v1::cluster::{REMOVE_VOLUME, VOLUMES, Volume as ClusterVolume};

const COLUMNS: &[Column] = &[("DRIVER", "Driver"), ("VOLUME NAME", "Name")];
const CLUSTER_COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("VOLUME NAME", "Name"),
    ("NODE", "Node"),
    ("DRIVER", "Driver"),
    ("BOUND SLOTS", "BoundSlots"),
];

pub(crate) async fn dispatch(client: &Client, command: VolumeCommand) -> Result<()> {
    match command {
        VolumeCommand::Create { driver, opts, labels, named, name } => {
            let request = VolumeCreate {
                name: name.or(named).unwrap_or_default(),
                driver,
                driver_opts: parse::pairs(&opts),
                labels: parse::pairs(&labels),
                ..VolumeCreate::default()
            };
            let volume =
                client.post(&["volumes", "create"]).body(&request).json::<Volume>().await?;
            print(&format!("{}\n", volume.name))
        }
        VolumeCommand::Ls { list, cluster: true } => ls_cluster(client, list).await,
        VolumeCommand::Ls { list, cluster: false } => ls(client, list).await,
        VolumeCommand::Inspect { format, volumes } => {
            inspect_each(&volumes, &format, async |name| {
                client.get(&["volumes", name]).json().await
            })
            .await
        }
        VolumeCommand::Prune { all, args } => {
            prune(client, &[Unused::Volumes { named: all }], args).await
        }
        VolumeCommand::Rm { cluster: true, volumes, .. } => rm_cluster(client, &volumes).await,
        VolumeCommand::Rm { force, volumes, .. } => {
            for_each(&volumes, async |name| {
                let options = [("force", force)];
                client.delete(&["volumes", name]).query(&options).send().await?;
                print(&format!("{name}\n"))
            })
            .await
        }
    }
}

async fn ls(client: &Client, args: ListArgs) -> Result<()> {
    let options = [("filters", filters(&args.filters)?)];
    let mut found: VolumeList = client.get(&["volumes"]).query(&options).json().await?;
    found.volumes.sort_by_key(|volume| human::natural_order(&volume.name));
    let rows = list::rows(found.volumes.iter().map(disk_usage::volume_row));
    show(&rows, COLUMNS, &args)
}

fn show(rows: &[Row], columns: &[Column], args: &ListArgs) -> Result<()> {
    let style = style(args, "volumesFormat", "Name").with_raw(disk_usage::VOLUME_RAW);
    print(&list::render(rows, columns, &[], &style)?)
}

async fn rm_cluster(client: &Client, names: &[String]) -> Result<()> {
    let volumes = client.v1(&VOLUMES, &[]).send().await?;
    let nodes = tasks::node_names(client).await?;
    for_each(names, async |wanted| {
        let id = match wanted.split_once('@') {
            None => wanted.to_owned(),
            Some((name, node)) => {
                let is_there = |volume: &&ClusterVolume| {
                    let home = &volume.node_id;
                    volume.name == name
                        && (home == node || nodes.get(home).is_some_and(|known| known == node))
                };
                let found = volumes.iter().find(is_there).ok_or_else(|| {
                    CliError::Usage(format!(
                        "volume `{name}` not found on node `{node}`: see `shoal volume ls \
                         --cluster`"
                    ))
                })?;
                found.id.clone()
            }
        };
        client.v1(&REMOVE_VOLUME, &[&id]).send().await?;
        print(&format!("{wanted}\n"))
    })
    .await
}

async fn ls_cluster(client: &Client, args: ListArgs) -> Result<()> {
    let volumes = client.v1(&VOLUMES, &[]).send().await?;
    let nodes = tasks::node_names(client).await?;
    let rows: Vec<Row> = volumes
        .iter()
        .filter_map(|volume| {
            let row = json!({
                "ID": volume.id,
                "Name": volume.name,
                "Node": nodes.get(&volume.node_id).unwrap_or(&volume.node_id),
                "Driver": volume.driver,
                "BoundSlots": volume.bound_slots.len(),
            });
            row.as_object().cloned()
        })
        .collect();
    show(&rows, CLUSTER_COLUMNS, &args)
}
