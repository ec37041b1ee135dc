//! Secrets and configs: create, update, remove, list. No response contains a secret's data.

use super::handler::{Call, Handler};
use shoal_model::Secret;
use shoal_model::cluster::Redacted;
use shoal_model::control::request::{CreateSecret, ListSecrets, RemoveSecret, UpdateSecret};
use shoal_model::secret::{Revision, SecretKind};
use shoal_model::store::command::{ObjectKey, StoreAction};
use shoal_rules::requests::secret::update;
use shoal_rules::service::secret::{check_unused, creation};
use shoal_rules::{Failure, guards};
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
        let decide = |state: &State| {
            Ok((update(state, &self, call.repeated, call.context.clock.now())?, ()))
        };
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for RemoveSecret {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self { id, is_strict } = self;
        let Some(secret) = call.state.secret(id) else {
            return if call.repeated { Ok(()) } else { Err(Failure::not_found("secret", id)) };
        };
        check_unused(call.state, secret)?;
        if is_strict {
            guards::secrets::check_removal(call.state, secret)?;
        }
        let key = ObjectKey::Secret(id);
        call.context.propose(vec![StoreAction::Remove { key, version: None }]).await
    }
}
