//! Keeps one certificate object for each host of the routes, and fills those that need no outside authority.

use super::plan;
use super::settings::issuers_write;
use crate::rules::{IdSource, Pass};
use crate::store::State;
use shoal_model::certificate::{Certificate, Issuers, Source};
use shoal_model::command::{Object, ObjectKey, StoreAction};
use shoal_model::{CertificateId, Meta, Timestamp, Version};
use shoal_transport::ca::site::{self, Site, SiteError};
use std::collections::BTreeSet;

/// Maximum writes of one pass. It bounds both the entry and the time for making keys.
const WRITES_MAX: usize = 50;

/// The writes that bring the objects in line with `hosts`.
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
        let own = plan::best_own(own, host, now);
        let source = plan::source_of(host, own, &issuers.settings);
        let stored = state.certificate_by_name(host);
        let is_due = source == Source::Local
            && stored.is_none_or(|certificate| plan::due_at(certificate) <= now);
        if let Some(stored) = stored
            && (stored.source == source && stored.unused_since.is_none() && !is_due)
            && own.is_none_or(|own| stored.issued.as_ref() == Some(own))
        {
            if source == Source::Local {
                pass.wake_after(plan::due_at(stored).since(now));
            }
            continue;
        }
        let mut next = match stored {
            Some(stored) if stored.source == source => {
                Certificate { unused_since: None, ..stored.clone() }
            }
            _ => Certificate {
                id: stored.map_or_else(
                    || CertificateId::from_bits(ids.bits()),
                    |certificate| certificate.id,
                ),
                meta: stored.map_or_else(Meta::default, |certificate| certificate.meta),
                name: host.clone(),
                source,
                issued: stored.and_then(|certificate| certificate.issued.clone()),
                order: None,
                orders: 0,
                ordered_at: Timestamp(0),
                trouble: None,
                unused_since: None,
                exposed: Vec::new(),
                superseded: stored
                    .map(|certificate| certificate.superseded.clone())
                    .unwrap_or_default(),
                has_unrevoked: false,
            },
        };
        if let Some(own) = own {
            next.supersede(own.clone(), now);
        } else if next.source == Source::Local {
            if let (None, Some(cluster)) = (&issuers.local_root, state.cluster()) {
                issuers.local_root = Some(site::local_root(cluster.id, now)?);
                pass.actions.push(issuers_write(issuers.clone()));
            }
            let Some(root) = &issuers.local_root else { continue };
            next.issued = Some(site::issue_local(root, host, now)?);
            // Nobody reads revocations of the local authority.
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

/// What an authority gave or refused is remembered, so that removing and deploying a stack again and again orders
/// nothing new.
fn retire(certificate: &Certificate, now: Timestamp, pass: &mut Pass) {
    const DAY: std::time::Duration = std::time::Duration::from_secs(24 * 3600);
    let ordered =
        certificate.issued.as_ref().filter(|issued| matches!(issued.source, Source::Acme(_)));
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
