//! Secrets and configs: create, update, remove, list. No answer holds the data of a secret.

use super::handler::{Call, Handler};
use shoal_model::Secret;
use shoal_model::cluster::Redacted;
use shoal_model::command::{ObjectKey, StoreAction};
use shoal_model::control::request::{CreateSecret, ListSecrets, RemoveSecret, UpdateSecret};
use shoal_model::secret::{Revision, SecretKind};
use shoal_rules::Failure;
use shoal_rules::secret::{check_unused, creation, replacement};
use shoal_store::State;

impl Handler for ListSecrets {
    async fn handle(self, call: Call<'_>) -> Result<Vec<Secret>, Failure> {
        let chosen = call.state.secrets().filter(|it| self.id.is_none_or(|id| id == it.id));
        Ok(chosen.map(|secret| shown(secret, self.config_data)).collect())
    }
}

/// A copy for users: without older revisions, and never with the data of a secret.
pub(super) fn shown(secret: &Secret, config_data: bool) -> Secret {
    let is_shown = config_data && secret.spec.kind == SecretKind::Config;
    let data = if is_shown { secret.newest.data.clone() } else { Redacted(Vec::new()) };
    let newest = Revision { number: secret.newest.number, data };
    Secret {
        spec: secret.spec.clone(),
        newest,
        older: Vec::new(),
        stack: secret.stack.clone(),
        ..*secret
    }
}

impl Handler for CreateSecret {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let decide = |state: &State| Ok((creation(state, &self)?, ()));
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for UpdateSecret {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let decide = |state: &State| Ok((update(&self, Call { state, ..call })?, ()));
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for RemoveSecret {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self(id) = self;
        let Some(secret) = call.state.secret(id) else {
            return if call.repeated { Ok(()) } else { Err(Failure::not_found("secret", id)) };
        };
        check_unused(call.state, secret)?;
        let key = ObjectKey::Secret(id);
        call.context.propose(vec![StoreAction::Remove { key, version: None }]).await
    }
}

pub(super) fn update(request: &UpdateSecret, call: Call<'_>) -> Result<Vec<StoreAction>, Failure> {
    let UpdateSecret { id, version, spec, data, new_revision } = request;
    let kind = spec.kind.as_str();
    let stored = call.state.secret(*id).ok_or_else(|| Failure::not_found(kind, id))?;
    let data = data.as_ref().filter(|data| **data != stored.newest.data);
    let same_nature = (&spec.name, spec.templated) == (&stored.spec.name, stored.spec.templated);
    if !same_nature || (data.is_some() && !new_revision) {
        return Err(Failure::invalid(format!(
            "{kind} `{}`: only updates to Labels are allowed; `shoal {kind} update` gives it new data",
            stored.spec.name
        )));
    }
    let is_current = stored.meta.version == *version;
    if data.is_none() && **spec == stored.spec && (is_current || call.repeated) {
        return Ok(Vec::new());
    }
    if !is_current {
        return Err(Failure::out_of_date(kind, &spec.name));
    }
    replacement(call.state, stored, spec, data, &|_| false, call.context.clock.now())
}
