//! Replaces the keys that a former manager may have kept. Repeating a rotation does no harm.

use super::authority::{disowns, is_final, words};
use super::objects::write;
use super::settings::issuers_write;
use super::web::Web;
use crate::context::Context;
use crate::dns_providers::roots;
use crate::netfeed::is_ingress_node;
use instant_acme::Error;
use rustls_pki_types::PrivatePkcs8KeyDer;
use shoal_http::Trust;
use shoal_model::Timestamp;
use shoal_model::cluster::Redacted;
use shoal_model::ingress::certificate::{
    Account, Certificate, CertificateSource, EXPOSED_MAX, Issued, Issuers, KeyKind,
};
use shoal_model::primitives::error::{chain, printable};
use shoal_model::route::proxy::INGRESS_LABEL;
use shoal_model::rpc::ErrorCode;
use shoal_rules::Failure;
use shoal_store::State;
use shoal_transport::ca::site;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a rotation waits for the ACME CA. It is below the 20 s timeout of a manager that
/// forwards a request.
const AUTHORITY_WAIT_MAX: Duration = Duration::from_secs(15);
/// Maximum number of certificates in one entry.
const WRITES_MAX: usize = 50;
const ERROR_CHARS_MAX: usize = 700;

/// Replaces the keys of one kind, and returns what is left for the user to do.
pub(crate) async fn rotate(
    context: &Context,
    state: &State,
    kind: KeyKind,
) -> Result<Vec<String>, Failure> {
    check_formers(state, kind).map_err(Failure::precondition)?;
    match kind {
        KeyKind::Account => rotate_account(context, state).await,
        KeyKind::Sites => {
            expose_all(context, |source| !matches!(source, CertificateSource::Secret(_))).await?;
            Ok([own_certificates(state), left_behind(state, context.clock.now())].concat())
        }
        KeyKind::LocalRoot => rotate_local_root(context, state).await,
    }
}

/// Returns a warning for each host that now uses a certificate from a secret, while a certificate
/// that was ordered for it earlier is still valid.
fn left_behind(state: &State, now: Timestamp) -> Vec<String> {
    let own =
        state.certificates().filter(|stored| matches!(stored.source, CertificateSource::Secret(_)));
    let warnings = own.filter_map(|stored| {
        let end = stored.superseded.iter().map(|earlier| earlier.not_after).max()?;
        (now < end).then(|| {
            format!(
                "a certificate that was ordered for `{}` before you supplied your own is valid until {}: ask the CA to revoke it",
                stored.name,
                end.format("%F")
            )
        })
    });
    warnings.collect()
}

/// The reasons why a former manager would receive the new keys, which prevent a rotation.
#[derive(Debug, thiserror::Error)]
enum FormerManager {
    #[error(
        "node `{name}` is still being demoted, and would get the new keys: try again when `shoal node ls` shows it as a worker"
    )]
    NotDemoted { name: String },
    #[error(
        "node `{name}` was a manager, and would get the new keys as an ingress node: remove it, or its label `{INGRESS_LABEL}`"
    )]
    Ingress { name: String },
}

/// Checks that the new keys would not go to a node that was a manager.
fn check_formers(state: &State, kind: KeyKind) -> Result<(), FormerManager> {
    let formers = state.cluster().into_iter().flat_map(|cluster| &cluster.former_managers);
    for node in formers.filter_map(|former| state.node(former.node_id)) {
        let name = node.display_name();
        if node.manager.is_some() {
            return Err(FormerManager::NotDemoted { name });
        }
        if kind != KeyKind::Account && is_ingress_node(node) {
            return Err(FormerManager::Ingress { name });
        }
    }
    Ok(())
}

/// A warning for each secret whose certificate is served.
fn own_certificates(state: &State) -> Vec<String> {
    let secrets = state.certificates().filter_map(|certificate| match &certificate.source {
        CertificateSource::Secret(name) => Some(name),
        CertificateSource::Acme(_) | CertificateSource::Local | CertificateSource::Wildcard(_) => {
            None
        }
    });
    let warning = |name| {
        format!(
            "the key in the secret `{name}` was not replaced: get a certificate for a new key, \
             store it with `shoal secret update {name}`, and have the old certificate revoked"
        )
    };
    secrets.collect::<BTreeSet<_>>().into_iter().map(warning).collect()
}

async fn rotate_local_root(context: &Context, state: &State) -> Result<Vec<String>, Failure> {
    let decide = |state: &State| {
        let issuers = state.issuers().filter(|issuers| issuers.local_root.is_some());
        let Some((issuers, cluster)) = issuers.zip(state.cluster()) else {
            return Ok((Vec::new(), Vec::new()));
        };
        let root = site::local_root(cluster.id, context.clock.now());
        let root = root.map_err(|err| Failure::new(ErrorCode::Internal, chain(&err)))?;
        let issuers = Issuers { local_root: Some(root), ..Issuers::clone(issuers) };
        let warning = "clients must trust the new root certificate from `shoal cert root`, and \
             stop trusting the old one";
        Ok((vec![issuers_write(issuers)], vec![warning.to_owned()]))
    };
    let warnings = context.propose_decided(state, decide).await?;
    expose_all(context, |source| *source == CertificateSource::Local).await?;
    Ok(warnings)
}

/// Marks the certificates from these sources as exposed.
async fn expose_all(
    context: &Context,
    is_meant: fn(&CertificateSource) -> bool,
) -> Result<(), Failure> {
    let now = context.clock.now();
    let state = context.fresh_view().await?;
    let ids: Vec<_> = state.certificates().map(|certificate| certificate.id).collect();
    for ids in ids.chunks(WRITES_MAX) {
        let decide = |state: &State| {
            let stored = ids.iter().filter_map(|id| state.certificate(*id));
            let meant = stored.filter(|certificate| is_meant(&certificate.source));
            Ok((meant.map(|certificate| write(exposed(certificate, now))).collect(), ()))
        };
        context.propose_decided(&context.store.view(), decide).await?;
    }
    Ok(())
}

/// Returns the certificate with its replacement due now. It is served until it is replaced, unless
/// no route needs it.
fn exposed(stored: &Certificate, now: Timestamp) -> Certificate {
    // A pending order is dropped, because its key is exposed too.
    let mut certificate =
        Certificate { order: None, trouble: None, orders: stored.orders.min(1), ..stored.clone() };
    certificate.has_unrevoked = false;
    let earlier = certificate.superseded.drain(..).filter(|earlier| now < earlier.not_after);
    certificate.exposed.extend(earlier.map(|earlier| earlier.der));
    // A copy is replaced and revoked together with the wildcard's own certificate.
    let is_copy = |issued: &Issued| matches!(issued.source, CertificateSource::Wildcard(_));
    if let Some(issued) = certificate.issued.as_mut().filter(|issued| !is_copy(issued)) {
        issued.renew_at = issued.renew_at.min(now);
        let leaf = issued.chain_der.first().filter(|leaf| !stored.exposed.contains(leaf));
        certificate.exposed.extend(leaf.filter(|_| issued.source == stored.source).cloned());
        certificate.exposed.drain(..certificate.exposed.len().saturating_sub(EXPOSED_MAX));
    }
    if certificate.unused_since.is_some() {
        certificate.issued = None;
        certificate.unused_since = Some(now);
    }
    certificate
}

/// Replaces the ACME account's key but keeps the account, so that its binding, its rate limits and
/// the CAA records that refer to it remain valid.
async fn rotate_account(context: &Context, state: &State) -> Result<Vec<String>, Failure> {
    let Some(issuers) = state.issuers() else { return Ok(Vec::new()) };
    let Some(account) = &issuers.account else { return Ok(Vec::new()) };
    let web = Web::new(Trust::Authorities(roots(&issuers.settings).unwrap_or_default()));
    let changed =
        tokio::time::timeout(AUTHORITY_WAIT_MAX, Box::pin(change_key(&web, account))).await;
    let changed = changed.map_err(|_| "the CA does not respond".to_owned());
    let key = changed.and_then(|key| key.map_err(|err| words(&err))).map_err(|why| {
        let why = printable(&why, ERROR_CHARS_MAX);
        Failure::precondition(format!(
            "the key of the ACME account is not replaced: {why}; try again"
        ))
    })?;
    let warning = key.is_none().then(|| {
        format!(
            "the CA did not accept a new key, and the old key is no longer valid for the account `{}`, so the next order creates \
             a new account. Somebody else may have changed the key: ask the CA to close that account",
            printable(&account.url, ERROR_CHARS_MAX)
        )
    });
    let next = key.map(|key| Account { key_der: Redacted(key), ..account.clone() });
    replace_account(context, account, next).await?;
    Ok(Vec::from_iter(warning))
}

/// Returns the account's new key, as PKCS#8 DER. `None` if the CA accepts no new key, and the old
/// key is no longer usable.
async fn change_key(web: &Web, stored: &Account) -> Result<Option<Vec<u8>>, Error> {
    let builder = instant_acme::Account::builder_with_http(Box::new(web.clone()));
    let key = PrivatePkcs8KeyDer::from(stored.key_der.0.clone());
    let mut account = builder.from_parts(stored.url.clone(), key, stored.directory.clone()).await?;
    let err = match account.update_key().await {
        Ok(credentials) => return Ok(Some(credentials.private_key().secret_pkcs8_der().to_vec())),
        Err(err) => err,
    };
    // The library has no variant for a CA that can't change keys.
    if !is_final(&err) && !matches!(err, Error::Str(text) if text.contains("rollover")) {
        return Err(err);
    }
    account.deactivate().await?;
    if disowns(web, stored).await { Ok(None) } else { Err(err) }
}

/// Replaces the account `old` with `next`. If `next` is `None`, an account that was stored
/// concurrently is kept.
pub(super) async fn replace_account(
    context: &Context,
    old: &Account,
    next: Option<Account>,
) -> Result<(), Failure> {
    let decide = |state: &State| {
        let is_meant = |issuers: &Issuers| next.is_some() || issuers.account.as_ref() == Some(old);
        let issuers = state.issuers().filter(|issuers| is_meant(issuers));
        let changed =
            issuers.map(|issuers| Issuers { account: next.clone(), ..Issuers::clone(issuers) });
        Ok((Vec::from_iter(changed.map(issuers_write)), ()))
    };
    context.propose_decided(&context.store.view(), decide).await
}
