//! Renewing a certificate early.

use crate::Failure;
use shoal_model::Timestamp;
use shoal_model::ingress::certificate::{CertificateSource, Challenge};
use shoal_model::store::command::{Object, StoreAction};
use shoal_store::State;

/// Makes the certificate of `name` due for renewal.
pub fn renewal(state: &State, name: &str, now: Timestamp) -> Result<Vec<StoreAction>, Failure> {
    let found =
        state.certificate_by_name(name).filter(|certificate| certificate.unused_since.is_none());
    let mut certificate = found.ok_or_else(|| Failure::not_found("certificate", name))?.clone();
    if let CertificateSource::Secret(secret) = &certificate.source {
        return Err(Failure::precondition(format!(
            "the certificate of `{name}` comes from the secret `{secret}`: update that secret"
        )));
    }
    if let CertificateSource::Wildcard(wildcard) = &certificate.source {
        return Err(Failure::precondition(format!(
            "`{name}` uses the certificate of `{wildcard}`: renew that certificate"
        )));
    }
    certificate.issued.iter_mut().for_each(|issued| issued.renew_at = now);
    // An ACME order that is failing at the CA is abandoned, unless its DNS record still has to be
    // removed.
    let is_failing = certificate.trouble.take().is_some_and(|old| old.retry_at.is_some());
    certificate
        .order
        .take_if(|order| is_failing && !matches!(order.challenge, Some(Challenge::Dns { .. })));
    certificate.orders = certificate.orders.min(1);
    Ok(vec![StoreAction::Update(Object::Certificate(Box::new(certificate)))])
}
