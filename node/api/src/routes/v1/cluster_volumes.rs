//! Routes for the cluster's volumes. The leader makes all decisions. This module only looks up
//! objects, converts them and forwards requests.

use crate::body::{BodyPath, Dialect};
use crate::caller::Permission::{Read, Write};
use crate::cluster::{self, ask};
use crate::convert::volume::{self, Surroundings};
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult};
use crate::repositories;
use crate::state::Api;
use crate::time;
use http::StatusCode;
use shoal_model::control::PlannedChange;
use shoal_model::control::request::{
    AcceptBackups, AcknowledgeFailover, AdoptVolume, BackUpVolume, CancelVolumeOperation,
    CheckRepository, DeclareNodeOff, FindVolume, ListHeldVolumes, RemoveVolume, ReplaceVolumeData,
    UpdateVolume,
};
use shoal_model::volume::found::LocalData;
use shoal_model::volume::status::BackupChoice;
use shoal_model::volume::{DataSource, Repository};
use shoal_model::{NodeId, OperationId, Volume, VolumeId};
use shoal_wire::docker::volume_policy::VolumePolicy;
use shoal_wire::v1::review::{HELD_VOLUMES, REVIEW_POLICY, Warnings};
use shoal_wire::v1::volume::{self as wire, OperationKind};

/// The shortest id prefix that selects a volume. A shorter one could be confused with a name, and
/// then another volume's data would be replaced.
const ID_PREFIX_CHARS_MIN: usize = 12;

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1(&wire::LIST, Read.viewer(), list),
        v1(&wire::INSPECT, Read.viewer(), inspect),
        v1(&wire::REMOVE, Write.deployer(), remove),
        v1(&wire::SET_POLICY, Write.deployer(), set_policy),
        v1(&REVIEW_POLICY, Write.deployer(), review_policy),
        v1(&HELD_VOLUMES, Read.admin(), held),
        v1(&wire::START, Write.deployer(), start),
        v1(&wire::CANCEL, Write.deployer(), cancel),
        v1(&wire::ADOPT, Write.admin(), adopt),
        v1(&wire::SET_ASIDE, Read.viewer(), set_aside),
        v1(&wire::DECLARE_OFF, Write.admin(), declare_off),
        v1(&wire::ACKNOWLEDGE, Write.deployer(), acknowledge),
        v1(&wire::BACK_UP, Write.deployer(), back_up),
        v1(&wire::ACCEPT, Write.admin(), accept),
        v1(&wire::CHECK, Write.deployer(), check),
    ]
}

async fn surroundings(api: &Api) -> ApiResult<Surroundings> {
    Ok(Surroundings::new(cluster::nodes(api).await?, cluster::services(api).await?))
}

async fn list(api: Api, _: V1) -> ApiResult<Vec<wire::Volume>> {
    let around = surroundings(&api).await?;
    let volumes = cluster::volumes(&api).await?;
    let now = time::now();
    Ok(volumes.into_iter().map(|it| volume::write(it, Some(&around), now)).collect())
}

async fn inspect(api: Api, call: V1) -> ApiResult<wire::Volume> {
    let around = surroundings(&api).await?;
    let found = find(&api, &call.name).await?;
    Ok(volume::write(found, Some(&around), time::now()))
}

async fn remove(api: Api, call: V1) -> ApiResult<()> {
    ask(&api, RemoveVolume { id: find(&api, &call.name).await?.id }).await
}

async fn set_policy(api: Api, call: V1<(), wire::PolicyChange>) -> ApiResult<()> {
    let at = BodyPath::root(Dialect::Shoal);
    let before = Box::new(volume::read_policy(call.body.before, &at.field("Before"))?);
    let policy = Box::new(volume::read_policy(call.body.policy, &at.field("Policy"))?);
    ask(&api, UpdateVolume { id: find(&api, &call.name).await?.id, before, policy }).await
}

async fn review_policy(api: Api, call: V1<(), VolumePolicy>) -> ApiResult<Warnings> {
    let policy = Box::new(volume::read_policy(call.body, &BodyPath::root(Dialect::Shoal))?);
    let change = PlannedChange::VolumePolicy { id: find(&api, &call.name).await?.id, policy };
    Ok(Warnings { warnings: cluster::review(&api, change, false).await? })
}

async fn held(api: Api, call: V1) -> ApiResult<Vec<wire::Volume>> {
    let node_id = cluster::node(&api, &call.name).await?.node.id;
    let around = surroundings(&api).await?;
    let volumes = ask(&api, ListHeldVolumes(node_id)).await?;
    let now = time::now();
    Ok(volumes.into_iter().map(|held| volume::write(held, Some(&around), now)).collect())
}

async fn start(api: Api, call: V1<(), wire::NewOperation>) -> ApiResult<()> {
    let wire::NewOperation { id, kind, node, node_is_off, force, backup } = call.body;
    let source = match (kind, backup) {
        (OperationKind::Move, None) => DataSource::Holder,
        (OperationKind::Failover, None) => DataSource::Copy,
        (OperationKind::Reset, None) => DataSource::Empty,
        (OperationKind::Restore, Some(backup)) => {
            let (repository, choice) = read_backup(&api, backup).await?;
            DataSource::Backup { repository, choice }
        }
        (OperationKind::Conversion, _) => {
            return Err(ApiError::field(
                "Kind",
                "a conversion can't be requested directly: enable standby copies to convert the \
                 volume",
            ));
        }
        (OperationKind::Adoption, _) => {
            return Err(ApiError::field("Kind", "use `POST /volumes/{name}/adopt`"));
        }
        _ => {
            return Err(ApiError::field(
                "Backup",
                "it is required for a restore, and not allowed otherwise",
            ));
        }
    };
    let request = ReplaceVolumeData {
        volume_id: find(&api, &call.name).await?.id,
        id: operation_id(&id)?,
        source,
        target: node_id(&api, node).await?,
        holder_is_off: node_is_off,
        force,
    };
    ask(&api, request).await
}

async fn cancel(api: Api, call: V1) -> ApiResult<()> {
    ask(&api, CancelVolumeOperation(find(&api, &call.name).await?.id)).await
}

async fn adopt(api: Api, call: V1<(), wire::Adoption>) -> ApiResult<()> {
    let wire::Adoption { id, node, from, node_is_off, force } = call.body;
    let id = operation_id(&id)?;
    // If the name is `NAME@NODE` and that node has the data, a new volume is created even if other
    // nodes have a volume with that name.
    let on_node = node.as_ref().and_then(|node| call.name.strip_suffix(&format!("@{node}")));
    let (volume_id, name) = match (find(&api, &call.name).await, on_node) {
        (Ok(volume), _) => (volume.id, volume.name),
        (Err(err), Some(name)) if err.status().is_client_error() => {
            (VolumeId::from_bits(id.bits()), name.to_owned())
        }
        (Err(err), _) if err.status() == StatusCode::NOT_FOUND => {
            (VolumeId::from_bits(id.bits()), call.name.clone())
        }
        (Err(err), _) => return Err(err),
    };
    let data = match from.unwrap_or_else(|| name.clone()) {
        path if path.contains('/') => LocalData::Directory(path),
        local => LocalData::Volume(local),
    };
    let node_id = node_id(&api, node).await?;
    ask(&api, AdoptVolume { volume_id, name, id, node_id, data, holder_is_off: node_is_off, force })
        .await
}

async fn set_aside(api: Api, _: V1) -> ApiResult<Vec<wire::SetAsideData>> {
    let mut all =
        volume::write_set_aside(&cluster::volumes(&api).await?, &cluster::nodes(&api).await?);
    // Data that belongs to no known volume has no stack, so it is shown only to callers who may see
    // objects outside of stacks.
    all.retain(|data| data.volume.is_some() || api.caller.access.sees(None));
    Ok(all)
}

async fn declare_off(api: Api, call: V1) -> ApiResult<()> {
    ask(&api, DeclareNodeOff(cluster::node(&api, &call.name).await?.node.id)).await
}

async fn acknowledge(api: Api, call: V1) -> ApiResult<()> {
    ask(&api, AcknowledgeFailover(find(&api, &call.name).await?.id)).await
}

async fn accept(api: Api, call: V1) -> ApiResult<()> {
    ask(&api, AcceptBackups { volume_id: Some(find(&api, &call.name).await?.id) }).await
}

async fn check(api: Api, call: V1<(), wire::NewBackup>) -> ApiResult<()> {
    let volume_id = find(&api, &call.name).await?.id;
    ask(&api, CheckRepository { volume_id, id: operation_id(&call.body.id)? }).await
}

async fn back_up(api: Api, call: V1<wire::BackUpQuery, wire::NewBackup>) -> ApiResult<()> {
    let volume_id = find(&api, &call.name).await?.id;
    let applies_to_earlier = call.query.apply_to_earlier.unwrap_or(false);
    ask(&api, BackUpVolume { volume_id, id: operation_id(&call.body.id)?, applies_to_earlier })
        .await
}

async fn read_backup(
    api: &Api,
    backup: wire::BackupSource,
) -> ApiResult<(Repository, BackupChoice)> {
    let wire::BackupSource { from, secret, volume, snapshot } = backup;
    if snapshot.is_empty() {
        return Err(ApiError::field(
            "Backup.Snapshot",
            "a snapshot is required: choose one from `GET /backups`",
        ));
    }
    let repository = repositories::named(api, from, secret, Some(&volume)).await?;
    let choice = BackupChoice { volume, volume_id: None, snapshot: Some(snapshot), at: None };
    Ok((repository, choice))
}

pub(super) fn operation_id(text: &str) -> ApiResult<OperationId> {
    if text.is_empty() {
        let way_out =
            "an id is required: send 25 random base-36 characters, beginning with a decimal digit";
        return Err(ApiError::field("ID", way_out));
    }
    text.parse().map_err(|err| ApiError::field("ID", err))
}

pub(super) async fn node_id(api: &Api, text: Option<String>) -> ApiResult<Option<NodeId>> {
    let Some(text) = text else { return Ok(None) };
    Ok(Some(cluster::node(api, &text).await?.node.id))
}

/// A volume by its id, its name, or `NAME@NODE`.
pub(super) async fn find(api: &Api, text: &str) -> ApiResult<Volume> {
    match ask(api, FindVolume(text.to_owned())).await {
        Ok(found) if found.name == text || text.len() >= ID_PREFIX_CHARS_MIN => return Ok(found),
        Err(err) if err.status().is_server_error() => return Err(err),
        Ok(_) | Err(_) => {}
    }
    let (name, place) = text.split_once('@').map_or((text, None), |(name, at)| (name, Some(at)));
    let (mut named, others): (Vec<_>, Vec<_>) =
        cluster::volumes(api).await?.into_iter().partition(|it| it.name == name);
    if named.is_empty() {
        return Err(unknown(api, name, &others).await);
    }
    let nodes = cluster::nodes(api).await?;
    let holder = |volume: &Volume| {
        let node = nodes.iter().find(|node| node.node.id == volume.node_id);
        node.map_or_else(|| volume.node_id.to_string(), |node| node.node.display_name())
    };
    let all = Vec::from_iter(named.iter().map(|it| format!("`{name}@{}`", holder(it)))).join(", ");
    named.retain(|it| place.is_none_or(|at| holder(it) == at || it.node_id.to_string() == at));
    match (named.pop(), named.is_empty()) {
        (Some(found), true) => Ok(found),
        (Some(_), false) => Err(ApiError::bad_request(format!(
            "several nodes have a volume `{name}`: use one of {all}, or its id"
        ))),
        // Respond with 400 rather than 404, because a client would take 404 to mean that the name
        // is free.
        (None, _) => Err(ApiError::bad_request(format!("there is no volume `{text}`, only {all}"))),
    }
}

/// Returns the error for an unknown volume `name`. `visible` are the volumes that the caller may
/// see. The user may have meant one of them that has the short name `name` in its stack file.
async fn unknown(api: &Api, name: &str, visible: &[Volume]) -> ApiError {
    let is_meant = |volume: &&Volume| {
        volume.stack().is_some_and(|stack| volume.name == format!("{stack}_{name}"))
    };
    // The shortest match prefers a stack's own volume to those of its previews, whose names are
    // longer.
    let meant = visible.iter().filter(is_meant).min_by_key(|volume| volume.name.len());
    let is_local = match api.engine() {
        Ok(engine) => engine.volume_inspect(name).await.is_ok(),
        Err(_) => false,
    };
    let message = if is_local {
        format!(
            "volume `{name}` is only a local volume of this node: add it to the cluster with \
             `shoal volume adopt {name} --node THIS-NODE`"
        )
    } else if let Some(meant) = meant {
        format!("the cluster has no volume `{name}`; did you mean `{}`?", meant.name)
    } else {
        format!(
            "the cluster has no volume `{name}`: a volume is registered only after a task has \
             used it; see `shoal volume ls --cluster`"
        )
    };
    ApiError::new(StatusCode::NOT_FOUND, message)
}
