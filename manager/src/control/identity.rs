//! Users, tokens and their credentials. No response contains a digest.

use super::handler::{Call, Handler};
use shoal_model::access::{Credential, CredentialView, IdentityView};
use shoal_model::control::request::{
    ChangeGrants, CreateBrowserLink, CreateIdentity, InviteAgain, ListIdentities, LogOut,
    RedeemBrowserLink, RedeemInvitation, RemoveCredential, RemoveIdentity,
};
use shoal_rules::Failure;
use shoal_rules::access::identities::{credentials, lifecycle};
use shoal_rules::access::login_providers;
use shoal_rules::requests::identity::{
    grant_change, identity_removal, login_removal, logout, own_credential,
};
use shoal_store::State;

impl Handler for ListIdentities {
    async fn handle(self, call: Call<'_>) -> Result<Vec<IdentityView>, Failure> {
        let now = call.context.clock.now();
        Ok(call.state.identities().map(|found| lifecycle::view(call.state, found, now)).collect())
    }
}

impl Handler for CreateIdentity {
    async fn handle(self, call: Call<'_>) -> Result<IdentityView, Failure> {
        let now = call.context.clock.now();
        let decide = |state: &State| {
            login_providers::settings::check_user(state, &self, now)?;
            Ok((lifecycle::create(state, &self, call.credential, now)?, ()))
        };
        call.context.propose_decided(call.state, decide).await?;
        written(call, &self.name)
    }
}

impl Handler for InviteAgain {
    async fn handle(self, call: Call<'_>) -> Result<IdentityView, Failure> {
        let Self { name, invitation } = self;
        let now = call.context.clock.now();
        let decide = |state: &State| {
            Ok((lifecycle::invite_again(state, &name, &invitation, call.credential, now)?, ()))
        };
        call.context.propose_decided(call.state, decide).await?;
        written(call, &name)
    }
}

impl Handler for ChangeGrants {
    async fn handle(self, call: Call<'_>) -> Result<IdentityView, Failure> {
        let Self { name, change } = self;
        let decide = |state: &State| Ok((grant_change(state, &name, &change, call.repeated)?, ()));
        call.context.propose_decided(call.state, decide).await?;
        written(call, &name)
    }
}

impl Handler for RemoveIdentity {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        call.context.propose_chunks(identity_removal(call.state, self, call.repeated)?).await
    }
}

impl Handler for RedeemInvitation {
    async fn handle(self, call: Call<'_>) -> Result<IdentityView, Failure> {
        let Self { invitation, certificate, device } = self;
        let now = call.context.clock.now();
        let decide = |state: &State| {
            credentials::redeem_invitation(state, &invitation, certificate, &device, now)
        };
        let new = call.context.propose_decided(call.state, decide).await?;
        traded(call.state, &new)
    }
}

impl Handler for CreateBrowserLink {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let own = own_credential(call.credential)?;
        let now = call.context.clock.now();
        let decide = |state: &State| Ok((credentials::create_link(state, own, self.0, now)?, ()));
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for RedeemBrowserLink {
    async fn handle(self, call: Call<'_>) -> Result<IdentityView, Failure> {
        let Self { link, session } = self;
        let now = call.context.clock.now();
        let decide = |state: &State| credentials::redeem_link(state, &link, session, now);
        let new = call.context.propose_decided(call.state, decide).await?;
        traded(call.state, &new)
    }
}

impl Handler for LogOut {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let own = own_credential(call.credential)?;
        call.context.propose(logout(call.state, call.access, own)?).await
    }
}

impl Handler for RemoveCredential {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        call.context.propose_chunks(login_removal(call.state, self, call.repeated)?).await
    }
}

/// Returns the identity as it is stored after the request's write.
fn written(call: Call<'_>, name: &str) -> Result<IdentityView, Failure> {
    let state = call.context.store.view();
    Ok(lifecycle::view(&state, lifecycle::named(&state, name)?, call.context.clock.now()))
}

/// Builds the response for a caller who has just received the credential `new`, and must learn
/// nothing about other logins.
fn traded(state: &State, new: &Credential) -> Result<IdentityView, Failure> {
    let found = state.identity(new.identity_id);
    let identity = found.ok_or_else(|| Failure::not_found("user", new.identity_id))?;
    Ok(IdentityView {
        identity: (**identity).clone(),
        credentials: vec![CredentialView::from(new)],
    })
}
