//! Which images of a request the registries have to confirm.

use crate::Failure;
use crate::access::images::{Proof, proofs};
use shoal_model::access::{Access, Role};
use shoal_model::control::ControlRequest;
use shoal_model::rpc::RpcError;
use shoal_model::stack::{Content, Item};
use shoal_model::{RecordedStack, ServiceSpec};
use shoal_store::State;
use std::collections::BTreeSet;

/// The most images of one request that registries are asked about.
const PROOFS_MAX: usize = 64;

/// A proof, the stack that needs it, and the credentials to ask the registry with.
pub type DueProof<'a> = (Proof, &'a str, Option<&'a str>);

/// What must be confirmed before a caller who is no admin may make the request.
pub fn due_proofs<'a>(
    state: &State,
    access: &Access,
    request: &'a ControlRequest,
) -> Result<BTreeSet<DueProof<'a>>, Failure> {
    let mut due = BTreeSet::new();
    for spec in new_specs(request) {
        // The gate refuses a spec whose label is not its stack's.
        let asked = RecordedStack::asked_by(&spec.labels);
        access.require(Role::Deployer, asked).map_err(RpcError::from)?;
        let stack = asked.unwrap_or_default();
        for (proof, has_credentials) in proofs(state, stack, spec) {
            let auth = spec.registry_auth.as_ref().filter(|_| has_credentials);
            due.insert((proof, stack, auth.map(|auth| auth.0.as_str())));
        }
        if due.len() > PROOFS_MAX {
            return Err(Failure::invalid(format!(
                "one request can name at most {PROOFS_MAX} new images of registries: deploy them in steps"
            )));
        }
    }
    Ok(due)
}

/// The specs that the request brings into the store. A rollback returns to those that were admitted
/// before.
fn new_specs(request: &ControlRequest) -> Vec<&ServiceSpec> {
    fn of_items(items: &[Item]) -> Vec<&ServiceSpec> {
        let specs = items.iter().filter_map(|item| match &item.content {
            Content::Service(service) => Some(&service.spec),
            _ => None,
        });
        specs.collect()
    }
    match request {
        ControlRequest::CreateService(create) => vec![&*create.spec],
        ControlRequest::UpdateService(update) if !update.rollback => vec![&*update.spec],
        ControlRequest::StageStack(stage) => of_items(&stage.items),
        ControlRequest::DeployStack(deploy) => of_items(&deploy.items),
        _ => Vec::new(),
    }
}
