//! Finds a backup repository's credentials secret, and a node that can read the repository.

use crate::cluster::{self, ask};
use crate::convert::volume;
use crate::error::{ApiError, ApiResult};
use crate::state::Api;
use futures_util::{StreamExt as _, stream};
use shoal_model::access::Role;
use shoal_model::control::request::{GetBackupCredentials, ReviewNewVolumes};
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::volume::Repository;
use shoal_model::volume::earlier::{EarlierLists, Halt, Lookup};
use shoal_model::volume::feed::{BackupQuery, ListedBackup};
use shoal_model::volume::place::{RepositoryLocation, is_same_place};
use shoal_model::volume::programs::check_programs;
use shoal_model::volume::restore::ListKey;
use shoal_model::volume::{DataSource, VolumePolicy};
use shoal_model::{Node, NodeId, NodeState, ServiceSpec, Volume};
use shoal_queries::questions::ListBackups;

/// The maximum number of nodes that are tried, one after the other, for reading a repository.
const READERS_MAX: usize = 3;
/// The most lists of backups that are read at once. Each is a run of restic.
pub(crate) const LISTS_AT_ONCE_MAX: usize = 4;
/// The maximum number of times that one request is sent to the leader. The leader asks for all
/// backup lists that it needs at once, and asks again only if the cluster has changed.
const ROUNDS_MAX: usize = 3;

/// The lists of backups that the leader has asked for, in its answers to one request.
#[derive(Default)]
pub(crate) struct BackupSearch {
    pub(crate) lists: EarlierLists,
    rounds: usize,
}

impl BackupSearch {
    /// Reads the lists that the leader needs, so that the request can be sent again. Fails if the
    /// user has to choose.
    pub(crate) async fn follow(&mut self, api: &Api, halt: Halt) -> ApiResult<()> {
        self.rounds += 1;
        match halt {
            Halt::Needs(_) if self.rounds >= ROUNDS_MAX => Err(ApiError::unavailable(
                "the volumes changed repeatedly during the request: try again",
            )),
            Halt::Needs(lookups) => {
                self.lists.extend(look_up(api, lookups).await);
                Ok(())
            }
            Halt::Choice(lines) => {
                let error = ApiError::new(http::StatusCode::CONFLICT, lines.join("\n"));
                Err(error.with_code(shoal_wire::v1::ErrorCode::ChoiceNeeded))
            }
        }
    }
}

/// Fails if the leader finds that a service would start with an empty volume although backups of
/// that volume exist. Otherwise returns the leader's warnings.
pub(crate) async fn review_new_volumes(api: &Api, spec: &ServiceSpec) -> ApiResult<Vec<String>> {
    if spec.volumes.values().all(|policy| policy.backup.is_none()) {
        return Ok(Vec::new());
    }
    let mut search = BackupSearch::default();
    loop {
        let request =
            ReviewNewVolumes { spec: Box::new(spec.clone()), lists: search.lists.clone() };
        let review = ask(api, request).await?;
        let Some(halt) = review.halt else { return Ok(review.warnings) };
        search.follow(api, halt).await?;
    }
}

/// Returns the repository at `location`. If no `secret` is given, uses the secret with which the
/// cluster already opens that repository, preferring the secret of the volume called `name`. If the
/// cluster does not use the repository, falls back to that volume's secret.
pub(crate) async fn named(
    api: &Api,
    location: String,
    secret: Option<String>,
    name: Option<&str>,
) -> ApiResult<Repository> {
    if secret.is_some() {
        return Ok(volume::repository(location, secret));
    }
    let mut volumes = cluster::volumes(api).await?;
    volumes.sort_by_key(|volume| {
        (Some(volume.name.as_str()) != name, volume.status.backups.last_success.is_none())
    });
    let services = cluster::services(api).await?;
    let declared = services.iter().flat_map(|view| view.service.spec.volumes.values());
    let policies = volumes.iter().map(|volume| &volume.policy).chain(declared);
    let mut known = policies.filter_map(written).chain(volumes.iter().filter_map(restored_from));
    let secret = known.find(|known| is_same_place(&known.location, &location));
    let own = volumes.first().filter(|volume| Some(volume.name.as_str()) == name);
    let secret = secret.or_else(|| own.and_then(of_volume)).map(|known| known.secret.clone());
    Ok(volume::repository(location, secret))
}

/// The repository that the volume is backed up to, or else the one that it was last restored from.
pub(crate) fn of_volume(volume: &Volume) -> Option<&Repository> {
    written(&volume.policy).or_else(|| restored_from(volume))
}

fn written(policy: &VolumePolicy) -> Option<&Repository> {
    policy.backup.as_ref().map(|policy| &policy.repository)
}

fn restored_from(volume: &Volume) -> Option<&Repository> {
    match &volume.status.last_operation.as_ref().filter(|outcome| outcome.error.is_none())?.source {
        DataSource::Backup { repository, .. } => Some(repository),
        DataSource::Holder | DataSource::Copy | DataSource::Empty | DataSource::Local(_) => None,
    }
}

/// Lists the backups in a part of a repository, oldest first. `reader` is the node that the user
/// has chosen to read it.
pub(crate) async fn list(
    api: &Api,
    key: &ListKey,
    reader: Option<NodeId>,
) -> ApiResult<Vec<ListedBackup>> {
    require_own_part(api, key).await?;
    let credentials = ask(api, GetBackupCredentials(key.repository.clone())).await?;
    let repository = key.repository.clone();
    let question = ListBackups(BackupQuery {
        repository,
        credentials,
        volume: key.volume.clone(),
        opens_within: None,
    });
    let nodes = api.nodes();
    on_a_reader(api, key, reader, |node_id| nodes.ask(Some(node_id), &question)).await
}

/// Reads the lists that the leader needs for a deployment.
async fn look_up(api: &Api, lookups: Vec<Lookup>) -> EarlierLists {
    let reads: Vec<_> = lookups.into_iter().map(|lookup| look_up_one(api, lookup)).collect();
    stream::iter(reads).buffered(LISTS_AT_ONCE_MAX).collect().await
}

async fn look_up_one(api: &Api, lookup: Lookup) -> (String, Result<Vec<ListedBackup>, RpcError>) {
    let Lookup { node_id, query } = lookup;
    let key = ListKey { repository: query.repository.clone(), volume: query.volume.clone() };
    let question = ListBackups(query);
    let nodes = api.nodes();
    let mut answer = nodes.ask(Some(node_id), &question).await;
    let is_directory = matches!(
        RepositoryLocation::parse(&key.repository.location),
        Ok(RepositoryLocation::Directory(_))
    );
    // If the repository is a directory that is missing on the queried node, it may exist on another
    // node, so try the others.
    if is_directory && answer.as_ref().is_err_and(|err| err.code == ErrorCode::NotFound) {
        let other = on_a_reader(api, &key, None, |id| nodes.ask(Some(id), &question)).await;
        answer = other.or(answer);
    }
    (key.volume.unwrap_or_default(), answer)
}

/// Several stacks may share a repository, so a deployer may read only the backups of its own
/// volumes. That includes a volume that one of its services declares but that does not exist yet.
async fn require_own_part(api: &Api, key: &ListKey) -> ApiResult<()> {
    if api.caller.is_admin() {
        return Ok(());
    }
    let name = key.volume.as_ref().ok_or_else(|| {
        let message = "permission denied: only an admin can list a whole repository; name one of \
             your volumes, as in `shoal volume backups VOLUME`";
        ApiError::new(http::StatusCode::FORBIDDEN, message)
    })?;
    let deploys = |stack: Option<&str>| api.caller.require_role(Role::Deployer, stack);
    if let Some(volume) = cluster::volumes(api).await?.iter().find(|volume| volume.name == *name) {
        return deploys(volume.stack());
    }
    let services = cluster::services(api).await?;
    match services.iter().find(|view| view.service.spec.volumes.contains_key(name)) {
        Some(view) => deploys(view.service.stack()),
        None => Err(ApiError::not_found(format!(
            "the cluster has no volume `{name}`, and only an admin can read the backups of a \
             removed volume: deploy its stack first"
        ))),
    }
}

/// Tries to `read` the repository on one node after another. If all fail, returns the error from
/// the node that was most likely to succeed.
pub(crate) async fn on_a_reader<T, F: Future<Output = Result<T, RpcError>>>(
    api: &Api,
    key: &ListKey,
    reader: Option<NodeId>,
    read: impl Fn(NodeId) -> F,
) -> ApiResult<T> {
    let mut nodes: Vec<Node> =
        cluster::nodes(api).await?.into_iter().map(|view| view.node).collect();
    match reader {
        Some(id) => nodes.retain(|node| node.id == id),
        None => keep_readers(
            &mut nodes,
            key,
            &cluster::volumes(api).await?,
            api.lifecycle.local().node_id,
        ),
    }
    let mut failure = None;
    for node in nodes {
        match read(node.id).await {
            Ok(value) => return Ok(value),
            Err(RpcError { code, message }) => {
                let message = format!("on node `{}`: {message}", node.display_name());
                failure.get_or_insert(RpcError::new(code, message));
            }
        }
    }
    let none = || RpcError::new(ErrorCode::Unavailable, "no node is ready to read the repository");
    Err(failure.unwrap_or_else(none).into())
}

/// Filters and sorts the nodes to try, most promising first. A node that backs up to the repository
/// is known to have its directory.
///
/// The reading node receives the repository's credentials. So other workers are used only if no
/// manager and no node that uses the repository has the required programs.
fn keep_readers(nodes: &mut Vec<Node>, key: &ListKey, volumes: &[Volume], own: Option<NodeId>) {
    let location = &key.repository.location;
    let uses = |volume: &&Volume| {
        of_volume(volume).is_some_and(|used| is_same_place(&used.location, location))
    };
    let users: Vec<&Volume> = volumes.iter().filter(uses).collect();
    let held = |id: NodeId| users.iter().filter(move |volume| volume.node_id == id);
    let is_trusted = |node: &Node| node.manager.is_some() || held(node.id).next().is_some();
    let is_able = |node: &Node| check_programs(node, location).is_ok();
    nodes.retain(|node| node.status.state == NodeState::Ready);
    let needs_others = !nodes.iter().any(|node| is_trusted(node) && is_able(node));
    nodes.retain(|node| is_trusted(node) || (needs_others && is_able(node)));
    nodes.sort_by_cached_key(|node| {
        // A node that reports no programs runs an older version, which does not list which backups
        // were captured at the same instant. So newer nodes are preferred.
        let is_old = node
            .description
            .as_ref()
            .is_none_or(|description| description.volumes.programs.is_none());
        let has_named = held(node.id).any(|volume| key.volume.as_ref() == Some(&volume.name));
        (!is_able(node), is_old, !has_named, held(node.id).next().is_none(), Some(node.id) != own)
    });
    nodes.truncate(READERS_MAX);
}
