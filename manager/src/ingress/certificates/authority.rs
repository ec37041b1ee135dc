//! Interprets the responses of an ACME CA.

use super::web::Web;
use instant_acme::{Account, Error, Key, Problem};
use rustls_pki_types::PrivatePkcs8KeyDer;
use shoal_model::ingress::certificate;
use shoal_model::primitives::error;

/// Whether the CA says that no account exists for the key. A normal request with a replaced key
/// gets only a "malformed" error, so this has to be asked separately.
pub(super) async fn disowns(web: &Web, account: &certificate::Account) -> bool {
    let der = PrivatePkcs8KeyDer::from(account.key_der.0.clone());
    let Ok(key) = Key::from_pkcs8_der(der.clone_key()) else { return false };
    let builder = Account::builder_with_http(Box::new(web.clone()));
    let found = builder.from_key((key, der.into()), account.directory.clone()).await;
    matches!(found, Err(Error::Api(problem))
        if is_kind(&problem, "accountDoesNotExist") || is_kind(&problem, "unauthorized"))
}

pub(super) fn is_kind(problem: &Problem, kind: &str) -> bool {
    problem.r#type.as_deref().and_then(|it| it.rsplit(':').next()) == Some(kind)
}

/// Whether the same request would be rejected again. An error status without an ACME problem type
/// may come from a server in front of the CA, and proves nothing.
pub(super) fn is_final(err: &Error) -> bool {
    matches!(err, Error::Api(problem) if problem.r#type.is_some()
        && !is_kind(problem, "badNonce")
        && problem.status.is_none_or(|status| status != 429 && status < 500))
}

/// Whether a simpler request may succeed at once. That is not so if the CA is busy, or has not
/// answered.
pub(super) fn may_be_due_to_the_request(err: &Error) -> bool {
    let is_internal = matches!(err, Error::Api(Problem { status: Some(500), .. }));
    is_internal || is_final(err) || is_gone(err) || matches!(err, Error::Unsupported(_))
}

/// Whether the requested object does not exist, whichever server reports that.
pub(super) fn is_gone(err: &Error) -> bool {
    matches!(err, Error::Api(problem) if matches!(problem.status, Some(404 | 410)))
}

pub(super) fn words(err: &Error) -> String {
    match err {
        Error::Api(Problem { detail: Some(detail), .. }) => format!("the CA says: {detail}"),
        Error::Api(problem) => format!("the CA says: {problem}"),
        _ => format!("the CA does not respond correctly: {}", error::chain(err)),
    }
}
