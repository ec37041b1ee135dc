//! The policy and the records of the backups of the cluster's own state. The leader's daemon makes them.

use super::handler::{Call, Handler};
use shoal_model::Cluster;
use shoal_model::command::{Object, StoreAction};
use shoal_model::control::request::{
    BackUpCluster, CheckClusterBackup, EndClusterBackup, EndClusterCheck, EndClusterRehearsal,
    SetClusterBackup,
};
use shoal_model::volume::checks::{Attempt, StateRehearsals};
use shoal_model::volume::status::{self, BackupRecord, Backups};
use shoal_rules::{Failure, no_cluster, validate};
use shoal_store::State;

/// Maximum bytes of a schedule's times.
const SCHEDULE_BYTES_MAX: usize = 256;

impl Handler for SetClusterBackup {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let policy = self.0.map(|it| *it);
        let now = call.context.clock.now();
        if let Some(schedule) = policy.as_ref().and_then(|policy| policy.schedule.as_ref()) {
            let invalid = |why: String| Failure::invalid(format!("`Schedule`: {why}"));
            if schedule.times.len() > SCHEDULE_BYTES_MAX {
                return Err(invalid(format!(
                    "at most {SCHEDULE_BYTES_MAX} characters are allowed"
                )));
            }
            schedule.check_times().map_err(|err| invalid(err.to_string()))?;
        }
        if let Some(policy) = &policy {
            validate::check_period("CheckEvery", policy.check_every)?;
            validate::check_period("VerifyEvery", policy.verify_every)?;
        }
        change(call, |state, cluster| {
            let before = std::mem::replace(&mut cluster.backup_policy, policy.clone());
            let own = policy.as_ref().map(|policy| &policy.repository);
            own.map_or(Ok(()), |own| state.check_cluster_repository(own))
                .map_err(Failure::invalid)?;
            // The records are about one repository.
            if before.map(|it| it.repository.location).as_ref() != own.map(|it| &it.location) {
                cluster.backups = Backups { handled_until: now, ..Backups::default() };
                cluster.rehearsals = StateRehearsals::default();
            }
            Ok(())
        })
        .await
    }
}

impl Handler for BackUpCluster {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self(id) = self;
        let now = call.context.clock.now();
        change(call, |_, cluster| {
            if cluster.backup_policy.is_none() {
                return Err(Failure::precondition(
                    "the cluster's state has no repository: name one with `shoal swarm backup --to URL`",
                ));
            }
            let backups = &mut cluster.backups;
            let ended = [backups.last_success.as_ref().map(|last_success| last_success.id), backups.last_failure.as_ref().map(|failure| failure.id)];
            if backups.wanted != Some(id) && !ended.contains(&Some(id)) {
                (backups.wanted, backups.handled_until) = (Some(id), now);
            }
            Ok(())
        })
        .await
    }
}

impl Handler for EndClusterBackup {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self { id, outcome } = self;
        let at = call.context.clock.now();
        change(call, |_, Cluster { backups, .. }| {
            if backups.wanted.take_if(|wanted| *wanted == id).is_none() {
                return Ok(());
            }
            match outcome.clone() {
                Ok(made) => backups.succeed(BackupRecord { id, at, made }),
                Err(err) => {
                    backups.last_failure = Some(status::Failure { id, at, reason: err.message })
                }
            }
            Ok(())
        })
        .await
    }
}

impl Handler for CheckClusterBackup {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self(id) = self;
        change(call, |_, cluster| {
            if cluster.backups.last_success.is_none() {
                return Err(Failure::precondition(
                    "the cluster's state has no backup to check: make one with `shoal swarm backup`",
                ));
            }
            if !cluster.backups.checks.knows(id) {
                cluster.backups.checks.wanted = Some(id);
                cluster.rehearsals.wanted = Some(id);
            }
            Ok(())
        })
        .await
    }
}

impl Handler for EndClusterCheck {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let now = call.context.clock.now();
        change(call, |_, cluster| {
            if is_backed_up_to(cluster, &self.location) {
                cluster.backups.checks.end(self.id, self.outcome.clone(), now);
            }
            Ok(())
        })
        .await
    }
}

impl Handler for EndClusterRehearsal {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self { id, location, outcome } = self;
        let at = call.context.clock.now();
        change(call, |_, cluster| {
            if is_backed_up_to(cluster, &location) {
                let rehearsals = &mut cluster.rehearsals;
                rehearsals.wanted.take_if(|wanted| *wanted == id);
                rehearsals.proved_at = outcome.is_ok().then_some(at).or(rehearsals.proved_at);
                rehearsals.last_failure =
                    outcome.clone().err().map(|err| Attempt { id, at, reason: err.message });
            }
            Ok(())
        })
        .await
    }
}

fn is_backed_up_to(cluster: &Cluster, location: &str) -> bool {
    cluster.backup_policy.as_ref().is_some_and(|policy| policy.repository.location == location)
}

/// Edits the cluster object, and writes it if that has changed anything.
pub(super) async fn change(
    call: Call<'_>,
    edit: impl Fn(&State, &mut Cluster) -> Result<(), Failure> + Send + Sync,
) -> Result<(), Failure> {
    let decide = |state: &State| {
        let stored = state.cluster().ok_or_else(no_cluster)?;
        let mut cluster = Cluster::clone(stored);
        edit(state, &mut cluster)?;
        let is_changed = cluster != **stored;
        let update = is_changed.then(|| StoreAction::Update(Object::Cluster(Box::new(cluster))));
        Ok((update.into_iter().collect(), ()))
    };
    call.context.propose_decided(call.state, decide).await
}
