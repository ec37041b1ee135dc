//! The policy and the records of the backups of the cluster's own state. The leader's daemon makes them.

use super::error::{Failure, no_cluster};
use super::handler::{Call, Handler};
use crate::store::State;
use shoal_model::Cluster;
use shoal_model::command::{Object, StoreAction};
use shoal_model::control::request::{BackUpCluster, EndClusterBackup, SetClusterBackup};
use shoal_model::volume::status::{self, BackupRecord, Backups};

/// Maximum bytes of a schedule's times.
const SCHEDULE_BYTES_MAX: usize = 256;

impl Handler for SetClusterBackup {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let (policy, now) = (self.0.map(|it| *it), call.context.clock.now());
        if let Some(schedule) = policy.as_ref().and_then(|it| it.schedule.as_ref()) {
            let checked = match schedule.times.len() > SCHEDULE_BYTES_MAX {
                true => Err(format!("at most {SCHEDULE_BYTES_MAX} characters are allowed")),
                false => schedule.check_times(),
            };
            checked.map_err(|why| Failure::invalid(format!("`Schedule`: {why}")))?;
        }
        change(call, |state, cluster| {
            let before = std::mem::replace(&mut cluster.backup_policy, policy.clone());
            let own = policy.as_ref().map(|it| &it.repository);
            own.map_or(Ok(()), |it| state.check_cluster_repository(it))
                .map_err(Failure::invalid)?;
            // The records are about one repository.
            if before.map(|it| it.repository.location).as_ref() != own.map(|it| &it.location) {
                cluster.backups = Backups { handled_until: now, ..Backups::default() };
            }
            Ok(())
        })
        .await
    }
}

impl Handler for BackUpCluster {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let (Self(id), now) = (self, call.context.clock.now());
        change(call, |_, cluster| {
            if cluster.backup_policy.is_none() {
                return Err(Failure::precondition(
                    "the cluster's state has no repository: name one with `shoal swarm backup --to URL`",
                ));
            }
            let backups = &mut cluster.backups;
            let ended = [backups.last_success.as_ref().map(|it| it.id), backups.last_failure.as_ref().map(|it| it.id)];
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
        let (Self { id, outcome }, at) = (self, call.context.clock.now());
        change(call, |_, Cluster { backups, .. }| {
            if backups.wanted.take_if(|wanted| *wanted == id).is_none() {
                return Ok(());
            }
            match outcome.clone() {
                Ok(made) => {
                    (backups.last_success, backups.last_failure) =
                        (Some(BackupRecord { id, at, made }), None)
                }
                Err(reason) => backups.last_failure = Some(status::Failure { id, at, reason }),
            }
            Ok(())
        })
        .await
    }
}

async fn change(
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
