//! Verifies the origin of the images that a non-admin caller wants to run.
//!
//! [`shoal_rules::access::images`] says what must be confirmed. That happens once, when a spec is
//! written, so a task never needs a registry that an admin's task would not need.

use super::handler::Call;
use futures_util::future::{BoxFuture, try_join_all};
use shoal_model::control::ControlRequest;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_rules::Failure;
use shoal_rules::access::images::Proof;
use shoal_rules::requests::images::due_proofs;
use std::time::Duration;

/// The time limit for confirming images. A manager that has forwarded the request waits somewhat
/// longer than this.
const WAIT_MAX: Duration = Duration::from_secs(15);

/// Call this after the request has passed admission control. An updated service gets its stored
/// registry credentials back only after the verification, because they must not be used for it.
pub(super) async fn admit(call: Call<'_>, request: &mut ControlRequest) -> Result<(), Failure> {
    if call.access.is_admin() {
        return Ok(());
    }
    confirm_all(call, request).await?;
    if let ControlRequest::UpdateService(update) = request
        && let Some(stored) = call.state.service(update.id)
    {
        update.spec.inherit_login(stored.specs());
    }
    Ok(())
}

async fn confirm_all(call: Call<'_>, request: &ControlRequest) -> Result<(), Failure> {
    let due = due_proofs(call.state, call.access, request)?;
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
        let registries =
            registries.ok_or_else(|| unavailable("this manager does not query registries"))?;
        match &proof {
            Proof::Pullable(_) => registries.confirm_public(name, auth).await,
            Proof::InRepository(_) => registries.confirm_allowed(name, auth).await,
        }
    };
    let answer = tokio::time::timeout(WAIT_MAX, asking).await;
    let Err(why) = answer.unwrap_or_else(|_| Err(unavailable("the registry does not respond")))
    else {
        return Ok(());
    };
    let way_out = match &proof {
        Proof::Pullable(_) => format!(
            "pass your credentials with `--with-registry-auth`; or, if the image is in the \
             cluster or a private registry, ask an admin to run `shoal stack allow {stack} \
             --image {}`",
            name.familiar_name()
        ),
        Proof::InRepository(_) => "specify the image without a digest".to_owned(),
    };
    let message = format!(
        "permission denied: stack `{stack}` may run `{}` only if the stack itself can pull it \
         ({}): {way_out}",
        name.familiar(),
        why.message
    );
    Err(Failure::new(ErrorCode::PermissionDenied, message))
}
