//! Assigns a host path to the node that has its data.

use super::handler::{Call, Handler};
use crate::host_paths;
use shoal_model::control::request::AssignPath;
use shoal_rules::Failure;
use shoal_rules::data::host_paths::holders::{assignment, data_path};
use shoal_store::State;

impl Handler for AssignPath {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let path = data_path(&self.path)?;
        let questions = [(self.node_id, [path.clone()].into())].into();
        let answers = host_paths::inspect(call.context, questions).await;
        let request = Self { path, ..self };
        let decide =
            |state: &State| Ok((assignment(state, &request, &answers, &*call.context.ids)?, ()));
        let state = call.context.fresh_view().await?;
        call.context.propose_decided(&state, decide).await
    }
}
