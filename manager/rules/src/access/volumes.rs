//! Authorises a deployer's requests about volumes and their backups.
//!
//! Only admins can declare a primary node switched off or adopt existing data, since these make
//! claims about a machine or refer to its paths.

use super::sight::{Sight, needs_admin};
use crate::Failure;
use crate::validate::preview::{may_name, outsiders};
use shoal_model::access::Role;
use shoal_model::access::allowance::Allowed;
use shoal_model::control::request::{BackUpVolume, ReplaceVolumeData, RestoreVolumes};
use shoal_model::rpc::ErrorCode;
use shoal_model::volume::restore::{Goal, NamedVolume};
use shoal_model::volume::status::BackupChoice;
use shoal_model::volume::{DataSource, Repository, VolumePolicy, sharing};
use shoal_model::{NodeId, Volume, VolumeId, is_named_after};

/// Checks that the caller may change a volume, and returns it with its stack.
pub(super) fn open(sight: Sight<'_>, id: VolumeId) -> Result<(&Volume, &str), Failure> {
    let volume = sight.volume(id)?;
    let stack = sight.open(volume.stack())?;
    refuse_shared(sight, volume, stack)?;
    Ok((volume, stack))
}

/// Checks that the caller may remove a volume. One with a driver or options needs an admin: the
/// node may keep a volume that the cluster forgets, and a later mount would then get its driver and
/// options unchecked.
pub(super) fn remove(sight: Sight<'_>, id: VolumeId) -> Result<(), Failure> {
    let (volume, _) = open(sight, id)?;
    if sharing::is_local_driver(&volume.driver) && volume.options.is_empty() {
        return Ok(());
    }
    Err(needs_admin(format_args!("volume `{}` has a driver or options", volume.name)))
}

/// Refuses a volume that is also used outside of `stack`, because an operation stops the tasks that
/// mount the volume, and the commands of its policy run in them.
pub(super) fn refuse_shared(sight: Sight<'_>, volume: &Volume, stack: &str) -> Result<(), Failure> {
    let state = sight.state;
    let mut names = outsiders(state, stack).flat_map(|other| other.spec.task.named_volumes());
    let claimants = state.volume_claimants(volume);
    if names.any(|name| may_name(name, &volume.name))
        || state.volume_tasks(volume.id).any(|task| task.stack() != Some(stack))
        || claimants.iter().any(|(service, _)| service.stack() != Some(stack))
    {
        let name = &volume.name;
        return Err(needs_admin(format_args!("volume `{name}` is also used outside of its stack")));
    }
    Ok(())
}

pub(super) fn set_policy(
    sight: Sight<'_>,
    id: VolumeId,
    policy: &VolumePolicy,
) -> Result<(), Failure> {
    let (volume, stack) = open(sight, id)?;
    // Backups that an admin has set up don't prevent a deployer from changing the rest of the
    // policy.
    let mut changed = policy.clone();
    changed.backup.take_if(|_| policy.backup == volume.policy.backup);
    sight.check(stack, |check| check.volume_policy(&volume.name, &changed))
}

pub(super) fn back_up(sight: Sight<'_>, request: &BackUpVolume) -> Result<(), Failure> {
    open(sight, request.volume_id)?;
    if request.applies_to_earlier {
        return Err(needs_admin("`--apply-to-earlier` removes backups before they expire"));
    }
    Ok(())
}

pub(super) fn replace(sight: Sight<'_>, request: &ReplaceVolumeData) -> Result<(), Failure> {
    open(sight, request.volume_id)?;
    refuse_declaration(request.holder_is_off)?;
    match request.source {
        DataSource::Holder | DataSource::Copy | DataSource::Empty => Ok(()),
        DataSource::Backup { .. } => Err(needs_admin(
            "unlike `shoal volume restore`, this request does not check whose backup it restores",
        )),
        DataSource::Local(_) => {
            Err(needs_admin("this request uses data directly from a node's disk"))
        }
    }
}

/// Authorises a restore request. The leader later adds the other volumes in the group and chooses
/// the backups, and [`check_restore`] checks those choices when they are written.
pub(super) fn restore(sight: Sight<'_>, request: &RestoreVolumes) -> Result<(), Failure> {
    let (source, target) = match &request.goal {
        Goal::Group(named) | Goal::Only(named) | Goal::Choice(named) => (named, named),
        Goal::Into { source, target } => (source, target),
        Goal::All => return Err(needs_admin("this request restores the volumes of all stacks")),
    };
    let source = record_of(sight, source)?;
    let stack = sight.state.stack_for_volume(&source);
    if sight.state.volume(source.id).is_none() && (stack.is_none() || !sight.sees(stack)) {
        let message = format!(
            "permission denied: none of your stacks has a volume `{}`, and only an admin can read \
             the backups of a removed volume; deploy its stack first",
            source.name
        );
        return Err(Failure::new(ErrorCode::PermissionDenied, message));
    }
    let stack = sight.open(stack)?;
    refuse_declaration(request.holder_is_off)?;
    check_repository(sight, &source, stack, &request.repository)?;
    let target = record_of(sight, target)?;
    if sight.state.volume(target.id).is_none() {
        return sight.check(stack, |check| check.volume(&target.name));
    }
    if open(sight, target.id)?.1 != stack {
        return Err(needs_admin("the two volumes belong to different stacks"));
    }
    Ok(())
}

/// Returns the stored volume if `named` has an id, or else a placeholder record that contains only
/// the name.
pub(super) fn record_of(sight: Sight<'_>, named: &NamedVolume) -> Result<Volume, Failure> {
    match named.id {
        Some(id) => sight.volume(id).cloned(),
        None => Ok(Volume::new(VolumeId::MIN, named.name.clone(), NodeId::MIN)),
    }
}

/// Checks that a backup being restored to a volume in `stack` belongs to that stack. Several stacks
/// may share a repository.
pub(super) fn check_restore(
    sight: Sight<'_>,
    stack: &str,
    choice: &BackupChoice,
) -> Result<(), Failure> {
    if is_backup_of(sight, stack, &choice.volume, choice.volume_id) {
        return Ok(());
    }
    Err(needs_admin("the backup is of a volume outside of the stack"))
}

/// Whether a backup of the volume with this name and id has data of `stack`. The volume may be
/// gone.
pub(super) fn is_backup_of(
    sight: Sight<'_>,
    stack: &str,
    name: &str,
    id: Option<VolumeId>,
) -> bool {
    let is_meant = |volume: &Volume| volume.name == name || Some(volume.id) == id;
    let known: Vec<_> = sight.state.volumes().filter(|volume| is_meant(volume)).collect();
    let is_closer = |other: &str| other.len() > stack.len() && is_named_after(name, other);
    // The id alone is not enough: a restore can give a new volume the id of a deleted one.
    let has_name = known.iter().any(|volume| volume.name == name)
        || (is_named_after(name, stack)
            && !sight.state.stacks().any(|other| is_closer(&other.name)));
    has_name && known.iter().all(|volume| volume.stack() == Some(stack))
}

/// Checks that the caller may use a backup repository. A manager's daemon uses the repository's
/// credentials to list the backups for the caller, and never reveals them.
pub(super) fn use_repository(sight: Sight<'_>, repository: &Repository) -> Result<(), Failure> {
    sight.require_anywhere(Role::Deployer)?;
    let state = sight.state;
    let is_own = |stack: Option<&str>| sight.deploys(stack);
    let has_it = state.volumes().filter(|volume| is_own(volume.stack())).any(|volume| {
        volume
            .stack()
            .is_some_and(|stack| check_repository(sight, volume, stack, repository).is_ok())
    });
    // Also check the service specs, because only they still refer to the repository after the
    // volumes have been lost.
    let declares_it = || {
        let own = state.live_services().filter(|service| is_own(service.stack()));
        let mut policies = own.flat_map(|service| service.spec.volumes.values());
        policies.any(|policy| writes_to(policy, repository))
    };
    if has_it || declares_it() || is_lent(sight, repository) {
        return Ok(());
    }
    Err(needs_admin("no volume of your stacks may use that repository"))
}

/// Whether an admin has granted the repository to a stack of the caller, which need not exist yet.
fn is_lent(sight: Sight<'_>, repository: &Repository) -> bool {
    let Repository { location, secret } = repository.clone();
    let entry = Allowed::Backup { location, secret: Some(secret) };
    let granted = sight.access.grants().iter().flat_map(|grant| &grant.stacks);
    let patterns = granted.chain(sight.state.allowances().map(|allowance| &allowance.stacks));
    // If any name matches both patterns, then the literal prefix of one of them matches both.
    patterns.map(|pattern| pattern.as_str().trim_end_matches('*')).any(|stack| {
        sight.deploys(Some(stack)) && sight.state.allowed_to(stack).any(|other| *other == entry)
    })
}

fn check_repository(
    sight: Sight<'_>,
    volume: &Volume,
    stack: &str,
    repository: &Repository,
) -> Result<(), Failure> {
    if writes_to(&volume.policy, repository) {
        return Ok(());
    }
    sight.check(stack, |check| check.repository(&volume.name, repository))
}

fn writes_to(policy: &VolumePolicy, repository: &Repository) -> bool {
    policy.backup.as_ref().is_some_and(|backup| backup.repository == *repository)
}

fn refuse_declaration(holder_is_off: bool) -> Result<(), Failure> {
    if holder_is_off {
        Err(needs_admin("`--node-is-off` declares that a machine is switched off"))
    } else {
        Ok(())
    }
}
