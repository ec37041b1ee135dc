//! Volumes of the cluster: list, removal, policies and backups.

use super::handler::{Call, Handler};
use shoal_model::Volume;
use shoal_model::control::request::{
    AcceptBackups, BackUpVolume, CheckRepository, GetBackupCredentials, ListVolumes, RemoveVolume,
    UpdateVolume,
};
use shoal_model::volume::credentials::Credentials;
use shoal_rules::Failure;
use shoal_rules::data::volumes::failover::with_outcome;
use shoal_rules::data::volumes::hold::accept;
use shoal_rules::requests::volume::{
    backup, backup_credentials, policy_change, removal, repository_check, volume_to_change,
};
use shoal_store::State;

impl Handler for ListVolumes {
    async fn handle(self, call: Call<'_>) -> Result<Vec<Volume>, Failure> {
        let state = call.state;
        let now = call.context.clock.now();
        Ok(state.volumes().map(|volume| with_outcome(state, volume, now)).collect())
    }
}

/// Removing a volume keeps the primary node's directory and the retained data, as ordinary local
/// volumes. Nodes remove their copies.
impl Handler for RemoveVolume {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self { id } = self;
        let decide = |state: &State| match state.volume(id) {
            Some(volume) => Ok((vec![removal(state, volume)?], ())),
            None if call.repeated => Ok((Vec::new(), ())),
            None => Err(Failure::not_found("volume", id)),
        };
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for UpdateVolume {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let decide = |state: &State| {
            let is_missing = call.context.volume_feeds.is_missing(volume_to_change(state, &self)?);
            let (is_by_deployer, now) = (call.context.gate.is_some(), call.context.clock.now());
            Ok((policy_change(state, &self, is_missing, is_by_deployer, now)?, ()))
        };
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for BackUpVolume {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let is_by_deployer = call.context.gate.is_some();
        let decide = |state: &State| {
            Ok((backup(state, &self, is_by_deployer, call.context.clock.now())?, ()))
        };
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for CheckRepository {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let decide = |state: &State| Ok((repository_check(state, &self)?, ()));
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for AcceptBackups {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let decide = |state: &State| Ok((accept(state, &self, call.context.clock.now())?, ()));
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for GetBackupCredentials {
    async fn handle(self, call: Call<'_>) -> Result<Credentials, Failure> {
        backup_credentials(call.state, &self)
    }
}
