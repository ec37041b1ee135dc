//! The providers of OpenID Connect, and logins through them.

use super::handler::{Call, Handler};
use shoal_model::access::oidc::{OauthClient, Provider, ProviderLogin, Purpose};
use shoal_model::control::request::{
    AddProvider, GetLoginProviders, ListProviders, LogInByProvider, RemoveProvider,
};
use shoal_rules::Failure;
use shoal_rules::access::login_providers::{login, settings};
use shoal_rules::requests::login_provider::removable;
use shoal_store::State;

impl Handler for ListProviders {
    async fn handle(self, call: Call<'_>) -> Result<Vec<Provider>, Failure> {
        let mut all = GetLoginProviders.handle(call).await?;
        for Provider { spec, .. } in &mut all {
            if let Purpose::People(OauthClient { secret: Some(secret), .. }) = &mut spec.purpose {
                secret.0.clear();
            }
        }
        Ok(all)
    }
}

impl Handler for GetLoginProviders {
    async fn handle(self, call: Call<'_>) -> Result<Vec<Provider>, Failure> {
        let mut all: Vec<_> = call.state.providers().map(|found| Provider::clone(found)).collect();
        all.sort_by(|one, other| one.spec.name.cmp(&other.spec.name));
        Ok(all)
    }
}

impl Handler for AddProvider {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let decide = |state: &State| Ok((Vec::from_iter(settings::add(state, &self)?), ()));
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for RemoveProvider {
    async fn handle(self, call: Call<'_>) -> Result<Vec<String>, Failure> {
        let Some(id) = removable(call.state, self, call.repeated)? else { return Ok(Vec::new()) };
        call.context.propose_chunks(settings::removal(call.state, id)).await?;
        Ok(Vec::from_iter(settings::removal_warning(call.state, id, call.context.clock.now())))
    }
}

impl Handler for LogInByProvider {
    async fn handle(self, call: Call<'_>) -> Result<ProviderLogin, Failure> {
        let now = call.context.clock.now();
        let decide = |state: &State| login::log_in(state, &self, now);
        call.context.propose_decided(call.state, decide).await
    }
}
