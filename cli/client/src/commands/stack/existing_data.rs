//! Asks the user before a deployment creates an empty volume although data for that volume exists.
//!
//! The data may be on nodes, which report it, or in backups, which the leader knows about. The
//! leader refuses the version until the user has decided about the backups. A single prompt covers
//! both.

use super::consent;
use super::files::Loaded;
use super::objects::warn;
use crate::args::stack::DeployArgs;
use crate::client::Client;
use crate::error::{CliError, Result};
use shoal_model::primitives::error::escaped;
use shoal_model::storage::uploaded_mount::PATH_LABEL;
use shoal_wire::docker::mount::{Mount, MountType};
use shoal_wire::v1::ErrorCode;
use shoal_wire::v1::from_docker::{
    DataKind, EXISTING_DATA, ExistingData, UnadoptedData, WantedVolume, WantedVolumes,
};
use shoal_wire::v1::stack::{DEPLOY, DeployRequest};

const LACKS_DATA: &str = "the stack would start without this existing data:";

/// The user's decision about restoring new volumes from existing backups.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum BackupAnswer {
    Open,
    BeginEmpty,
    Restore(Vec<String>),
}

impl BackupAnswer {
    pub(super) fn put_into(&self, request: &mut DeployRequest) {
        request.options.ignore_existing_data |= *self == Self::BeginEmpty;
        request.restore = if let Self::Restore(ids) = self { Some(ids.clone()) } else { None };
    }

    /// Returns the answer to send next, after the leader has rejected this answer with
    /// `objections`. `on_nodes` describes further data that the stack would lack.
    pub(super) fn after(
        &self,
        args: &DeployArgs,
        objections: &str,
        on_nodes: &[String],
    ) -> Result<Self> {
        let lines = listing(objections.lines().chain(on_nodes.iter().map(String::as_str)));
        if *self != Self::Open {
            return Err(CliError::Refused(format!(
                "the backups can't be restored:{lines}\nNothing was changed."
            )));
        }
        let text = format!("{LACKS_DATA}{lines}");
        // With `--from-docker`, no backup is restored, because Docker has newer data than any
        // backup. A plan gives no warning, since it is made before that data is adopted.
        if args.from_docker {
            if !args.wait.plan {
                warn(text);
            }
            return Ok(Self::BeginEmpty);
        }
        if !can_ask(args) {
            let both = if on_nodes.is_empty() { "" } else { " --ignore-existing-data" };
            return Err(CliError::Refused(format!(
                "{text}\nNothing was changed. To restore the backups, add \
                 --restore[=SNAPSHOT]{both}.\nTo start with empty volumes and leave the backups \
                 unchanged, add --ignore-existing-data."
            )));
        }
        warn(text);
        eprint!(
            "Enter `restore`, `restore SNAPSHOT`, `empty` to start with empty volumes, or nothing \
             to cancel: "
        );
        let mut line = String::new();
        std::io::stdin().read_line(&mut line).map_err(CliError::io("read from standard input"))?;
        let line = line.to_ascii_lowercase().replace([',', '='], " ");
        match Vec::from_iter(line.split_whitespace()).as_slice() {
            ["restore", ids @ ..] => {
                Ok(Self::Restore(ids.iter().map(|id| (*id).to_owned()).collect()))
            }
            ["empty"] => Ok(Self::BeginEmpty),
            _ => Err(CliError::refused("nothing was changed")),
        }
    }
}

/// Describes the data on nodes that an ordinary deployment would start without.
pub(super) async fn on_nodes(
    client: &Client,
    args: &DeployArgs,
    loaded: &Loaded,
) -> Result<Vec<String>> {
    if args.from_docker || args.wait.ignore_existing_data {
        return Ok(Vec::new());
    }
    let ExistingData { found, silent_nodes } = find(client, loaded).await?;
    if !silent_nodes.is_empty() {
        let nodes = silent_nodes.join(", ");
        warn(format!("it is not known whether there is data for the new volumes on {nodes}"));
    }
    // If Docker is using data for a volume, any unused data for that volume is old. It is left out,
    // because nobody should adopt it.
    let is_old = |data: &UnadoptedData| {
        !data.in_use && found.iter().any(|other| other.in_use && other.volume == data.volume)
    };
    Ok(found.iter().filter(|data| !is_old(data)).map(describe).collect())
}

/// Prompts about the data `on_nodes`, if there is any, before anything is built. It runs a `plan`
/// of the stack `name` to find out whether the prompt must also cover backups.
pub(super) async fn ask_early(
    client: &Client,
    args: &DeployArgs,
    name: &str,
    on_nodes: &[String],
    plan: impl FnOnce() -> Result<DeployRequest>,
) -> Result<BackupAnswer> {
    let answer = args.restore.clone().map_or(BackupAnswer::Open, BackupAnswer::Restore);
    if !on_nodes.is_empty() && answer == BackupAnswer::Open {
        // Ignore any error other than `ChoiceNeeded`, because it will recur when the version is
        // submitted.
        let planned = client.v1(&DEPLOY, &[name]).body(&plan()?).send().await;
        if let Err(CliError::Daemon { code: ErrorCode::ChoiceNeeded, message, .. }) = planned {
            return answer.after(args, &message, on_nodes);
        }
    }
    ask(args, on_nodes).map(|()| answer)
}

pub(super) async fn find(client: &Client, loaded: &Loaded) -> Result<ExistingData> {
    let mut mounts = Vec::new();
    for service in &loaded.stack.services {
        let all = service.spec.task_template.container_spec.mounts.iter();
        for mount in all.filter(|mount| is_plain_volume(mount) && !mount.source.contains("{{")) {
            let relative = mount.volume_options.labels.get(PATH_LABEL);
            let path = relative.map(|path| shoal_tree::normal(&loaded.directory.join(path)));
            mounts.push(WantedVolume {
                name: mount.source.clone(),
                service: service.name.clone(),
                target: mount.target.clone(),
                path: path.map(|path| path.display().to_string()),
            });
        }
    }
    if mounts.is_empty() {
        return Ok(ExistingData::default());
    }
    let call = client.v1(&EXISTING_DATA, &[&loaded.stack.name]).body(&WantedVolumes { mounts });
    match call.send().await {
        // A daemon before 0.3.0 lacks this endpoint.
        Err(error) if error.is_not_found() => Ok(ExistingData::default()),
        answer => answer,
    }
}

/// Whether it is a named volume whose data is in its node's data root.
pub(super) fn is_plain_volume(mount: &Mount) -> bool {
    let driver = &mount.volume_options.driver_config;
    mount.kind == Some(MountType::Volume)
        && !mount.source.is_empty()
        && matches!(driver.name.as_str(), "" | "local")
        && !driver.options.contains_key("device")
}

pub(super) fn describe(data: &UnadoptedData) -> String {
    let UnadoptedData { volume, node, kind, path, in_use, has_writer, newer } = data;
    let adopt = format!("shoal volume adopt {volume} --node {node}");
    let what = match (kind, path) {
        (DataKind::Directory, _) if *in_use => {
            "a Docker container is using its data. To migrate with that data, add --from-docker"
                .to_owned()
        }
        (DataKind::Directory, _) if *has_writer => {
            "a Docker container is writing its data. Stop it, or migrate with --from-docker and \
             the name that `docker compose ls` shows"
                .to_owned()
        }
        (DataKind::Directory, Some(path)) if *newer => format!(
            "Docker has used {path} since the migration, and those writes are not in the volume. \
             Add --from-docker, or if the containers are gone, run `{adopt} --from {path}`"
        ),
        (DataKind::Directory, Some(path)) => {
            format!("{path} has data. To copy it into the volume, run `{adopt} --from {path}`")
        }
        (DataKind::Directory, None) => {
            "Docker has data for it, which an admin can adopt".to_owned()
        }
        (DataKind::Volume | DataKind::StampedVolume, _) => {
            format!("a local volume of that name has data. To use it, run `{adopt}`")
        }
    };
    format!("volume `{volume}`, on node `{node}`: {what}")
}

/// Asks for confirmation if there is existing data that the stack would start without.
pub(super) fn ask(args: &DeployArgs, lacking: &[String]) -> Result<()> {
    if lacking.is_empty() {
        return Ok(());
    }
    let text = format!("{LACKS_DATA}{}", listing(lacking.iter().map(String::as_str)));
    if args.wait.ignore_existing_data {
        warn(text);
        return Ok(());
    }
    let advice = "To start without it, add --ignore-existing-data.";
    if args.wait.plan { Err(consent::refusal(&text, advice)) } else { consent::ask(&text, advice) }
}

fn can_ask(args: &DeployArgs) -> bool {
    !args.wait.plan && consent::can_ask()
}

fn listing<'a>(lines: impl Iterator<Item = &'a str>) -> String {
    lines.map(|line| format!("\n  {}", escaped(line))).collect()
}
