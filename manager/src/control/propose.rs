//! Linearizable reads and writes, with errors in the terms of the control API.

use super::error::Failure;
use crate::consensus::ProposeError;
use crate::context::Context;
use crate::store::State;
use shoal_model::command::{ACTIONS_PER_COMMAND_MAX, StoreAction};
use std::sync::Arc;

/// Decisions about addresses in a row that others were faster than.
const ALLOCATIONS_MAX: u32 = 20;

impl Context {
    /// A view that holds every write that was acknowledged before the call.
    pub(crate) async fn fresh_view(&self) -> Result<Arc<State>, Failure> {
        self.consensus.read_barrier().await?;
        Ok(self.store.view())
    }

    pub(crate) async fn propose(&self, actions: Vec<StoreAction>) -> Result<(), Failure> {
        self.consensus.propose_as(self.author.clone(), actions).await?;
        Ok(())
    }

    /// Commits the changes that `decide` computes from a view. On a conflict, it decides again from a newer view.
    pub(crate) async fn propose_decided<T: Send>(
        &self,
        state: &State,
        decide: impl Fn(&State) -> Result<(Vec<StoreAction>, T), Failure> + Send + Sync,
    ) -> Result<T, Failure> {
        let mut newer: Option<Arc<State>> = None;
        let mut decisions = 1;
        loop {
            let (actions, answer) = decide(newer.as_deref().unwrap_or(state))?;
            if actions.is_empty() {
                return Ok(answer);
            }
            match self.consensus.propose_as(self.author.clone(), actions).await {
                Ok(_) => return Ok(answer),
                Err(ProposeError::Rejected(_)) if decisions < ALLOCATIONS_MAX => {
                    decisions += 1;
                    newer = Some(self.fresh_view().await?);
                }
                Err(err) => return Err(err.into()),
            }
        }
    }

    /// Commits the row of actions in as many entries as it needs, in order.
    pub(crate) async fn propose_chunks(&self, actions: Vec<StoreAction>) -> Result<(), Failure> {
        for chunk in actions.chunks(ACTIONS_PER_COMMAND_MAX) {
            self.propose(chunk.to_vec()).await?;
        }
        Ok(())
    }
}
