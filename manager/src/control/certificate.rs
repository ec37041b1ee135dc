//! Certificates and their settings. No response contains a key.

use super::handler::{Call, Handler};
use crate::ingress::certificates::{check_settings, issuers_write, rotate};
use shoal_model::control::request::{
    GetIssuers, ListCertificates, RenewCertificate, RotateCertificateKeys, SetAcmeSettings,
};
use shoal_model::ingress::certificate::{Certificate, Issuers};
use shoal_rules::Failure;
use shoal_rules::requests::certificate::renewal;
use shoal_store::State;

impl Handler for ListCertificates {
    async fn handle(self, call: Call<'_>) -> Result<Vec<Certificate>, Failure> {
        Ok(call.state.certificates().map(|it| it.without_keys()).collect())
    }
}

impl Handler for GetIssuers {
    async fn handle(self, call: Call<'_>) -> Result<Issuers, Failure> {
        Ok(call.state.issuers().map(|it| it.without_keys()).unwrap_or_default())
    }
}

impl Handler for SetAcmeSettings {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let changed_at = call.context.clock.now();
        let decide = |state: &State| {
            check_settings(&self.0, state).map_err(Failure::invalid)?;
            let before = state.issuers().map(|it| Issuers::clone(it)).unwrap_or_default();
            let is_new = before.settings != *self.0;
            let after = Issuers { settings: (*self.0).clone(), changed_at, ..before };
            Ok((is_new.then(|| issuers_write(after)).into_iter().collect(), ()))
        };
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for RenewCertificate {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self(name) = self;
        let now = call.context.clock.now();
        let decide = |state: &State| Ok((renewal(state, &name, now)?, ()));
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for RotateCertificateKeys {
    async fn handle(self, call: Call<'_>) -> Result<Vec<String>, Failure> {
        Box::pin(rotate(call.context, call.state, self.0)).await
    }
}
