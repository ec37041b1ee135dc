//! Confirms where the images come from that a caller who is not an admin wants to run.
//!
//! [`shoal_rules::images`] says what must be confirmed. That happens once, when a spec is written, so a task never needs
//! a registry that an admin's task would not need.

use super::handler::Call;
use futures_util::future::{BoxFuture, try_join_all};
use shoal_model::access::Role;
use shoal_model::control::ControlRequest;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::stack::{Content, Item};
use shoal_model::{RecordedStack, ServiceSpec};
use shoal_rules::Failure;
use shoal_rules::images::{Proof, proofs};
use std::collections::BTreeSet;
use std::time::Duration;

/// The most images of one request that registries are asked about.
const PROOFS_MAX: usize = 64;
/// A manager that has forwarded the request waits somewhat longer.
const WAIT_MAX: Duration = Duration::from_secs(15);

/// Call it once the gate has let the request pass. An updated service then gets its stored credentials back, which must
/// not help to confirm anything.
pub(super) async fn admit(call: Call<'_>, request: &mut ControlRequest) -> Result<(), Failure> {
    if call.access.is_admin() {
        return Ok(());
    }
    confirm_all(call, new_specs(request)).await?;
    if let ControlRequest::UpdateService(update) = request
        && update.spec.registry_auth.is_none()
        && let Some(stored) = call.state.service(update.id)
    {
        update.spec.registry_auth.clone_from(&stored.spec.registry_auth);
    }
    Ok(())
}

/// The specs that the request brings into the store. A rollback returns to those that were admitted before.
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

async fn confirm_all(call: Call<'_>, specs: Vec<&ServiceSpec>) -> Result<(), Failure> {
    let mut due = BTreeSet::new();
    for spec in specs {
        // The gate refuses a spec whose label is not its stack's.
        let asked = RecordedStack::asked_by(&spec.labels);
        call.access.require(Role::Deployer, asked).map_err(RpcError::from)?;
        let stack = asked.unwrap_or_default();
        for (proof, has_credentials) in proofs(call.state, stack, spec) {
            let auth = spec.registry_auth.as_ref().filter(|_| has_credentials);
            due.insert((proof, stack, auth.map(|auth| auth.0.as_str())));
        }
        if due.len() > PROOFS_MAX {
            return Err(Failure::invalid(format!(
                "one request can name at most {PROOFS_MAX} new images of registries: deploy them in steps"
            )));
        }
    }
    let mut asking: Vec<BoxFuture<'_, Result<(), Failure>>> = Vec::new();
    for (proof, stack, auth) in due {
        asking.push(Box::pin(confirm(call, proof, stack, auth)));
    }
    try_join_all(asking).await.map(drop)
}

async fn confirm(
    call: Call<'_>,
    proof: Proof,
    stack: &str,
    auth: Option<&str>,
) -> Result<(), Failure> {
    let (Proof::Pullable(name) | Proof::InRepository(name)) = &proof;
    let unavailable = |why: &str| RpcError::new(ErrorCode::Unavailable, why);
    let asking = async {
        let registries = call.context.registries.as_ref();
        let registries = registries.ok_or_else(|| unavailable("this manager asks no registry"))?;
        match &proof {
            Proof::Pullable(_) => registries.confirm_public(name, auth).await,
            Proof::InRepository(_) => registries.confirm_allowed(name, auth).await,
        }
    };
    let answer = tokio::time::timeout(WAIT_MAX, asking).await;
    let Err(why) = answer.unwrap_or_else(|_| Err(unavailable("the registry does not answer")))
    else {
        return Ok(());
    };
    let way_out = match &proof {
        Proof::Pullable(_) => format!(
            "give your credentials with `--with-registry-auth`, or, if the cluster or a private registry has it, an \
             admin can run `shoal stack allow {stack} --image {}`",
            name.familiar_name()
        ),
        Proof::InRepository(_) => "name it without a digest".to_owned(),
    };
    let message = format!(
        "permission denied: stack `{stack}` may run `{}` only if it could pull that ({}): {way_out}",
        name.familiar(),
        why.message
    );
    Err(Failure::new(ErrorCode::PermissionDenied, message))
}
