//! Volumes and their backups.
//!
//! Checks volumes. A mount uses whichever volume has that name on the node, even one unknown to the
//! cluster. So the name is always checked, not just which stack the existing volumes belong to.

use super::check::Check;
use super::neighbours::with_service_name;
use shoal_model::access::allowance::Allowed;
use shoal_model::is_named_after;
use shoal_model::secret::SecretKind;
use shoal_model::volume::place::RepositoryLocation;
use shoal_model::volume::{
    BackupPolicy, CopyPolicy, Repository, Retention, Snapshots, VolumePolicy,
};

impl Check<'_> {
    /// Checks the name of a volume that is created, or whose backups are read.
    pub(crate) fn volume(&mut self, name: &str) {
        self.begin("volume", name);
        self.managed_volume("Name", name);
    }

    /// Checks the names of volumes that `service` mounts.
    pub(crate) fn mounted_volumes<'n>(
        &mut self,
        service: &str,
        names: impl Iterator<Item = &'n str>,
    ) {
        self.begin("service", service);
        names.for_each(|name| self.mounted_volume(name, service));
    }

    /// Checks the new settings of a volume.
    pub(crate) fn volume_policy(&mut self, name: &str, policy: &VolumePolicy) {
        self.volume(name);
        self.policy(name, policy);
    }

    /// Checks a repository from which the backups of a volume are read.
    pub(crate) fn repository(&mut self, volume: &str, repository: &Repository) {
        self.volume(volume);
        self.backup_place(volume, repository);
    }

    /// Checks what `service` declares for a volume that it mounts.
    pub(super) fn declared_policy(&mut self, name: &str, service: &str, policy: &VolumePolicy) {
        if !self.is_stored() {
            let name = with_service_name(name, service);
            self.managed_volume("Volumes", &name);
            // The leader drops or refuses the backups that a preview declares.
            if !self.is_preview {
                self.policy(&name, policy);
            }
        }
    }

    pub(super) fn mounted_volume(&mut self, name: &str, service: &str) {
        let name = with_service_name(name, service);
        if self.is_own_volume(&name) {
            return;
        }
        let problem = self.volume_problem(&name);
        if name.contains("{{") {
            self.refuse("Mounts", problem);
        } else {
            self.require_allowed(&Allowed::Volume(name), "Mounts", problem);
        }
    }

    /// Checks that the stack may back up or restore the volume. Another stack's volume may be
    /// mounted if that is allowed, but never backed up or restored.
    fn managed_volume(&mut self, field: &str, name: &str) {
        let is_adopted = || {
            let mut namesakes = self.state.volumes().filter(|volume| volume.name == name);
            self.allowed.contains(&&Allowed::Volume(name.to_owned()))
                && self.neighbours.volumes().own.contains(name)
                && namesakes.all(|volume| self.is_own(volume.stack()))
        };
        if !self.is_own_volume(name) && !is_adopted() {
            self.refuse(field, self.volume_problem(name));
        }
    }

    /// Whether every volume that the name can expand to belongs to the stack and has no driver or
    /// options.
    fn is_own_volume(&self, name: &str) -> bool {
        let neighbours = &self.neighbours;
        if let Some((start, _)) = name.split_once("{{") {
            return is_named_after(start, self.stack) && !neighbours.has_foreign_volume_from(start);
        }
        let is_free = || self.is_own_name(name) && !neighbours.is_mounted(name);
        is_named_after(name, self.stack)
            && !neighbours.volumes().closed.contains(name)
            && (neighbours.volumes().own.contains(name) || is_free())
    }

    fn volume_problem(&self, name: &str) -> String {
        let stack = self.stack;
        if !is_named_after(name, stack) {
            format!("the name of volume `{name}` does not begin with `{stack}_`")
        } else if name.contains("{{") {
            format!(
                "`{name}` could match a volume outside of the stack: put more of the name before \
                 the placeholder"
            )
        } else {
            format!("volume `{name}` does not belong to the stack, or has a driver or options")
        }
    }

    fn policy(&mut self, volume: &str, policy: &VolumePolicy) {
        // Copies and snapshots stay in the data roots of the cluster's nodes.
        let VolumePolicy { backup, copies, snapshots, apart: _, one_writer: _, off: _ } = policy;
        let (Snapshots::Unset | Snapshots::Off | Snapshots::On { size_bytes: _ }) = snapshots;
        let (None
        | Some(CopyPolicy {
            count: _,
            every: _,
            size_bytes: _,
            bytes_per_second_max: _,
            failover_within: _,
        })) = copies;
        let Some(backup) = backup else { return };
        let BackupPolicy {
            repository,
            before,
            after,
            verify,
            // These settings affect only the volume's own backups, and existing backups keep their
            // retention time.
            keep:
                Retention { last: _, hourly: _, daily: _, weekly: _, monthly: _, yearly: _, all_for: _ },
            schedule: _,
            pause_max: _,
            verify_every: _,
            check_every: _,
            size_bytes_min: _,
        } = backup;
        self.backup_place(volume, repository);
        // The commands run in any task that mounts the volume.
        let has_command = before.is_some() || after.is_some() || verify.is_some();
        let what = "set backup commands for a volume that another stack also mounts";
        self.admins_only(has_command && self.neighbours.is_mounted(volume), "Backup", what);
    }

    /// Checks that the stack may use this repository for the volume's backups. A node's daemon
    /// writes to the location as root, or connects to it with the secret.
    fn backup_place(&mut self, volume: &str, repository: &Repository) {
        let Repository { location, secret } = repository;
        let has_it = |policy: &VolumePolicy| {
            policy.backup.as_ref().is_some_and(|backup| backup.repository == *repository)
        };
        let mut own = self.state.volumes().filter(|found| found.name == volume);
        if own.any(|found| self.is_own(found.stack()) && has_it(&found.policy)) {
            return;
        }
        if let Err(why) = RepositoryLocation::parse(location) {
            return self.refuse("Backup.To", why);
        }
        // If the stack already has keys for this repository, it may also use them for another
        // volume.
        let can_read = self.may_use_secret(SecretKind::Secret, secret)
            || crate::access::backup_keys::repositories(self.state, self.stack)
                .contains(&repository);
        // Check the secret as well as the location. With a password of its own choice, a deployer
        // could create the very repository that an admin grants.
        let is_allowed = self.allowed.iter().any(|entry| {
            matches!(entry, Allowed::Backup { location: allowed, secret: lent }
                if allowed == location && lent.as_ref().map_or(can_read, |lent| lent == secret))
        });
        let lent = self.allowed.iter().find_map(|entry| match entry {
            Allowed::Backup { location: allowed, secret } if allowed == location => secret.clone(),
            _ => None,
        });
        if let Some(lent) = lent.filter(|_| !is_allowed) {
            let problem = format!(
                "the backups in `{location}` use secret `{lent}`: specify that secret instead of \
                 `{secret}`"
            );
            self.refuse("Backup.Secret", problem);
        } else if !is_allowed {
            let problem =
                format!("the stack may not have backups in `{location}` with secret `{secret}`");
            let secret = (!can_read).then(|| secret.clone());
            let entry = Allowed::Backup { location: location.clone(), secret };
            self.require_allowed(&entry, "Backup.To", problem);
        }
    }
}
