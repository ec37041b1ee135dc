//! Users, tokens and their credentials. No answer holds a digest.

use super::handler::{Call, Handler};
use shoal_model::CredentialId;
use shoal_model::access::{Credential, CredentialView, GrantChange, IdentityKind, IdentityView};
use shoal_model::control::request::{
    ChangeGrants, CreateBrowserLink, CreateIdentity, InviteAgain, ListIdentities, LogOut,
    RedeemBrowserLink, RedeemInvitation, RemoveCredential, RemoveIdentity,
};
use shoal_rules::identities::{credentials, lifecycle};
use shoal_rules::{Failure, login_providers};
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
        let must_change = matches!(change, GrantChange::Remove { .. }) && !call.repeated;
        let decide = |state: &State| {
            let write = lifecycle::change_grants(lifecycle::named(state, &name)?, &change)?;
            if write.is_none() && must_change {
                return Err(Failure::precondition(format!(
                    "`{name}` has no such grant: write it as `shoal user ls {name}` shows it"
                )));
            }
            Ok((Vec::from_iter(write), ()))
        };
        call.context.propose_decided(call.state, decide).await?;
        written(call, &name)
    }
}

impl Handler for RemoveIdentity {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self { name, only_token } = self;
        match lifecycle::named(call.state, &name) {
            Ok(found) if only_token && found.kind != IdentityKind::Token => Err(Failure::invalid(
                format!("`{name}` is a user, not a token: remove it with `shoal user rm {name}`"),
            )),
            Ok(found) => call.context.propose(vec![lifecycle::removal(found.id)]).await,
            Err(_) if call.repeated => Ok(()),
            Err(failure) => Err(failure),
        }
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
        let own = own_credential(call)?;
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
        let own = own_credential(call)?;
        let identity = lifecycle::named(call.state, call.access.name())?;
        if identity.kind == IdentityKind::Token
            && call.state.credential(own).is_some_and(|own| own.parent.is_none())
        {
            let name = &identity.name;
            return Err(Failure::precondition(format!(
                "token `{name}` may be in use elsewhere: an admin ends it with `shoal token rm {name}`"
            )));
        }
        call.context.propose(vec![credentials::removal(own)]).await
    }
}

impl Handler for RemoveCredential {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self { name, id } = self;
        let identity = lifecycle::named(call.state, &name)?;
        match call.state.credential(id) {
            Some(found) if found.identity_id == identity.id => {
                call.context.propose(vec![credentials::removal(id)]).await
            }
            None if call.repeated => Ok(()),
            _ => Err(Failure::not_found("login", id)),
        }
    }
}

fn own_credential(call: Call<'_>) -> Result<CredentialId, Failure> {
    call.credential.ok_or_else(|| {
        Failure::precondition(
            "you are root on the daemon's socket, and have no login: make one with `shoal user \
             invite` and `shoal user login`",
        )
    })
}

/// The identity as it is after the call's write.
fn written(call: Call<'_>, name: &str) -> Result<IdentityView, Failure> {
    let state = call.context.store.view();
    Ok(lifecycle::view(&state, lifecycle::named(&state, name)?, call.context.clock.now()))
}

/// The answer for somebody who has just got `new`, and must learn nothing of other logins.
fn traded(state: &State, new: &Credential) -> Result<IdentityView, Failure> {
    let found = state.identity(new.identity_id);
    let identity = found.ok_or_else(|| Failure::not_found("user", new.identity_id))?;
    Ok(IdentityView {
        identity: (**identity).clone(),
        credentials: vec![CredentialView::from(new)],
    })
}
