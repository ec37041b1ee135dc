//! The credentials of backup repositories, and which nodes may receive them.
//!
//! Workers receive the credentials of their volumes' repositories. The repository for the cluster
//! state contains the CA key and all secrets, so it must not share its location or its password
//! with a volume repository.

use super::state::State;
use shoal_model::Secret;
use shoal_model::cluster::level;
use shoal_model::secret::SecretKind;
use shoal_model::volume::credentials::{
    Credentials, InvalidCredentials, PASSWORD, SSH_KNOWN_HOSTS,
};
use shoal_model::volume::place::{PlaceError, RepositoryLocation, is_same_place};
use shoal_model::volume::{DataSource, Repository};

const WHY_APART: &str =
    "workers can open volume backups, and cluster backups contain the cluster's keys";

/// Why a repository can't be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RepositoryError {
    #[error("invalid location of a repository: {why}")]
    Location { why: PlaceError },
    #[error(
        "secret `{shown}` does not exist: create it with `shoal secret create {shown} FILE`, from \
         a file with the line {PASSWORD}=…"
    )]
    NoSecret { shown: String },
    #[error("secret `{shown}` can't open a repository: {why}")]
    Credentials { shown: String, why: InvalidCredentials },
    #[error(
        "secret `{secret}` can't open an SFTP repository: it needs a line {SSH_KNOWN_HOSTS}=… from \
         `ssh-keyscan`, and then a private key"
    )]
    NoSshKey { secret: String },
    #[error("not every node can use a `rest:` repository yet: upgrade all nodes first")]
    RestTooEarly,
    #[error(
        "`{location}` can't store backups of both volumes and the cluster's state ({WHY_APART}): \
         use another location"
    )]
    SameLocation { location: String },
    #[error(
        "secret `{of_volume}` of a volume and secret `{of_cluster}` of the cluster's state have \
         the same password ({WHY_APART}): use a secret with another {PASSWORD}"
    )]
    SamePassword { of_volume: String, of_cluster: String },
}

impl State {
    /// Returns the credentials of a volume's backup repository, which any node may receive.
    ///
    /// # Errors
    /// The location or the secret is wrong.
    pub fn volume_credentials(
        &self,
        repository: &Repository,
    ) -> Result<Credentials, RepositoryError> {
        let credentials = self.credentials_of(repository)?;
        match self.cluster().and_then(|cluster| cluster.backup_policy.as_ref()) {
            Some(policy) => self.keep_apart(&policy.repository, repository).map(|()| credentials),
            None => Ok(credentials),
        }
    }

    /// The credentials of any repository. Only a manager may receive them.
    ///
    /// # Errors
    /// The location or the secret is wrong.
    pub fn credentials_of(&self, repository: &Repository) -> Result<Credentials, RepositoryError> {
        let place = RepositoryLocation::parse(&repository.location);
        let place = place.map_err(|why| RepositoryError::Location { why })?;
        if place == RepositoryLocation::Rest && self.feature_level() < level::V0_3 {
            return Err(RepositoryError::RestTooEarly);
        }
        let credentials = self.credentials_in(&repository.secret)?;
        let secret = &repository.secret;
        let has_ssh =
            credentials.ssh_key.is_some() && credentials.variables.0.contains_key(SSH_KNOWN_HOSTS);
        if matches!(place, RepositoryLocation::Sftp { .. }) && !has_ssh {
            return Err(RepositoryError::NoSshKey { secret: secret.clone() });
        }
        Ok(credentials)
    }

    /// Checks that the cluster state may be backed up to the repository `own`.
    pub fn check_cluster_repository(&self, own: &Repository) -> Result<(), RepositoryError> {
        self.credentials_of(own)?;
        let declared = self.services().flat_map(|service| service.spec.volumes.values());
        let policies = self.volumes().map(|it| &it.policy).chain(declared);
        let restored =
            self.volumes().filter_map(|volume| match &volume.status.operation.as_ref()?.source {
                DataSource::Backup { repository, .. } => Some(repository),
                DataSource::Holder
                | DataSource::Copy
                | DataSource::Empty
                | DataSource::Local(_) => None,
            });
        let written = policies.filter_map(|policy| Some(&policy.backup.as_ref()?.repository));
        written.chain(restored).try_for_each(|other| self.keep_apart(own, other))
    }

    fn keep_apart(&self, cluster: &Repository, volume: &Repository) -> Result<(), RepositoryError> {
        if is_same_place(&cluster.location, &volume.location) {
            return Err(RepositoryError::SameLocation { location: volume.location.clone() });
        }
        let password = |repository: &Repository| {
            self.credentials_in(&repository.secret).ok()?.variables.0.remove(PASSWORD)
        };
        if cluster.secret == volume.secret
            || password(cluster).is_some_and(|it| Some(it) == password(volume))
        {
            return Err(RepositoryError::SamePassword {
                of_volume: volume.secret.clone(),
                of_cluster: cluster.secret.clone(),
            });
        }
        Ok(())
    }

    /// Whether `data` would change or remove the password in a secret that unlocks repositories.
    pub fn changes_backup_password(&self, secret: &Secret, data: &[u8]) -> bool {
        let password = |data: &[u8]| Credentials::parse(data).ok()?.variables.0.remove(PASSWORD);
        password(&secret.newest.data.0).is_some_and(|old| Some(old) != password(data))
            && self.backup_secret_user(secret).is_some()
    }

    fn credentials_in(&self, name: &str) -> Result<Credentials, RepositoryError> {
        let shown = || name.escape_debug().to_string();
        let secret = self
            .secret_by_name(SecretKind::Secret, name)
            .ok_or_else(|| RepositoryError::NoSecret { shown: shown() })?;
        Credentials::parse(&secret.newest.data.0)
            .map_err(|why| RepositoryError::Credentials { shown: shown(), why })
    }
}
