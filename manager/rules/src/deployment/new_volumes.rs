//! The volumes that a version would create, and the backups from which they may be restored instead
//! of starting empty.
//!
//! The restores start in the entry that commits the version, and no service is released until they
//! have finished. So they don't depend on the requesting client staying connected.

use super::steps::{Decision, Steps};
use crate::data::volumes::changes::operation;
use crate::data::volumes::earlier::{self, Finding};
use crate::data::volumes::protection;
use crate::{Failure, validate};
use shoal_model::cluster::level;
use shoal_model::control::Deployed;
use shoal_model::control::request::{DeployStack, ReviewNewVolumes};
use shoal_model::secret::SecretKind;
use shoal_model::stack::{Content, SecretData, Stack, StackSecret, StackService};
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::volume::earlier::{Halt, Lookup};
use shoal_model::volume::feed::{BackupQuery, ListedBackup};
use shoal_model::volume::programs::check_programs;
use shoal_model::volume::status::BackupChoice;
use shoal_model::volume::{DataSource, Repository};
use shoal_model::{NodeId, OperationId, RecordedStack, ServiceSpec, Timestamp, Volume, VolumeId};
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a deployment waits for the first answer of a repository.
const OPENING_MAX: Duration = Duration::from_secs(20);

/// The plan for a version's new volumes.
#[derive(Debug, Default)]
pub struct VolumePlan {
    /// If set, the version is not committed.
    pub halt: Option<Halt>,
    pub warnings: Vec<String>,
    /// One sentence for each restore.
    pub notes: Vec<String>,
    restored: Vec<Volume>,
    /// The names of the secrets that the restores need.
    secrets: BTreeSet<String>,
}

/// A volume with backups, as its first task would create it.
struct NewVolume {
    volume: Volume,
    repository: Repository,
}

/// Whether the version needs a [`VolumePlan`]. Most versions create no volume with backups, and so
/// need none.
pub fn is_plan_needed(state: &State, steps: &Steps<'_>, request: &DeployStack) -> bool {
    let has_new = declared(state, steps).iter().any(|(_, name, _)| is_new(state, name));
    request.from_backups.is_some() || (has_new && !request.options.ignore_existing_data)
}

/// Deletes the records of the version's volumes whose first restore failed. They have never had
/// data, and so count as new again. A rollback leaves them alone.
pub fn removals(state: &State, steps: &Steps<'_>) -> Vec<StoreAction> {
    let declared = declared(state, steps);
    let failed = state.volumes().filter(|volume| {
        !steps.is_rollback
            && restore_error(volume).is_some()
            && declared.iter().any(|(_, name, _)| is_meant(steps.name, name, volume))
    });
    let removals = failed.map(|volume| StoreAction::Remove {
        key: ObjectKey::Volume(volume.id),
        version: Some(volume.meta.version),
    });
    removals.collect()
}

/// Looks for the backups of the volumes that a change of a single service would make.
pub fn review_service(state: &State, request: &ReviewNewVolumes, now: Timestamp) -> Deployed {
    let spec = &*request.spec;
    // Skip previews, because nothing has checked that a preview's deployer may use the repositories
    // in its spec.
    let stored_in = state.service_by_name(&spec.name).and_then(|service| service.stack());
    let stacks = stored_in.into_iter().chain(RecordedStack::asked_by(&spec.labels));
    let is_preview =
        stacks.filter_map(|name| state.stack_by_name(name)).any(|stack| stack.expiry.is_some());
    // An invalid spec is not reported here, because the create or update request that follows will
    // report it.
    if is_preview || state.feature_level() < level::V0_3 || validate::service(spec, 0).is_err() {
        return Deployed::default();
    }
    let (mut findings, mut lookups) = (Vec::new(), Vec::new());
    for (name, policy) in &spec.volumes {
        let Some(repository) = policy.backup.as_ref().map(|it| &it.repository) else { continue };
        if name.contains("{{") || is_known(state, spec, name) {
            continue;
        }
        if let Some(list) = request.lists.get(name) {
            findings.push(Finding { name, location: &repository.location, list, was_tried: false });
        } else if let Some(node_id) = any_node(state, spec, repository)
            && Volume::for_task(VolumeId::MIN, name, node_id, &spec.task, &[]).has_local_data()
        {
            lookups.extend(lookup(state, name, repository, node_id).ok());
        }
    }
    if !lookups.is_empty() {
        return Deployed { halt: Some(Halt::Needs(lookups)), ..Deployed::default() };
    }
    let empty = "mount the volume without backup settings, and add them in a second step";
    let decision = earlier::offer_command(&findings, empty, now);
    let halt = (!decision.objections.is_empty()).then_some(Halt::Choice(decision.objections));
    Deployed { halt, warnings: decision.warnings, ..Deployed::default() }
}

/// The name of a new volume of the stack's `services` that is still being restored.
pub(super) fn awaited(state: &State, stack: &Stack, services: &[&StackService]) -> Option<String> {
    let mut unfilled = unfilled(state, stack, services).into_iter();
    unfilled.find(|volume| volume.status.operation.is_some()).map(|volume| volume.name.clone())
}

/// Fails if a new volume of the stack's `services` could not be restored from its backup during
/// this deployment.
pub fn check(state: &State, stack: &Stack, services: &[&StackService]) -> Result<(), Failure> {
    for volume in unfilled(state, stack, services) {
        let ended_at = volume.status.last_operation.as_ref().map(|outcome| outcome.at);
        if let Some(why) = restore_error(volume)
            && ended_at >= Some(stack.deployment.started_at)
        {
            return Err(Failure::precondition(format!(
                "failed to restore volume `{}`: {why}; fix that and deploy again",
                volume.name
            )));
        }
    }
    Ok(())
}

impl VolumePlan {
    /// Plans the version's new volumes. `forecast` is what `state` becomes if the version is
    /// deployed with empty volumes.
    pub fn new(
        state: &State,
        forecast: &State,
        steps: &Steps<'_>,
        request: &DeployStack,
    ) -> Result<Self, Failure> {
        let mut plan = Self::default();
        let new = new_volumes(state, forecast, steps, &request.spared);
        let mut findings = Vec::new();
        let mut lookups = Vec::new();
        for (name, NewVolume { volume, repository }) in &new {
            let location = &repository.location;
            if let Some(list) = request.lists.get(name) {
                let was_tried = state.volumes().any(|failed| failed.name == *name);
                findings.push(Finding { name, location, list, was_tried });
            } else if request.plan && !may_plan_with(state, steps, repository) {
                plan.warnings.push(format!(
                    "volume `{name}` is new: the deployment will look for its backups in \
                     `{location}`; a plan does not, because it never sends a stored secret to a \
                     new location"
                ));
            } else {
                lookups.push(lookup(forecast, name, repository, volume.node_id)?);
            }
        }
        if !lookups.is_empty() {
            return Ok(Self { halt: Some(Halt::Needs(lookups)), ..plan });
        }
        let decision = match &request.from_backups {
            Some(_) if findings.is_empty() => {
                let text = "nothing is restored, because none of the volumes with backups is new: \
                     to replace the data of a volume, use `shoal volume restore`";
                plan.warnings.extend(new.is_empty().then(|| text.to_owned()));
                return Ok(plan);
            }
            Some(snapshots) => {
                snapshots.iter().try_for_each(|start| validate::snapshot(start))?;
                earlier::choose(&findings, snapshots, steps.now)
            }
            None if steps.is_rollback => {
                earlier::offer_command(&findings, "add `--ignore-existing-data`", steps.now)
            }
            None => earlier::offer(&findings, steps.now),
        };
        if !decision.objections.is_empty() {
            return Ok(Self { halt: Some(Halt::Choice(decision.objections)), ..plan });
        }
        plan.warnings.extend(decision.warnings);
        let parts = decision.chosen.iter().filter_map(|(name, it)| Some((new.get(*name)?, *it)));
        let parts: Vec<_> = parts.collect();
        parts.iter().try_for_each(|part| plan.restore(steps, *part, &parts))?;
        Ok(plan)
    }

    /// Returns the actions for the entry that commits the version. A restore fails without its
    /// secret, so that secret is written before the other secrets.
    pub fn writes(&self, state: &State, steps: &Steps<'_>) -> Decision {
        let mut actions = removals(state, steps);
        for secret in self.secrets.iter().filter_map(|name| own_secret(steps, name)) {
            actions.extend(steps.secret(state, secret)?);
        }
        for volume in &self.restored {
            if !is_new(state, &volume.name) {
                return Err(Failure::out_of_date("volume", &volume.name));
            }
            actions.push(StoreAction::Create(Object::Volume(Box::new(volume.clone()))));
        }
        Ok(actions)
    }

    fn restore(
        &mut self,
        steps: &Steps<'_>,
        (NewVolume { volume: made, repository }, backup): (&NewVolume, &ListedBackup),
        all: &[(&NewVolume, &ListedBackup)],
    ) -> Result<(), Failure> {
        let choice = BackupChoice {
            volume: backup.volume.clone(),
            volume_id: backup.volume_id,
            snapshot: Some(backup.snapshot.clone()),
            at: Some(backup.at),
        };
        validate::backup_choice(&choice)?;
        let source = DataSource::Backup { repository: repository.clone(), choice };
        let id = OperationId::from_bits(steps.ids.bits());
        let mut volume =
            Volume { bound_slots: BTreeSet::new(), used_by: Vec::new(), ..made.clone() };
        volume.meta = Default::default();
        volume.status.operation = Some(operation(id, source, volume.node_id, steps.now));
        volume.status.awaits_data = true;
        // The restores in a group fail together, so that a retry can't mix backups from two points
        // in time.
        let fellows = all.iter().filter(|(other, theirs)| {
            other.volume.node_id == made.node_id
                && other.volume.id != made.id
                && backup.with.contains(&theirs.volume)
                && theirs.with.contains(&backup.volume)
        });
        volume.status.together = fellows.map(|(other, _)| other.volume.id).collect();
        volume.status.together.sort();
        self.notes.push(format!("Volume `{}` gets {}.", volume.name, earlier::describe(backup)));
        self.secrets.insert(repository.secret.clone());
        self.restored.push(volume);
        Ok(())
    }
}

/// Returns the backups that the version declares, each with its volume's name as written in the
/// service spec. A preview has no backups.
fn declared<'a>(
    state: &State,
    steps: &Steps<'a>,
) -> Vec<(&'a ServiceSpec, &'a str, &'a Repository)> {
    let mut all = Vec::new();
    if steps.preview.is_some() || state.feature_level() < level::V0_3 {
        return all;
    }
    for StackService { spec, .. } in steps.services() {
        for (name, policy) in &spec.volumes {
            all.extend(policy.backup.as_ref().map(|it| (spec, name.as_str(), &it.repository)));
        }
    }
    all
}

/// Returns the volumes with backups that the version would create, by name. `spared` lists the
/// services that a rollback leaves unchanged.
fn new_volumes(
    state: &State,
    forecast: &State,
    steps: &Steps<'_>,
    spared: &[String],
) -> BTreeMap<String, NewVolume> {
    let mut declared = declared(state, steps);
    declared.retain(|(spec, name, _)| {
        !(spared.contains(&spec.name) || (steps.is_rollback && is_known(state, spec, name)))
    });
    let mut new = BTreeMap::new();
    for volume in forecast.volumes().filter(|volume| state.volume(volume.id).is_none()) {
        if declared.iter().any(|(_, name, _)| is_meant(steps.name, name, volume))
            && let Some(backup) = protection::declared(forecast, volume).and_then(|it| it.backup)
        {
            let made = NewVolume { volume: Volume::clone(volume), repository: backup.repository };
            new.insert(volume.name.clone(), made);
        }
    }
    // A service may get its first task only later, when there is no user to prompt. If it has
    // declared the volume before, the user was prompted during that deployment.
    for (spec, name, repository) in declared {
        let stored = state.live_services().find(|service| service.spec.name == spec.name);
        let was_asked = stored.is_some_and(|stored| stored.spec.volumes.contains_key(name))
            && state.volumes().all(|failed| failed.name != name);
        if was_asked || name.contains("{{") || new.contains_key(name) {
            continue;
        }
        let beside = spec.task.named_volumes().find_map(|other| {
            let stored = forecast.volumes().find(|volume| volume.name == other);
            stored.map(|it| it.node_id).or(new.get(other).map(|it| it.volume.node_id))
        });
        let Some(node_id) = beside.or_else(|| any_node(state, spec, repository)) else { continue };
        let id = VolumeId::from_bits(steps.ids.bits());
        let volume = Volume::for_task(id, name, node_id, &spec.task, &[]);
        new.insert(name.to_owned(), NewVolume { volume, repository: repository.clone() });
    }
    new.retain(|name, made| made.volume.has_local_data() && is_new(state, name));
    new
}

/// Whether the cluster has a volume of this name, or the service mounts it already.
fn is_known(state: &State, spec: &ServiceSpec, name: &str) -> bool {
    let stored = state.live_services().find(|service| service.spec.name == spec.name);
    stored.is_some_and(|stored| stored.spec.task.mount_of(name).is_some())
        || state.volumes().any(|volume| volume.name == name)
}

fn lookup(
    state: &State,
    name: &str,
    repository: &Repository,
    node_id: NodeId,
) -> Result<Lookup, Failure> {
    let query = BackupQuery {
        repository: repository.clone(),
        credentials: state.volume_credentials(repository).map_err(Failure::invalid)?,
        volume: Some(name.to_owned()),
        opens_within: Some(OPENING_MAX),
    };
    Ok(Lookup { node_id, query })
}

/// Chooses the node for a volume when no task has determined one.
fn any_node(state: &State, spec: &ServiceSpec, repository: &Repository) -> Option<NodeId> {
    let ready = state.nodes().filter_map(|node| state.ready_node(node.id));
    let best = ready.max_by_key(|node| {
        let is_able = check_programs(node, &repository.location).is_ok();
        (is_able, crate::task::placement_admits(node, &spec.task.placement), node.manager.is_some())
    });
    best.map(|node| node.id)
}

/// Whether a plan may open the repository: either the version supplies the secret's data itself, or
/// a volume already uses the repository. A plan may be for an untrusted file, which could send one
/// of the cluster's secrets to its own server.
fn may_plan_with(state: &State, steps: &Steps<'_>, repository: &Repository) -> bool {
    let mut used = state.volumes().filter_map(|volume| volume.policy.backup.as_ref());
    own_secret(steps, &repository.secret).is_some_and(|it| matches!(it.data, SecretData::New(_)))
        || used.any(|policy| policy.repository == *repository)
}

fn own_secret<'a>(steps: &Steps<'a>, name: &str) -> Option<&'a StackSecret> {
    steps.items.iter().copied().find_map(|item| {
        let Content::Secret(secret) = &item.content else { return None };
        (secret.spec.kind == SecretKind::Secret && secret.spec.name == name).then_some(&**secret)
    })
}

/// Returns the volumes of the `services` that should start with data but don't have it yet. A
/// rollback does not wait for them.
fn unfilled<'a>(state: &'a State, stack: &Stack, services: &[&StackService]) -> Vec<&'a Volume> {
    let unfilled = state.volumes().filter(|volume| {
        let mut names = services.iter().flat_map(|service| service.spec.volumes.keys());
        volume.status.awaits_data
            && volume.used_by.is_empty()
            && stack.current.restores.is_none()
            && names.any(|name| is_meant(&stack.name, name, volume))
    });
    unfilled.map(|volume| &**volume).collect()
}

/// Whether a `name` in a spec of the stack, which may have placeholders, stands for the volume.
fn is_meant(stack: &str, name: &str, volume: &Volume) -> bool {
    match name.split_once("{{") {
        Some((start, _)) => volume.name.starts_with(start) && volume.stack() == Some(stack),
        None => volume.name == name,
    }
}

fn is_new(state: &State, name: &str) -> bool {
    state.volumes().all(|volume| volume.name != name || restore_error(volume).is_some())
}

/// Returns why the volume's initial restore failed.
fn restore_error(volume: &Volume) -> Option<&str> {
    let status = &volume.status;
    let last = status.last_operation.as_ref().filter(|_| status.operation.is_none())?;
    let is_first = volume.epoch == 1 && status.awaits_data && !volume.materialized;
    last.error.as_deref().filter(|_| is_first && matches!(last.source, DataSource::Backup { .. }))
}
