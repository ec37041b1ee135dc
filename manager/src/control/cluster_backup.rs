//! The policy and the records for backups of the cluster's own state. The leader's daemon takes the
//! backups.

use super::handler::{Call, Handler};
use shoal_model::Cluster;
use shoal_model::control::request::{
    BackUpCluster, CheckClusterBackup, EndClusterBackup, EndClusterCheck, EndClusterRehearsal,
    SetClusterBackup,
};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::volume::checks::Attempt;
use shoal_model::volume::status::BackupRecord;
use shoal_rules::data::volumes::changes::fail_backup;
use shoal_rules::requests::cluster_backup::{check_policy, set_policy, want_backup, want_check};
use shoal_rules::{Failure, no_cluster};
use shoal_store::State;

impl Handler for SetClusterBackup {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let now = call.context.clock.now();
        check_policy(&self)?;
        change(call, |state, cluster| set_policy(state, cluster, &self, now)).await
    }
}

impl Handler for BackUpCluster {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self(id) = self;
        let now = call.context.clock.now();
        change(call, |_, cluster| want_backup(cluster, id, now)).await
    }
}

impl Handler for EndClusterBackup {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self { id, outcome } = self;
        let at = call.context.clock.now();
        change(call, |_, Cluster { backups, .. }| {
            if backups.wanted != Some(id) {
                return Ok(());
            }
            match outcome.clone() {
                Ok(made) => backups.succeed(BackupRecord { id, at, made }),
                Err(err) => fail_backup(backups, err.message, at),
            }
            Ok(())
        })
        .await
    }
}

impl Handler for CheckClusterBackup {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self(id) = self;
        change(call, |_, cluster| want_check(cluster, id)).await
    }
}

impl Handler for EndClusterCheck {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let now = call.context.clock.now();
        change(call, |_, cluster| {
            if is_backed_up_to(cluster, &self.location) {
                cluster.backups.end_check(self.id, self.outcome.clone(), now);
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
                let restore_tests = &mut cluster.restore_tests;
                restore_tests.wanted.take_if(|wanted| *wanted == id);
                restore_tests.proved_at = outcome.is_ok().then_some(at).or(restore_tests.proved_at);
                restore_tests.last_failure =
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
