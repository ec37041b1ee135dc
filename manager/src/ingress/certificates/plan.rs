//! What each certificate needs, and when. These functions do no I/O.

use shoal_model::ingress::certificate::{
    AcmeSettings, Certificate, CertificateSource, Issued, SECRET_LABEL, Trouble, covers, is_private,
};
use shoal_model::primitives::error::printable;
use shoal_model::secret::SecretKind;
use shoal_model::{Secret, Timestamp};
use shoal_store::State;
use shoal_transport::ca::site::Site;
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);
const MESSAGE_CHARS_MAX: usize = 700;

/// The minutes between one ACME order and the next, by the number of consecutive orders. The second
/// order needs no wait, so that a new leader replaces a lost order immediately. There are never
/// five orders in one hour, because Let's Encrypt allows five failures per hour.
const ORDER_PAUSES: [u32; 7] = [0, 0, 5, 15, 45, 120, 360];

/// The minimum time for which the leader's own failed check of a name delays an order. After that
/// the CA decides, because the leader may be unable to reach its own public address.
const CHECK_GRACE_MIN: Duration = Duration::from_secs(600);

/// Why an attempt ended without a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Setback {
    /// The write to the store failed. That says nothing about the certificate.
    Store,
    /// The challenge can't be fetched yet. The CA has not been asked to fetch it, so checking again
    /// counts towards none of its limits.
    Unreachable(String),
    /// A temporary failure. The order, if there is one, is still valid.
    Passing(String),
    /// The order has failed, and can't be continued.
    Refused(String),
}

/// Whether the secret offers a certificate to routes.
pub(super) fn is_offered(secret: &Secret) -> bool {
    secret.spec.kind == SecretKind::Secret && secret.spec.labels.contains_key(SECRET_LABEL)
}

/// The certificates in secrets.
pub(super) fn own_certificates(state: &State) -> Vec<Site> {
    let read = |secret: &Secret| {
        Site::from_bundle(
            &secret.newest.data.0,
            CertificateSource::Secret(secret.spec.name.clone()),
        )
        .ok()
    };
    state.secrets().filter(|it| is_offered(it)).filter_map(|secret| read(secret)).collect()
}

/// Returns the certificate from a secret that covers the host, is already valid, and expires last.
pub(super) fn best_own<'a>(own: &'a [Site], host: &str, now: Timestamp) -> Option<&'a Issued> {
    let fitting = own.iter().filter(|site| site.names.iter().any(|name| covers(name, host)));
    fitting.map(|site| &site.issued).max_by_key(|it| (it.not_before <= now, it.not_after))
}

/// Where the certificate of a host comes from.
pub(super) fn source_of(
    host: &str,
    own: Option<&Issued>,
    settings: &AcmeSettings,
) -> CertificateSource {
    match own {
        Some(own) => own.source.clone(),
        None if is_private(host) => CertificateSource::Local,
        None => CertificateSource::Acme(settings.directory().to_owned()),
    }
}

/// Whether any host serves this certificate, as its own or as a copy.
pub(super) fn is_served(state: &State, leaf: &[u8]) -> bool {
    let mut leaves = state.certificates().filter_map(|stored| stored.served()?.chain_der.first());
    leaves.any(|served| served == leaf)
}

/// When the settings last changed, or a secret that they name, such as a provider's token.
pub(super) fn settings_changed_at(state: &State) -> Timestamp {
    let Some(issuers) = state.issuers() else { return Timestamp(0) };
    let names = issuers.settings.secrets();
    let secrets = names.filter_map(|name| state.secret_by_name(SecretKind::Secret, name));
    secrets.map(|secret| secret.meta.updated_at).fold(issuers.changed_at, Ord::max)
}

/// Returns when the certificate must be replaced by a new one from its source.
pub(super) fn due_at(certificate: &Certificate) -> Timestamp {
    let current = certificate.issued.as_ref().filter(|issued| issued.source == certificate.source);
    current.map_or(Timestamp(0), |issued| issued.renew_at)
}

/// Returns when the leader may next work on an ACME order. A change of the settings cancels every
/// wait.
pub(super) fn attempt_at(certificate: &Certificate, settings_changed_at: Timestamp) -> Timestamp {
    let trouble =
        certificate.trouble.as_ref().filter(|trouble| trouble.last_at >= settings_changed_at);
    let retry_at = trouble.and_then(|trouble| trouble.retry_at).unwrap_or_default();
    if certificate.order.is_some() {
        return retry_at;
    }
    let due_at = due_at(certificate);
    let is_paced = certificate.ordered_at >= settings_changed_at && !has_lived(certificate, due_at);
    retry_at.max(due_at).max(if is_paced { next_order_at(certificate) } else { Timestamp(0) })
}

/// Whether the last order produced a certificate that was in use for a quarter of its lifetime. If
/// so, the count of consecutive orders restarts. So a CA that wants each certificate replaced
/// immediately gets orders at growing intervals.
pub(super) fn has_lived(certificate: &Certificate, at: Timestamp) -> bool {
    certificate.issued.as_ref().is_some_and(|issued| {
        let quarter = issued.not_after.since(issued.not_before) / 4;
        let mark = issued.not_before.plus(quarter);
        certificate.ordered_at < mark && mark <= at
    })
}

fn next_order_at(certificate: &Certificate) -> Timestamp {
    let row = (certificate.orders as usize).min(ORDER_PAUSES.len() - 1);
    certificate.ordered_at.plus(MINUTE * ORDER_PAUSES[row])
}

/// Whether the leader's own check may still delay the order. It may do so at least until the next
/// order is allowed, so that a name that is fixed meanwhile never has to wait for a retry delay.
pub(super) fn heeds_check(certificate: &Certificate, now: Timestamp) -> bool {
    now < next_order_at(certificate).max(certificate.ordered_at.plus(CHECK_GRACE_MIN))
}

/// The pause before the leader checks a name again.
pub(super) fn check_pause(certificate: &Certificate, now: Timestamp) -> Duration {
    (now.since(certificate.ordered_at) / 10).clamp(Duration::from_secs(2), MINUTE)
}

/// Records a setback. `asked_wait` is the CA's `Retry-After`.
pub(super) fn record(
    certificate: &mut Certificate,
    setback: &Setback,
    asked_wait: Duration,
    now: Timestamp,
) {
    let since = certificate.trouble.as_ref().map_or(now, |trouble| trouble.since);
    let (message, wait) = match setback {
        Setback::Store => return,
        Setback::Unreachable(message) => (message, None),
        Setback::Passing(message) => {
            (message, Some((now.since(since) / 2).clamp(Duration::from_secs(5), MINUTE * 30)))
        }
        Setback::Refused(message) => {
            certificate.order = None;
            (message, Some(MINUTE))
        }
    };
    // The text may come from an untrusted server, and ends up on a terminal.
    let message = printable(message, MESSAGE_CHARS_MAX);
    let is_known = |known: &Trouble| known.message == message && known.retry_at.is_none();
    if wait.is_none() && certificate.trouble.as_ref().is_some_and(is_known) {
        return;
    }
    let paced = if certificate.order.is_none() { next_order_at(certificate) } else { now };
    let asked_wait = asked_wait.min(MINUTE * 60 * 24 * 7);
    let retry_at = wait.map(|wait| now.plus(wait.max(asked_wait)).max(paced));
    certificate.trouble = Some(Trouble { message, since, last_at: now, retry_at });
}

/// Returns the renewal time within the CA's window. It is derived from the serial number, so that
/// all leaders agree.
pub(super) fn moment_in(issued: &Issued, start: Timestamp, end: Timestamp) -> Timestamp {
    let draw = u32::from(shoal_transport::ca::sha256(issued.serial.as_bytes())[0]);
    // However late the window is, leave enough time to recover from a failure.
    let life = issued.not_after.since(issued.not_before);
    start.plus(end.since(start) / 256 * draw).min(issued.not_before.plus(life / 6 * 5))
}

/// The pause before the CA is asked again about a certificate's renewal.
pub(super) fn advice_pause(issued: &Issued, asked: Option<Duration>) -> Duration {
    let longest = (issued.not_after.since(issued.not_before) / 20).min(MINUTE * 60 * 6);
    asked.map_or(longest, |asked| asked.max(MINUTE).min(longest)).max(Duration::from_secs(5))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use shoal_model::cluster::Redacted;
    use shoal_model::{CertificateId, Meta};

    pub(in crate::ingress::certificates) const START: Timestamp =
        Timestamp::from_seconds(1_800_000_000);

    pub(in crate::ingress::certificates) fn wanted() -> Certificate {
        Certificate {
            id: CertificateId::from_bits(1),
            meta: Meta::default(),
            name: "shop.example.com".to_owned(),
            source: CertificateSource::Acme("a".to_owned()),
            issued: None,
            order: None,
            orders: 0,
            ordered_at: Timestamp(0),
            trouble: None,
            unused_since: None,
            exposed: Vec::new(),
            superseded: Vec::new(),
            has_unrevoked: false,
            temporary: None,
        }
    }

    pub(in crate::ingress::certificates) fn issued(
        at: Timestamp,
        renewed_after: Duration,
    ) -> Issued {
        Issued {
            chain_der: Vec::new(),
            key_der: Redacted(Vec::new()),
            source: wanted().source,
            issuer: String::new(),
            serial: "01".to_owned(),
            not_before: at,
            not_after: at.plus(MINUTE * 6000),
            renew_at: at.plus(renewed_after),
        }
    }

    /// The minutes at which the first orders go out, if `outcome` follows each.
    fn orders(outcome: impl Fn(&mut Certificate, Timestamp)) -> Vec<u64> {
        let mut certificate = wanted();
        let mut now = START;
        let order = |_| {
            now = now.max(attempt_at(&certificate, Timestamp(0)));
            certificate.orders =
                if has_lived(&certificate, now) { 1 } else { certificate.orders + 1 };
            certificate.ordered_at = now;
            outcome(&mut certificate, now);
            now.since(START).as_secs() / 60
        };
        (0..6).map(order).collect()
    }

    #[test]
    fn orders_are_paced_whatever_ends_them() {
        let refused = Setback::Refused("no".to_owned());
        assert_eq!(orders(|_, _| {}), [0, 0, 5, 20, 65, 185], "a crash loop");
        assert_eq!(
            orders(|it, now| record(it, &refused, Duration::ZERO, now)),
            [0, 1, 6, 21, 66, 186]
        );
        assert_eq!(orders(|it, now| record(it, &refused, MINUTE * 500, now))[..3], [0, 500, 1000]);
        let revoked = orders(|it, now| it.issued = Some(issued(now, Duration::ZERO)));
        assert_eq!(revoked, [0, 0, 5, 20, 65, 185]);
        let healthy = orders(|it, now| it.issued = Some(issued(now, MINUTE * 3000)));
        assert_eq!(healthy, [0, 3000, 6000, 9000, 12_000, 15_000]);
    }

    #[test]
    fn new_settings_end_a_wait() {
        let mut certificate = Certificate { orders: 9, ordered_at: START, ..wanted() };
        record(&mut certificate, &Setback::Refused("no".to_owned()), Duration::ZERO, START);
        assert_eq!(attempt_at(&certificate, Timestamp(0)), START.plus(MINUTE * 360));
        assert!(attempt_at(&certificate, START.plus(MINUTE)) <= START);
    }

    #[test]
    fn repeated_check_writes_nothing() {
        let mut certificate = wanted();
        let elsewhere = Setback::Unreachable("no".to_owned());
        record(&mut certificate, &elsewhere, Duration::ZERO, START);
        let before = certificate.clone();
        record(&mut certificate, &elsewhere, Duration::ZERO, START.plus(MINUTE));
        assert_eq!(certificate, before);
    }

    #[test]
    fn advice_cannot_delay_a_renewal_past_the_end() {
        let late = START.plus(MINUTE * 9000);
        assert_eq!(moment_in(&issued(START, MINUTE), late, late), START.plus(MINUTE * 5000));
    }
}
