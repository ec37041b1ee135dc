//! The settings of the audit log, and the status of each manager's own journal.

use super::cluster_backup::change;
use super::handler::{Call, Handler};
use shoal_model::control::request::{ChangeAudit, ReportAudit};
use shoal_rules::Failure;
use shoal_rules::requests::audit::{RECEIVERS_MAX, apply};

impl Handler for ChangeAudit {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        change(call, |_, cluster| apply(&mut cluster.audit, &self.0, call.repeated)).await
    }
}

impl Handler for ReportAudit {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let mut trouble = self.0;
        trouble.iter_mut().for_each(|trouble| trouble.receivers.truncate(RECEIVERS_MAX));
        change(call, |state, cluster| {
            let keepers = &mut cluster.audit.keepers;
            keepers.insert(call.caller, trouble.clone());
            keepers.retain(|node_id, _| state.node(*node_id).is_some());
            Ok(())
        })
        .await
    }
}
