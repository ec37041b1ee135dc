//! Keeps one certificate object for each route host name, and supplies the certificates that need
//! no external CA.

use super::settings::issuers_write;
use super::{plan, wildcard};
use shoal_model::cluster::level;
use shoal_model::ingress::certificate::{
    AcmeSettings, Certificate, CertificateSource, Issued, Issuers,
};
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::{CertificateId, Meta, Timestamp, Version};
use shoal_rules::{IdSource, Pass};
use shoal_store::State;
use shoal_transport::ca::site::{self, Site, SiteError};
use std::collections::BTreeSet;

/// The maximum number of writes in one pass. It bounds both the size of the log entry and the time
/// spent generating keys.
const WRITES_MAX: usize = 50;

/// Returns the writes that reconcile the certificate objects with `hosts`.
pub(super) fn align(
    state: &State,
    hosts: &BTreeSet<String>,
    own: &[Site],
    now: Timestamp,
    ids: &dyn IdSource,
) -> Result<Pass, SiteError> {
    let mut pass = Pass::default();
    let mut issuers = state.issuers().map(|it| Issuers::clone(it)).unwrap_or_default();
    for host in hosts {
        if pass.actions.len() >= WRITES_MAX {
            return Ok(pass);
        }
        let stored = state.certificate_by_name(host);
        let (source, given) = supply(state, hosts, own, &issuers.settings, host, now);
        let is_due = source == CertificateSource::Local
            && stored.is_none_or(|certificate| plan::due_at(certificate) <= now);
        let needs_temporary = source.is_ordered()
            && given.is_none()
            && state.feature_level() >= level::V0_2
            && stored.is_none_or(|stored| stored.issued.is_none() && stored.temporary.is_none());
        if let Some(stored) = stored
            && (stored.source == source && stored.unused_since.is_none())
            && !(is_due || needs_temporary)
            && (given.is_none() || stored.issued == given)
        {
            if source == CertificateSource::Local {
                pass.wake_after(plan::due_at(stored).since(now));
            }
            continue;
        }
        let mut next = with_source(stored, host, source, ids);
        if let Some(given) = given {
            next.supersede(given, now);
        } else if needs_temporary {
            next.temporary = Some(site::temporary(host, now)?);
        } else if next.source == CertificateSource::Local {
            if let (None, Some(cluster)) = (&issuers.local_root, state.cluster()) {
                issuers.local_root = Some(site::local_root(cluster.id, now)?);
                pass.actions.push(issuers_write(issuers.clone()));
            }
            let Some(root) = &issuers.local_root else { continue };
            next.issued = Some(site::issue_local(root, host, now)?);
            // Don't revoke the exposed certificates, because no client checks the local CA's
            // revocations.
            next.exposed.clear();
        }
        pass.actions.push(write(next));
    }
    for unused in state.certificates().filter(|it| !hosts.contains(&it.name)) {
        if pass.actions.len() < WRITES_MAX {
            retire(unused, now, &mut pass);
        }
    }
    Ok(pass)
}

/// Returns the source of a host's certificates, and the certificate that is already available from
/// a secret or a wildcard, if any.
fn supply(
    state: &State,
    hosts: &BTreeSet<String>,
    own: &[Site],
    settings: &AcmeSettings,
    host: &str,
    now: Timestamp,
) -> (CertificateSource, Option<Issued>) {
    let own = plan::best_own(own, host, now);
    let source = plan::source_of(host, own, settings);
    // Ingress nodes have a wildcard certificate's private key, so the access port orders its own
    // certificate.
    let may_share =
        source.is_ordered() && state.feature_level() >= level::V0_2 && !state.is_port_name(host);
    let Some(name) = wildcard::above(host).filter(|name| may_share && hosts.contains(name)) else {
        return (source, own.cloned());
    };
    let stored = state.certificate_by_name(host);
    let shared = state.certificate_by_name(&name);
    let is_relied_on = wildcard::is_relied_on(shared, stored, settings, now);
    let copy = shared.and_then(|shared| wildcard::copy(shared, stored, is_relied_on, now));
    (if is_relied_on { CertificateSource::Wildcard(name) } else { source }, copy)
}

/// Returns the certificate object for a host that a route needs. If its source changes, it keeps
/// the certificate that it serves, and drops its ACME order.
fn with_source(
    stored: Option<&Certificate>,
    host: &str,
    source: CertificateSource,
    ids: &dyn IdSource,
) -> Certificate {
    let is_shared = |source: &CertificateSource| matches!(source, CertificateSource::Wildcard(_));
    match stored {
        Some(stored) if stored.source == source => {
            Certificate { unused_since: None, ..stored.clone() }
        }
        // The CA stays the same, so its limits and the pending revocations still count.
        Some(stored)
            if (stored.source.is_ordered() && source.is_ordered())
                && (is_shared(&stored.source) || is_shared(&source)) =>
        {
            Certificate { source, order: None, trouble: None, unused_since: None, ..stored.clone() }
        }
        _ => Certificate {
            id: stored.map_or_else(|| CertificateId::from_bits(ids.bits()), |stored| stored.id),
            meta: stored.map_or_else(Meta::default, |stored| stored.meta),
            name: host.to_owned(),
            source,
            issued: stored.and_then(|stored| stored.issued.clone()),
            order: None,
            orders: 0,
            ordered_at: Timestamp(0),
            trouble: None,
            unused_since: None,
            exposed: Vec::new(),
            superseded: stored.map(|stored| stored.superseded.clone()).unwrap_or_default(),
            has_unrevoked: false,
            temporary: stored.and_then(|stored| stored.temporary.clone()),
        },
    }
}

/// Handles a certificate that no route needs. The record of what the CA has issued or refused is
/// kept, so that repeatedly removing and deploying a stack places no new orders.
fn retire(certificate: &Certificate, now: Timestamp, pass: &mut Pass) {
    const DAY: std::time::Duration = std::time::Duration::from_secs(24 * 3600);
    let ordered = certificate
        .issued
        .as_ref()
        .filter(|issued| matches!(issued.source, CertificateSource::Acme(_)));
    let kept_until = ordered.map(|issued| issued.not_after).unwrap_or_default();
    let kept_until = kept_until.max(certificate.ordered_at.plus(DAY));
    let revoking = certificate.unused_since.filter(|_| !certificate.exposed.is_empty());
    let kept_until = kept_until.max(revoking.map(|since| since.plus(DAY)).unwrap_or_default());
    if kept_until <= now {
        let key = ObjectKey::Certificate(certificate.id);
        pass.actions.push(StoreAction::Remove { key, version: Some(certificate.meta.version) });
    } else if certificate.unused_since.is_none() {
        let mut unused = Certificate { unused_since: Some(now), ..certificate.clone() };
        unused.order.iter_mut().for_each(|order| order.challenge = None);
        pass.actions.push(write(unused));
    } else {
        pass.wake_after(kept_until.since(now));
    }
}

/// The action that stores a certificate.
pub(super) fn write(certificate: Certificate) -> StoreAction {
    let is_new = certificate.meta.version == Version(0);
    let object = Object::Certificate(Box::new(certificate));
    if is_new { StoreAction::Create(object) } else { StoreAction::Update(object) }
}
