//! The stored variables of stacks. No response contains a value that only secrets use.

use super::handler::{Call, Handler};
use crate::context::Context;
use shoal_model::control::request::{CompareSecrets, EditVariables, GetVariables};
use shoal_model::stack::variables::VariablesView;
use shoal_rules::Failure;
use shoal_rules::requests::stack::check_name;
use shoal_rules::variables::authors::Setter;
use shoal_rules::variables::{editing, view};
use shoal_store::State;

impl Handler for GetVariables {
    async fn handle(self, call: Call<'_>) -> Result<VariablesView, Failure> {
        Ok(view::of_stack(call.state, &self.0))
    }
}

impl Handler for CompareSecrets {
    async fn handle(self, call: Call<'_>) -> Result<Vec<String>, Failure> {
        Ok(view::differing_secrets(call.state, &self.stack, &self.fingerprints.0))
    }
}

impl Handler for EditVariables {
    async fn handle(self, call: Call<'_>) -> Result<Vec<String>, Failure> {
        check_name(&self.0.stack)?;
        let decide = |state: &State| {
            editing::decide(state, &self.0, setter(call.context), call.repeated, &*call.context.ids)
        };
        call.context.propose_decided(call.state, decide).await
    }
}

/// The caller, as the author of the values that it stores.
pub(super) fn setter(context: &Context) -> Setter {
    let id = context.author.as_ref().and_then(|author| author.deployer);
    if context.gate.is_some() { Setter::Deployer(id) } else { Setter::Admin }
}
