//! What admins allow stacks.

use super::handler::{Call, Handler};
use shoal_model::access::allowance::Allowance;
use shoal_model::control::request::{ChangeAllowance, ListAllowances};
use shoal_model::id::AllowanceId;
use shoal_rules::{Failure, allowance};
use shoal_store::State;

impl Handler for ListAllowances {
    async fn handle(self, call: Call<'_>) -> Result<Vec<Allowance>, Failure> {
        let mut all: Vec<_> = call.state.allowances().map(|one| Allowance::clone(one)).collect();
        all.sort_by(|one, other| one.stacks.cmp(&other.stacks));
        Ok(all)
    }
}

impl Handler for ChangeAllowance {
    async fn handle(self, call: Call<'_>) -> Result<Vec<String>, Failure> {
        let id = AllowanceId::from_bits(call.context.ids.bits());
        let decide = |state: &State| allowance::change(state, &self, id, call.repeated);
        call.context.propose_decided(call.state, decide).await
    }
}
