//! Restores data from backups. The leader chooses the backups. This module only fetches the backup
//! lists that the leader asks for.

use super::cluster_volumes::{find, node_id, operation_id};
use crate::caller::Permission::Write;
use crate::cluster::{self, ask};
use crate::edge::table::Route;
use crate::edge::v1::{self, V1, v1, v1_raw};
use crate::error::{ApiError, ApiResult};
use crate::repositories::{self, LISTS_AT_ONCE_MAX};
use crate::state::Api;
use crate::time;
use axum::body::Body;
use axum::extract::State;
use axum::response::IntoResponse as _;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::{StatusCode, Uri};
use shoal_model::control::request::{GetBackupCredentials, RehearseVolume, RestoreVolumes};
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::volume::feed::ListedBackup;
use shoal_model::volume::history::SnapshotStatus;
use shoal_model::volume::restore::{
    BackupList, Decision, FilePart, FileQuery, Goal, ListKey, NamedVolume, Pick, RestoreAnswer,
};
use shoal_model::{NodeId, OperationId, Timestamp, Volume};
use shoal_queries::questions::ReadBackupFile;
use shoal_transport::query::Call;
use shoal_wire::v1::restore::{self as wire, BackupStanding, Preference};
use shoal_wire::v1::{ErrorCode as Code, volume};
use std::collections::BTreeSet;
use std::io;

/// The maximum number of requests to the leader for one restore. The leader first needs the list of
/// the named volume's backups, and then the lists for that volume's group.
const ROUNDS_MAX: usize = 4;
const PATH_BYTES_MAX: usize = 4_096;

/// All of these routes need write permission, because the caller chooses the server to which a
/// secret's credentials are sent.
pub(super) fn routes() -> Vec<Route> {
    vec![
        v1(&wire::RESTORE, Write.deployer(), restore),
        v1(&volume::RESTORE_NEW, Write.deployer(), restore_new),
        v1(&volume::BACKUPS, Write.deployer(), backups),
        v1_raw(&wire::FILE, Write.deployer(), file),
        v1(&wire::TEST_RESTORE, Write.deployer(), test_restore),
    ]
}

async fn restore(api: Api, call: V1<(), wire::NewRestore>) -> ApiResult<wire::Restores> {
    let body = call.body;
    let object = |volume: Option<&str>| {
        Vec::from_iter(volume.into_iter().chain(body.new_name.as_deref())).join(" as ")
    };
    api.audit.object(&object(body.volume.as_deref()), None);
    let source = match (&body.volume, body.all) {
        (Some(text), false) => Some(find_if_known(&api, text).await?),
        (None, true) if body.snapshot.is_none() && body.new_name.is_none() && !body.only => None,
        (None, true) => {
            return Err(ApiError::field(
                "All",
                "it can't be combined with `Snapshot`, `As` or `Only`",
            ));
        }
        _ => return Err(ApiError::field("Volume", "specify either a volume or `All`")),
    };
    if let Some((_, Some(volume))) = &source {
        api.audit.object(&object(Some(&volume.name)), volume.stack());
    }
    let goal = match (source.as_ref().map(|(named, _)| named.clone()), &body.new_name) {
        (None, _) => Goal::All,
        (Some(source), Some(text)) => {
            Goal::Into { source, target: find_if_known(&api, text).await?.0 }
        }
        (Some(named), None) if body.only => Goal::Only(named),
        (Some(named), None) => Goal::Group(named),
    };
    let is_all = goal == Goal::All;
    let id = operation_id(&body.id)?;
    let request = request(&api, id, goal, source.as_ref(), body).await?;
    let (decisions, notes) = decide(&api, request).await?;
    let mut restores = wire::Restores { notes, ..wire::Restores::default() };
    for decision in decisions {
        match (refusal(&decision), decision) {
            (Some(error), _) if is_all => restores.refused.push(error.to_v1()),
            (Some(error), _) => return Err(error),
            (None, Decision::Begun { volume, volume_id, id, backup }) => {
                restores.begun.push(wire::BegunRestore {
                    id: id.to_string(),
                    volume,
                    volume_id: volume_id.to_string(),
                    backup: backup.map(|backup| write_chosen(backup, Vec::new())),
                })
            }
            (None, _) => {}
        }
    }
    Ok(restores)
}

async fn restore_new(api: Api, call: V1<(), volume::NewVolume>) -> ApiResult<()> {
    let volume::NewVolume { id, name, node, backup, force } = call.body;
    api.audit.object(&name, None);
    let target = NamedVolume { name, id: None };
    let source = (NamedVolume { name: backup.volume, id: None }, None);
    let goal = if source.0 == target {
        Goal::Only(target)
    } else {
        Goal::Into { source: source.0.clone(), target }
    };
    let body = wire::NewRestore {
        from: Some(backup.from),
        secret: backup.secret,
        snapshot: Some(backup.snapshot),
        node,
        force,
        ..wire::NewRestore::default()
    };
    let request = request(&api, operation_id(&id)?, goal, Some(&source), body).await?;
    decide(&api, request).await?.0.iter().find_map(refusal).map_or(Ok(()), Err)
}

/// A volume as the user has named it, with its record if the cluster has one.
type Found = (NamedVolume, Option<Volume>);

async fn find_if_known(api: &Api, text: &str) -> ApiResult<Found> {
    match find(api, text).await {
        Ok(volume) => {
            Ok((NamedVolume { name: volume.name.clone(), id: Some(volume.id) }, Some(volume)))
        }
        Err(err) if err.status() == StatusCode::NOT_FOUND && !text.contains('@') => {
            Ok((NamedVolume { name: text.to_owned(), id: None }, None))
        }
        Err(err) => Err(err),
    }
}

/// Builds the initial request for the leader, which contains no backup lists yet.
async fn request(
    api: &Api,
    id: OperationId,
    goal: Goal,
    source: Option<&Found>,
    body: wire::NewRestore,
) -> ApiResult<RestoreVolumes> {
    let name = source.map(|(named, _)| named.name.as_str());
    let location = location(body.from, source)?;
    let until = time::parse_time("At", body.at.as_deref().unwrap_or_default(), time::now())?;
    let pick = match (body.snapshot, body.prefer) {
        (Some(start), None) if until.is_none() => Pick::Snapshot(start),
        (Some(_), _) => {
            return Err(ApiError::field("Snapshot", "it can't be combined with `At` or `Prefer`"));
        }
        (None, Some(Preference::Known)) => Pick::Known,
        (None, Some(Preference::Newest)) => Pick::Newest,
        (None, None) => Pick::Undisputed,
    };
    Ok(RestoreVolumes {
        id,
        goal,
        repository: repositories::named(api, location, body.secret, name).await?,
        pick,
        until,
        node_id: node_id(api, body.node).await?,
        holder_is_off: body.node_is_off,
        force: body.force,
        lists: Vec::new(),
        listed_at: Timestamp::default(),
    })
}

/// The repository that the user has named in `from`, or else that of the volume.
fn location(from: Option<String>, source: Option<&Found>) -> ApiResult<String> {
    let volume = source.and_then(|(_, volume)| volume.as_ref());
    let own = volume.and_then(repositories::of_volume).map(|own| own.location.clone());
    from.or(own).ok_or_else(|| {
        let lack = match source {
            Some((named, Some(_))) => {
                format!("volume `{}` has no backup settings", named.name)
            }
            Some((named, None)) => format!("the cluster has no volume `{}`", named.name),
            None => "no volume was specified".to_owned(),
        };
        ApiError::bad_request(format!("{lack}: name the repository with --from"))
    })
}

/// Repeats the request until the leader has all the backup lists that it needs. Returns the
/// leader's decisions and notes.
async fn decide(api: &Api, mut request: RestoreVolumes) -> ApiResult<(Vec<Decision>, Vec<String>)> {
    for _ in 0..ROUNDS_MAX {
        let (keys, now) = match ask(api, request.clone()).await? {
            RestoreAnswer::Decided { decisions, notes } => return Ok((decisions, notes)),
            RestoreAnswer::Needs { lists, now } => (lists, now),
        };
        if request.lists.is_empty() {
            request.listed_at = now;
        }
        let reader = request.node_id;
        let reads = keys.into_iter().map(move |key| read_list(api, key, reader));
        let lists: Vec<_> = stream::iter(reads).buffered(LISTS_AT_ONCE_MAX).try_collect().await?;
        request.lists.extend(lists);
    }
    Err(ApiError::unavailable("the volumes changed repeatedly during the request: try again"))
}

async fn read_list(api: &Api, key: ListKey, reader: Option<NodeId>) -> ApiResult<BackupList> {
    Ok(BackupList { backups: repositories::list(api, &key, reader).await?, key })
}

fn refusal(decision: &Decision) -> Option<ApiError> {
    match decision {
        Decision::Begun { .. } | Decision::Chosen(_) => None,
        Decision::InDoubt { reason, .. } => {
            Some(ApiError::new(StatusCode::CONFLICT, reason).with_code(Code::ChoiceNeeded))
        }
        Decision::Refused { error, .. } => Some(error.clone().into()),
    }
}

fn write_chosen(backup: ListedBackup, notes: Vec<String>) -> wire::ChosenBackup {
    wire::ChosenBackup {
        snapshot: backup.snapshot,
        at: time::rfc3339(backup.at),
        host: backup.host,
        notes,
    }
}

async fn backups(api: Api, call: V1<volume::BackupsQuery>) -> ApiResult<Vec<volume::ListedBackup>> {
    let volume::BackupsQuery { from, secret, volume, node } = call.query;
    let source = match volume {
        Some(text) => Some(match find_if_known(&api, &text).await {
            // If several nodes have a volume with this name, the name refers to all of those
            // volumes.
            Err(err)
                if err.status() == StatusCode::BAD_REQUEST
                    && from.is_some()
                    && !text.contains('@') =>
            {
                (NamedVolume { name: text, id: None }, None)
            }
            found => found?,
        }),
        None => None,
    };
    let location = location(from, source.as_ref())?;
    let name = source.as_ref().map(|(named, _)| named.name.clone());
    let repository = repositories::named(&api, location, secret, name.as_deref()).await?;
    let reader = node_id(&api, node).await?;
    let key = ListKey { repository, volume: name };
    let mut listed = repositories::list(&api, &key, reader).await?;
    let volumes = cluster::volumes(&api).await?;
    if let Some(id) = source.and_then(|(named, _)| named.id) {
        let others = volumes.iter().map(|volume| volume.id).filter(|other| *other != id);
        let others: BTreeSet<_> = others.collect();
        listed.retain(|backup| backup.volume_id.is_none_or(|maker| !others.contains(&maker)));
    }
    let mut standings = vec![SnapshotStatus::Foreign; listed.len()];
    let mut sizes = vec![None; listed.len()];
    let mut accepted = BTreeSet::new();
    for volume in volumes {
        let named = listed.iter().enumerate().filter(|(_, backup)| backup.volume == volume.name);
        let (indexes, named): (Vec<usize>, Vec<&ListedBackup>) = named.unzip();
        let history = volume.backup_history();
        for (index, entry) in indexes.into_iter().zip(history.evaluate(volume.id, &named)) {
            standings[index] = standings[index].min(entry.standing);
            if volume.status.backups.catalog.as_ref().is_some_and(|it| entry.is_accepted_by(it)) {
                accepted.insert(entry.backup.snapshot.clone());
            }
            let known = entry.index.and_then(|place| history.known.get(place));
            sizes[index] = sizes[index].or(known.and_then(|known| known.size_bytes));
        }
    }
    Ok(listed
        .into_iter()
        .zip(standings.into_iter().zip(sizes))
        .map(|(backup, (standing, size_bytes))| {
            write_listed(backup, standing, size_bytes, &accepted)
        })
        .collect())
}

fn write_listed(
    backup: ListedBackup,
    standing: SnapshotStatus,
    size_bytes: Option<u64>,
    accepted: &BTreeSet<String>,
) -> volume::ListedBackup {
    volume::ListedBackup {
        accepted: standing == SnapshotStatus::Unrecorded && accepted.contains(&backup.snapshot),
        snapshot: backup.snapshot,
        at: time::rfc3339(backup.at),
        volume: backup.volume,
        volume_id: backup.volume_id.map(|id| id.to_string()),
        host: backup.host,
        standing: match standing {
            SnapshotStatus::Known => BackupStanding::Known,
            SnapshotStatus::Older => BackupStanding::Older,
            SnapshotStatus::Unrecorded => BackupStanding::Unrecorded,
            SnapshotStatus::Foreign => BackupStanding::Foreign,
        },
        with: backup.with,
        instant: backup.instant.map(|id| id.to_string()),
        size_bytes,
    }
}

async fn file(State(api): State<Api>, uri: Uri) -> ApiResult {
    let wire::FileQuery { volume, path, from, secret, at, snapshot, prefer, node } =
        v1::query(&uri)?;
    api.audit.object(&volume, None);
    if path.len() > PATH_BYTES_MAX
        || path.contains('\0')
        || path.split('/').any(|part| part == "..")
    {
        return Err(ApiError::field("path", "expected a path inside the volume, without `..`"));
    }
    let source = find_if_known(&api, &volume).await?;
    api.audit.object(&volume, source.1.as_ref().and_then(|volume| volume.stack()));
    let body = wire::NewRestore {
        from,
        secret,
        at,
        snapshot,
        prefer,
        node,
        ..wire::NewRestore::default()
    };
    let goal = Goal::Choice(source.0.clone());
    let request = request(&api, OperationId::from_bits(0), goal, Some(&source), body).await?;
    let reader = request.node_id;
    let repository = request.repository.clone();
    let (mut decisions, notes) = decide(&api, request).await?;
    let backup = match decisions.pop() {
        Some(Decision::Chosen(backup)) => backup,
        other => {
            let error = other.as_ref().and_then(refusal);
            return Err(
                error.unwrap_or_else(|| ApiError::internal("the leader did not select a backup"))
            );
        }
    };
    let key = ListKey { repository: repository.clone(), volume: Some(source.0.name) };
    let credentials = ask(&api, GetBackupCredentials(repository.clone())).await?;
    let query = FileQuery { repository, credentials, snapshot: backup.snapshot.clone(), path };
    // Wait for the first chunk before responding, so that a missing file yields an ordinary error
    // response.
    let open = async |node_id| {
        let mut parts = api.nodes().open(Some(node_id), ReadBackupFile(query.clone())).await?;
        Ok((next_chunk(&mut parts).await?, parts))
    };
    let (first, parts) = repositories::on_a_reader(&api, &key, reader, open).await?;
    let chosen = serde_json::to_vec(&write_chosen(backup, notes)).unwrap_or_default();
    let headers = [
        ("content-type", "application/octet-stream".to_owned()),
        (wire::BACKUP_HEADER, BASE64_STANDARD.encode(chosen)),
    ];
    Ok((headers, file_body(first, parts)).into_response())
}

/// Returns the file as a response body. A failure aborts the body, so that no client mistakes a
/// truncated file for a complete one.
fn file_body(first: Option<Vec<u8>>, parts: Call<ReadBackupFile>) -> Body {
    let Some(first) = first else { return Body::empty() };
    let rest = stream::try_unfold(parts, |mut parts| async move {
        let chunk = next_chunk(&mut parts).await.map_err(|err| {
            tracing::warn!(err = err.message, "failed to read a whole file from a backup");
            io::Error::other(err.message)
        })?;
        Ok::<_, io::Error>(chunk.map(|chunk| (chunk, parts)))
    });
    Body::from_stream(stream::iter([Ok(first)]).chain(rest))
}

/// Returns the next chunk, or `None` once the node has confirmed that the file is complete.
async fn next_chunk(parts: &mut Call<ReadBackupFile>) -> Result<Option<Vec<u8>>, RpcError> {
    match parts.receive().await? {
        Some(FilePart::Bytes(chunk)) => Ok(Some(chunk)),
        Some(FilePart::End) => Ok(None),
        None => {
            Err(RpcError::new(ErrorCode::Unavailable, "the stream of the file has ended early"))
        }
    }
}

async fn test_restore(api: Api, call: V1<(), wire::NewRehearsal>) -> ApiResult<()> {
    let volume_id = find(&api, &call.name).await?.id;
    ask(&api, RehearseVolume { volume_id, id: operation_id(&call.body.id)? }).await
}
