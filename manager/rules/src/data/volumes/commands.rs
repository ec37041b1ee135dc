//! Decides whether backup commands set by a deployer may run. Does no I/O.
//!
//! The commands are stored with the volume, so they outlive the spec for which they were allowed.
//! They must not run in a task to which an admin has since given more privileges than a deployer
//! may have, unless that task's service spec declares them too.

use crate::access::{Later, is_confined};
use shoal_model::Volume;
use shoal_model::volume::{VolumePolicy, declaration};
use shoal_store::State;

/// When a command runs.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Hook {
    Before,
    After,
    Verify,
}

/// A command that may not run.
#[derive(Debug, thiserror::Error)]
#[error(
    "its `{flag}` command was set by a deployer, but service `{service}` now has more rights than \
     a deployer. As an admin, review the commands with `shoal volume inspect --cluster {volume}`; \
     then declare them in `x-backup`, or remove them all and set them again"
)]
pub struct HeldCommand {
    flag: &'static str,
    service: String,
    volume: String,
}

impl Hook {
    const ALL: [Self; 3] = [Self::Before, Self::After, Self::Verify];

    fn command(self, policy: &VolumePolicy) -> Option<&str> {
        let backup = policy.backup.as_ref()?;
        match self {
            Self::Before => backup.before.as_deref(),
            Self::After => backup.after.as_deref(),
            Self::Verify => backup.verify.as_deref(),
        }
    }

    const fn flag(self) -> &'static str {
        match self {
            Self::Before => "--before",
            Self::After => "--after",
            Self::Verify => "--verify",
        }
    }
}

/// Whether a command in `policy` may have been set by a deployer, once `policy` is applied to the
/// volume.
pub(super) fn has_deployers(volume: &Volume, policy: &VolumePolicy, is_by_deployer: bool) -> bool {
    let mut set = Hook::ALL.into_iter().filter(|hook| hook.command(policy).is_some());
    set.any(|hook| {
        let is_kept = hook.command(policy) == hook.command(&volume.policy);
        if is_kept { volume.status.has_deployers_commands } else { is_by_deployer }
    })
}

/// Whether the declarations in the services of the volume's stack may have been written by a
/// deployer.
pub fn is_declared_by_deployer(state: &State, volume: &Volume) -> bool {
    let mut services = volume.stack().into_iter().flat_map(|stack| state.services_of_stack(stack));
    let later = Later::new(state);
    services
        .any(|service| !service.spec.volumes.is_empty() && later.has_deployers_settings(service))
}

/// Checks that the pre-backup and post-backup commands may run.
pub fn check_backup(state: &State, volume: &Volume) -> Result<(), HeldCommand> {
    check(state, volume, Hook::Before).and_then(|()| check(state, volume, Hook::After))
}

/// Checks that the command may run in each task that mounts the volume, or is going to.
pub(crate) fn check(state: &State, volume: &Volume, hook: Hook) -> Result<(), HeldCommand> {
    let command = hook.command(&volume.policy);
    if command.is_none() || !volume.status.has_deployers_commands {
        return Ok(());
    }
    let claimants = state.volume_claimants(volume).into_iter().map(|(_, task)| task);
    for task in claimants.chain(state.volume_tasks(volume.id).map(|task| &**task)) {
        let declared = state.service(task.service_id).and_then(|service| {
            hook.command(declaration(&service.spec.volumes, service, task, &volume.name)?)
        });
        if declared != command && !volume.stack().is_some_and(|own| is_confined(state, own, task)) {
            let (service, volume) = (task.service_name.clone(), volume.name.clone());
            return Err(HeldCommand { flag: hook.flag(), service, volume });
        }
    }
    Ok(())
}
