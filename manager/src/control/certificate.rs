//! Certificates and their settings. No answer holds a key.

use super::handler::{Call, Handler};
use crate::entrance::certificates::{check_settings, issuers_write, rotate};
use shoal_model::certificate::{Certificate, Challenge, Issuers, Source};
use shoal_model::command::{Object, StoreAction};
use shoal_model::control::request::{
    GetIssuers, ListCertificates, RenewCertificate, RotateCertificateKeys, SetAcmeSettings,
};
use shoal_rules::Failure;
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
        let decide = |state: &State| {
            let found = state
                .certificate_by_name(&name)
                .filter(|certificate| certificate.unused_since.is_none());
            let mut certificate =
                found.ok_or_else(|| Failure::not_found("certificate", &name))?.clone();
            if let Source::Secret(secret) = &certificate.source {
                return Err(Failure::precondition(format!(
                    "the certificate of `{name}` comes from the secret `{secret}`: update that"
                )));
            }
            if let Source::Wildcard(wildcard) = &certificate.source {
                return Err(Failure::precondition(format!(
                    "`{name}` has the certificate of `{wildcard}`: renew that"
                )));
            }
            certificate.issued.iter_mut().for_each(|issued| issued.renew_at = now);
            // An order that fails at the authority is given up, unless its record has to be removed from DNS.
            let is_failing = certificate.trouble.take().is_some_and(|old| old.retry_at.is_some());
            certificate.order.take_if(|order| {
                is_failing && !matches!(order.challenge, Some(Challenge::Dns { .. }))
            });
            certificate.orders = certificate.orders.min(1);
            Ok((vec![StoreAction::Update(Object::Certificate(Box::new(certificate)))], ()))
        };
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for RotateCertificateKeys {
    async fn handle(self, call: Call<'_>) -> Result<Vec<String>, Failure> {
        Box::pin(rotate(call.context, call.state, self.0)).await
    }
}
