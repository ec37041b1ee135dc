//! Previews: stacks that expire, and whose data is deleted with them.
//!
//! A preview usually deploys a real stack's file under another name, and that file may refer to the
//! real data. So a preview mounts only volumes that it has created itself, and writes to no backup
//! repository. An existing stack can never become a preview.

use crate::Failure;
use shoal_model::control::request::DeployStack;
use shoal_model::spec::{Mount, MountKind};
use shoal_model::stack::{DeploymentState, Expiry, PREVIEW_LABEL, Stack};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::volume::VolumePolicy;
use shoal_model::{Labels, Service, ServiceSpec, StackId, Timestamp, Volume};
use shoal_store::State;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The lifetimes that a preview may have: from a second to a year.
const LIFETIMES_MS: RangeInclusive<u64> = 1_000..=366 * 24 * 3_600_000;

/// A preview lasts at least this long after a recovery of the cluster.
const RECOVERED_LIFETIME_MIN: Duration = Duration::from_secs(24 * 3_600);

/// Returns the id that the stack will have after the request is committed. `None` if it will not be
/// a preview.
pub fn id_after(state: &State, request: &DeployStack) -> Option<StackId> {
    match state.stack_by_name(&request.name) {
        Some(stack) => stack.expiry.map(|_| stack.id),
        None => request.options.expires_after_ms.map(|_| StackId::from_bits(request.id.bits())),
    }
}

/// The expiry of the stack once the request is committed. Each deployment of a preview begins its
/// lifetime anew.
///
/// # Errors
/// The request would add an expiry to an existing stack that has none, or the preview is being
/// removed.
pub(crate) fn expiry_after(
    state: &State,
    request: &DeployStack,
    now: Timestamp,
) -> Result<Option<Expiry>, Failure> {
    let name = &request.name;
    let before = state.stack_by_name(name);
    let present = before.and_then(|stack| stack.expiry);
    if present.is_some_and(|expiry| expiry.is_removing) {
        return Err(being_removed(state, name));
    }
    let kept = present.map(|expiry| expiry.lifetime_ms);
    let Some(lifetime_ms) = request.options.expires_after_ms.or(kept) else { return Ok(None) };
    if !LIFETIMES_MS.contains(&lifetime_ms) {
        return Err(Failure::invalid(
            "`--expires`: the lifetime of a preview must be between a second and a year",
        ));
    }
    if present.is_none() && (before.is_some() || has_objects(state, name)) {
        return Err(Failure::precondition(format!(
            "stack `{name}` exists, and was not created with an expiry: give the preview another name"
        )));
    }
    let at = now.plus(Duration::from_millis(lifetime_ms));
    Ok(Some(Expiry::new(lifetime_ms, at)))
}

/// Whether any service, network or secret belongs to the stack. The Docker CLI creates a stack's
/// objects, but no stack record.
fn has_objects(state: &State, name: &str) -> bool {
    let services = state.services().map(|service| service.stack());
    let networks = state.networks().map(|network| network.stack());
    let secrets = state.secrets().map(|secret| secret.stack());
    services.chain(networks).chain(secrets).any(|stack| stack == Some(name))
}

fn being_removed(state: &State, name: &str) -> Failure {
    let own = state.volumes().filter(|volume| volume.stack() == Some(name));
    let mut silent = own.map(|volume| volume.node_id).filter(|id| state.ready_node(*id).is_none());
    let way_out = match silent.next().map(|id| state.node_name(id)) {
        Some(node) => {
            format!(
                "it has data on node `{node}`, which is down: bring the node back, or use another \
                 name"
            )
        }
        None => "deploy again when the removal has finished".to_owned(),
    };
    Failure::precondition(format!("preview `{name}` is being removed; {way_out}"))
}

/// Returns the write that starts removing a preview, and ends its deployment. `None` if there is no
/// removal to start.
pub fn begin_removal(stack: &Stack, has_expired: bool) -> Option<StoreAction> {
    let expiry = stack.expiry.filter(|expiry| !expiry.is_removing)?;
    let mut stack = stack.clone();
    stack.expiry = Some(Expiry { is_removing: true, has_expired, ..expiry });
    if stack.current.state.is_running() {
        stack.current.state = DeploymentState::Failed;
        stack.deployment.error = Some("the preview has expired, or was removed".to_owned());
    }
    Some(StoreAction::Update(Object::Stack(Box::new(stack))))
}

/// Returns the change to a preview after the cluster was recovered from a state that may be weeks
/// old. The preview may have been extended since, or its name may now belong to another stack. So
/// its lifetime restarts, even if it was being removed. The removal of any other stack is stopped
/// too.
pub fn after_recovery(stack: &Stack, now: Timestamp) -> Option<StoreAction> {
    if stack.is_removing {
        let stack = Stack { is_removing: false, ..stack.clone() };
        return Some(StoreAction::Update(Object::Stack(Box::new(stack))));
    }
    let Expiry { lifetime_ms, at, .. } = stack.expiry?;
    let lifetime = Duration::from_millis(lifetime_ms).max(RECOVERED_LIFETIME_MIN);
    let expiry = Some(Expiry::new(lifetime_ms, at.max(now.plus(lifetime))));
    Some(StoreAction::Update(Object::Stack(Box::new(Stack { expiry, ..stack.clone() }))))
}

/// Returns the spec as the preview `id` runs it: without backups, and with the mark that identifies
/// the volumes it creates.
pub fn adapted(id: StackId, spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    spec.volumes.values_mut().for_each(|policy| policy.backup = None);
    spec.volumes.retain(|_, policy| *policy != VolumePolicy::default());
    for mount in &mut spec.task.container.mounts {
        if let MountKind::Volume { name, labels, .. } = &mut mount.kind
            && !name.is_empty()
        {
            labels.insert(PREVIEW_LABEL.to_owned(), id.to_string());
        }
    }
    spec
}

/// Returns warnings about what [`adapted`] removes from the spec.
pub(crate) fn warnings(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    let backed_up = spec.volumes.iter().filter(|(_, policy)| policy.backup.is_some());
    backed_up.map(|(name, _)| format!("volume `{name}` is not backed up: previews have no backups"))
}

/// Whether the preview created this volume. The data in it may still have come from elsewhere.
pub(crate) fn has_made(stack: &Stack, volume: &Volume) -> bool {
    stack.expiry.is_some()
        && volume.stack() == Some(&stack.name)
        && is_marked(stack.id, &volume.labels)
}

/// Returns the preview that created this volume.
pub fn maker<'a>(state: &'a State, volume: &Volume) -> Option<&'a Stack> {
    state.stack_by_name(volume.stack()?).filter(|stack| has_made(stack, volume))
}

/// Records that the volume has, or may have, received data from elsewhere. If it belongs to a
/// preview, it is then kept when the preview is removed.
pub fn note_foreign_data(state: &State, volume: &mut Volume) {
    volume.status.has_foreign_data |= maker(state, volume).is_some();
}

fn is_marked(id: StackId, labels: &Labels) -> bool {
    labels.get(PREVIEW_LABEL).is_some_and(|mark| *mark == id.to_string())
}

/// Returns the services outside the stack that are not being removed.
pub(crate) fn outsiders<'a>(state: &'a State, stack: &'a str) -> impl Iterator<Item = &'a Service> {
    let all = state.services().map(|service| &**service);
    all.filter(move |service| !service.pending_delete && service.stack() != Some(stack))
}

/// Whether the volume name `pattern`, which may have placeholders, can expand to `name`.
pub(crate) fn may_name(pattern: &str, name: &str) -> bool {
    pattern.split_once("{{").map_or(pattern == name, |(start, _)| name.starts_with(start))
}

/// Checks the spec of a service, if its stack is a preview.
pub(crate) fn check_member(
    state: &State,
    stack: Option<&str>,
    spec: &ServiceSpec,
) -> Result<(), Failure> {
    let stack = stack.and_then(|name| state.stack_by_name(name));
    let preview = stack.filter(|stack| stack.expiry.is_some());
    preview.map_or(Ok(()), |stack| check_spec(state, &stack.name, stack.id, spec))
}

/// Rejects a spec with which the preview `stack` would make backups, or access data that it did not
/// create.
pub fn check_spec(
    state: &State,
    stack: &str,
    id: StackId,
    spec: &ServiceSpec,
) -> Result<(), Failure> {
    if let Some((name, _)) = spec.volumes.iter().find(|(_, policy)| policy.backup.is_some()) {
        return Err(no_backups(name, stack));
    }
    let mut mounts = spec.task.container.mounts.iter();
    let refusal = mounts.find_map(|mount| mount_refusal(state, stack, id, mount));
    refusal.map_or(Ok(()), |refusal| Err(Failure::precondition(refusal)))
}

/// Refuses backups for a volume of a preview.
pub fn check_policy(state: &State, volume: &Volume, policy: &VolumePolicy) -> Result<(), Failure> {
    match maker(state, volume).filter(|_| policy.backup.is_some()) {
        Some(stack) => Err(no_backups(&volume.name, &stack.name)),
        None => Ok(()),
    }
}

fn no_backups(volume: &str, stack: &str) -> Failure {
    Failure::precondition(format!(
        "volume `{volume}` belongs to the preview `{stack}`, and previews have no backups: keep \
         important data in a stack without `--expires`"
    ))
}

fn mount_refusal(state: &State, stack: &str, id: StackId, mount: &Mount) -> Option<String> {
    let foreign_mounts =
        || outsiders(state, stack).flat_map(|service| &service.spec.task.container.mounts);
    match &mount.kind {
        MountKind::Tmpfs { .. } => None,
        MountKind::Bind { source, .. } => {
            let is_written = |other: &Mount| {
                matches!(&other.kind, MountKind::Bind { source: theirs, .. } if theirs == source)
                    && !other.read_only
            };
            (!mount.read_only && foreign_mounts().any(is_written)).then(|| {
                format!(
                    "a preview may not write to `{source}`, because a service of another stack \
                     writes to it: mount it read-only, or use a volume"
                )
            })
        }
        MountKind::Volume { name, options, labels, .. } => {
            let is_mounted_outside = |other: &Mount| matches!(&other.kind, MountKind::Volume { name: theirs, .. } if may_name(name, theirs));
            let is_own = |volume: &&std::sync::Arc<Volume>| is_marked(id, &volume.labels);
            let existing: Vec<_> =
                state.volumes().filter(|volume| may_name(name, &volume.name)).collect();
            let why = if mount.plugin().is_some() || options.contains_key("device") {
                "its data is not on the node, and may belong to another stack: remove its driver \
                 and driver options"
            } else if name.is_empty() {
                return None;
            } else if !name.starts_with(&format!("{stack}_")) {
                "its name does not begin with the stack's name: remove its `name` and `external` \
                 keys"
            } else if !existing.iter().all(is_own)
                || (existing.is_empty() && foreign_mounts().any(is_mounted_outside))
            {
                "it existed before the preview: give the preview another name"
            } else if !is_marked(id, labels) {
                "it is not in the stack's file: add it there, and run `shoal stack deploy`"
            } else {
                return None;
            };
            Some(format!(
                "a preview may mount only volumes that it creates; it can't mount `{name}`, \
                 because {why}"
            ))
        }
    }
}
