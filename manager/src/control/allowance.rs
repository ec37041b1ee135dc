//! Requests about exceptions (`allowance` in the API): what admins allow stacks beyond the deployer
//! restrictions.

use super::handler::{Call, Handler};
use shoal_model::access::allowance::Allowance;
use shoal_model::control::request::{ChangeAllowance, ListAllowances};
use shoal_model::primitives::id::AllowanceId;
use shoal_rules::Failure;
use shoal_rules::access::exceptions;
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
        let decide = |state: &State| exceptions::change(state, &self, id, call.repeated);
        call.context.propose_decided(call.state, decide).await
    }
}
