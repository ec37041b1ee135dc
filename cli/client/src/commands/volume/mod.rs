//! `shoal volume …`

mod backup;
mod comeback;
mod copies;
pub(super) mod drain;
pub(super) mod follow;
mod replace;
pub(crate) mod rescue;
mod restore;
mod verify;

pub(super) use follow::new_id;

use crate::args::ListArgs;
use crate::args::volume::VolumeCommand;
use crate::client::{Client, protocol};
use crate::commands::prune::{Unused, prune};
use crate::commands::{filters, for_each, inspect_each, print, style};
use crate::error::{CliError, Result};
use crate::render::list::{self, Column};
use crate::render::{disk_usage, human, volumes};
use crate::spec::parse;
use comeback::await_services;
use shoal_wire::docker::volume::{Volume, VolumeCreate, VolumeList};
use shoal_wire::v1::ErrorCode;
use shoal_wire::v1::volume::{INSPECT, LIST, REMOVE, SET_ASIDE};
use std::time::{Duration, SystemTime};

/// The longest wait for the cluster's hint about a volume. It is short, so that a local command
/// does not hang on managers that have no leader.
const HINT_WAIT_MAX: Duration = Duration::from_secs(1);
const COLUMNS: &[Column] = &[("DRIVER", "Driver"), ("VOLUME NAME", "Name")];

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
        // Only admins can see a machine's local volumes. For everybody else, list the cluster's
        // volumes.
        VolumeCommand::Ls { list, cluster } => {
            if cluster || !client.is_admin().await? {
                return ls_cluster(&client.of_cluster(), list).await;
            }
            ls(client, list).await
        }
        VolumeCommand::Inspect { format, volumes, cluster } => {
            let cluster = cluster || !client.is_admin().await?;
            inspect_each(&volumes, &format, async |name| {
                if cluster {
                    return of_cluster(&client.of_cluster(), name).await;
                }
                or_elsewhere(client, name, client.get(&["volumes", name]).json().await).await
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
                let removed = client.delete(&["volumes", name]).query(&options).send().await;
                or_elsewhere(client, name, removed).await?;
                print(&format!("{name}\n"))
            })
            .await
        }
        VolumeCommand::Move { target, node } => {
            await_services(client, replace::move_volume(client, &target, node).await?).await
        }
        VolumeCommand::Backup(args) => backup::back_up(client, &args).await,
        VolumeCommand::Backups(args) => restore::list_backups(client, &args).await,
        VolumeCommand::Restore(args) => {
            await_services(client, restore::restore(client, &args).await?).await
        }
        VolumeCommand::Fetch(args) => restore::fetch(client, &args).await,
        VolumeCommand::Verify(args) => verify::verify(client, &args).await,
        VolumeCommand::Update(args) => copies::update(client, &args).await,
        VolumeCommand::Failover(args) => {
            await_services(client, replace::fail_over(client, &args).await?).await
        }
        VolumeCommand::Acknowledge { volume } => replace::acknowledge(client, &volume).await,
        VolumeCommand::Adopt(args) => {
            await_services(client, replace::adopt(client, args).await?).await
        }
        VolumeCommand::Reset(args) => {
            await_services(client, replace::reset(client, &args).await?).await
        }
        VolumeCommand::Cancel { volume } => replace::cancel(client, &volume).await,
    }
}

async fn of_cluster(client: &Client, name: &str) -> Result<serde_json::Value> {
    serde_json::to_value(client.v1(&INSPECT, &[name]).send().await?).map_err(protocol)
}

/// Extends a "no such volume" error with the volume's location, if the cluster knows it.
async fn or_elsewhere<T>(client: &Client, name: &str, answer: Result<T>) -> Result<T> {
    let Err(CliError::Daemon { status, code: code @ ErrorCode::NotFound, mut message }) = answer
    else {
        return answer;
    };
    let asked = tokio::time::timeout(HINT_WAIT_MAX, client.v1(&INSPECT, &[name]).send()).await;
    if let Ok(Ok(volume)) = asked {
        let node = volume.node;
        message += &format!(
            " on this node; the cluster has it on `{node}`: run the command there, for example with \
             `--host ssh://USER@HOST`, or see `shoal volume inspect --cluster {name}`"
        );
    }
    Err(CliError::Daemon { status, code, message })
}

async fn ls(client: &Client, args: ListArgs) -> Result<()> {
    let options = [("filters", filters(&args.filters)?)];
    let mut found: VolumeList = client.get(&["volumes"]).query(&options).json().await?;
    found.volumes.sort_by_key(|volume| human::natural_order(&volume.name));
    let rows = list::rows(found.volumes.iter().map(disk_usage::volume_row));
    let style = style(&args, "volumesFormat", "Name").with_raw(disk_usage::VOLUME_RAW);
    print(&list::render(&rows, COLUMNS, &[], &style)?)
}

async fn rm_cluster(client: &Client, names: &[String]) -> Result<()> {
    for_each(names, async |name| {
        // If the volume can't be found, the removal request reports the error.
        let found = client.v1(&INSPECT, &[name]).send().await.ok();
        client.v1(&REMOVE, &[name]).send().await?;
        if let Some(volume) = found {
            eprintln!("{}", volumes::forgotten(&volume));
        }
        print(&format!("{name}\n"))
    })
    .await
}

async fn ls_cluster(client: &Client, args: ListArgs) -> Result<()> {
    let mut all = client.v1(&LIST, &[]).send().await?;
    for (key, values) in filters(&args.filters)?.unwrap_or_default() {
        match key.as_str() {
            "name" => all.retain(|it| values.iter().any(|part| it.name.contains(part))),
            "node" => all.retain(|it| values.contains(&it.node) || values.contains(&it.node_id)),
            "dangling" => {
                let wanted = parse::each(&values, |text| parse::is_true("--filter", text))?;
                all.retain(|it| wanted.contains(&it.used_by.is_empty()));
            }
            _ => {
                let text = format!("invalid filter '{key}': use name, node or dangling");
                return Err(CliError::Usage(text));
            }
        }
    }
    all.sort_by_key(|it| (human::natural_order(&it.name), human::natural_order(&it.node)));
    let now = SystemTime::now().into();
    let rows = list::rows(all.iter().map(|it| volumes::row(it, now)));
    let style = style(&args, "clusterVolumesFormat", "Name");
    print(&list::render(&rows, volumes::COLUMNS, &[("ID", "ID")], &style)?)?;
    if style.format.is_none() && !args.quiet {
        if args.filters.is_empty() {
            ls_set_aside(client).await?;
        }
        all.iter().flat_map(volumes::notes).for_each(|note| eprintln!("{note}"));
    }
    Ok(())
}

async fn ls_set_aside(client: &Client) -> Result<()> {
    let all = match client.v1(&SET_ASIDE, &[]).send().await {
        // A 0.1.0 manager lacks the endpoint for retained volumes.
        Err(CliError::Daemon { code: ErrorCode::NotFound, .. }) => Vec::new(),
        answer => answer?,
    };
    if all.is_empty() {
        return Ok(());
    }
    let rows = list::rows(all.iter().map(volumes::set_aside_row));
    print(&format!("\n{}", list::table(&rows, volumes::SET_ASIDE_COLUMNS)))?;
    eprintln!(
        "A retained volume is kept until you remove it on its node with `shoal volume rm`. To \
         make it the volume's current data again, run `shoal volume adopt VOLUME --from NAME \
         --node NODE`."
    );
    Ok(())
}
