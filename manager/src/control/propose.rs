//! Linearizable reads and writes, with errors in the terms of the control API.

use super::error::Failure;
use crate::consensus::ProposeError;
use crate::context::Context;
use crate::store::State;
use shoal_model::command::{ACTIONS_PER_COMMAND_MAX, StoreAction};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Decisions about addresses in a row that others were faster than.
const ALLOCATIONS_MAX: u32 = 20;

/// After this wait a write goes on without its turn. Turns only save conflicts, and a slow disk, a lost quorum or a hostile
/// node must not make requests queue behind each other.
const TURN_WAIT_MAX: Duration = Duration::from_secs(1);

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
        let attempt = async |state: &State| {
            let (actions, answer) = decide(state)?;
            if actions.is_empty() {
                return Ok::<_, Failure>(Ok(answer));
            }
            Ok(self.consensus.propose_as(self.author.clone(), actions).await.map(|_| answer))
        };
        let mut outcome = {
            let _shared = timeout(TURN_WAIT_MAX, self.turns.read()).await;
            attempt(state).await?
        };
        for _ in 1..ALLOCATIONS_MAX {
            if !matches!(outcome, Err(ProposeError::Rejected(_))) {
                break;
            }
            // Requests that arrive together all choose the same free address.
            let _alone = timeout(TURN_WAIT_MAX, self.turns.write()).await;
            outcome = attempt(&*self.fresh_view().await?).await?;
        }
        Ok(outcome?)
    }

    /// Commits the row of actions in as many entries as it needs, in order.
    pub(crate) async fn propose_chunks(&self, actions: Vec<StoreAction>) -> Result<(), Failure> {
        for chunk in actions.chunks(ACTIONS_PER_COMMAND_MAX) {
            self.propose(chunk.to_vec()).await?;
        }
        Ok(())
    }
}
