//! The variables that the cluster stores for a stack.

use crate::caller::Permission::{ReadSensitive, Write};
use crate::cluster::ask;
use crate::convert::variables;
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::ApiResult;
use crate::state::Api;
use shoal_model::cluster::Redacted;
use shoal_model::control::request::{CompareSecrets, EditVariables, GetVariables};
use shoal_model::stack::variables::VariableEdit;
use shoal_wire::v1::variables as wire;

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1(&wire::VARIABLES, ReadSensitive.deployer(), list),
        v1(&wire::EDIT_VARIABLES, Write.deployer(), edit),
        // A comparison can confirm a guess at a secret, so it needs `Write`, as a plan does.
        v1(&wire::COMPARE_SECRETS, Write.deployer(), compare),
    ]
}

async fn list(api: Api, call: V1) -> ApiResult<wire::StackVariables> {
    Ok(variables::write(ask(&api, GetVariables(call.name)).await?))
}

async fn edit(api: Api, call: V1<(), wire::VariableEdit>) -> ApiResult<wire::VariableNotes> {
    let wire::VariableEdit { set, remove, file } = call.body;
    let set = set.into_iter().map(|(name, value)| (name, Some(Redacted(value))));
    let values = remove.into_iter().map(|name| (name, None)).chain(set).collect();
    let request = EditVariables(VariableEdit { stack: call.name, file, values });
    Ok(wire::VariableNotes { notes: ask(&api, request).await? })
}

async fn compare(api: Api, call: V1<(), wire::SecretFingerprints>) -> ApiResult<Vec<String>> {
    ask(&api, CompareSecrets { stack: call.name, fingerprints: Redacted(call.body.secrets) }).await
}
