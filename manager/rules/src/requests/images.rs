//! Determines which images in a request must be verified with their registries.

use crate::Failure;
use crate::access::images::{Proof, proofs};
use shoal_model::access::{Access, Role};
use shoal_model::control::ControlRequest;
use shoal_model::rpc::RpcError;
use shoal_model::stack::{Content, Item};
use shoal_model::{RecordedStack, ServiceSpec};
use shoal_store::State;
use std::collections::BTreeSet;

/// The maximum number of images per request that are checked with registries.
const PROOFS_MAX: usize = 64;

/// A required proof, the stack that needs it, and the credentials for the registry query.
pub type DueProof<'a> = (Proof, &'a str, Option<&'a str>);

/// Returns the registry checks that must pass before a non-admin caller's request is accepted.
pub fn due_proofs<'a>(
    state: &State,
    access: &Access,
    request: &'a ControlRequest,
) -> Result<BTreeSet<DueProof<'a>>, Failure> {
    let mut due = BTreeSet::new();
    for spec in new_specs(request) {
        // Admission control rejects a spec whose stack label doesn't match its stack.
        let asked = RecordedStack::asked_by(&spec.labels);
        access.require(Role::Deployer, asked).map_err(RpcError::from)?;
        let stack = asked.unwrap_or_default();
        for (proof, has_credentials) in proofs(state, stack, spec) {
            let auth = spec.registry_auth.as_ref().filter(|_| has_credentials);
            due.insert((proof, stack, auth.map(|auth| auth.0.as_str())));
        }
        if due.len() > PROOFS_MAX {
            return Err(Failure::invalid(format!(
                "one request can include at most {PROOFS_MAX} new registry images: deploy them in \
                 steps"
            )));
        }
    }
    Ok(due)
}

/// Returns the specs that the request adds to the store. A rollback adds none: it returns to specs
/// that were admitted before.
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
