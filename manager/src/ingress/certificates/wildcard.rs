//! Decides whether a host is served with the certificate of a wildcard route. These functions do no
//! I/O.
//!
//! Such a host holds a copy of that certificate. So it is still served after the wildcard's route
//! is gone, until it has ordered one of its own.

use super::plan;
use shoal_model::Timestamp;
use shoal_model::ingress::certificate::{
    AcmeSettings, Certificate, CertificateSource, Issued, Trouble,
};
use std::time::Duration;

/// How many orders for a wildcard's first certificate a host waits for. Later orders are placed
/// only after delays.
const AWAITED_ORDERS_MAX: u32 = 2;

/// A host also waits while the wildcard's order is being retried, for up to this long after its
/// first failure. Otherwise one lost request would cause an order for every name below the
/// wildcard, and CAs rate-limit orders.
const AWAITED_TROUBLE_MAX: Duration = Duration::from_secs(15);

/// The wildcard that would cover `host`.
pub(super) fn above(host: &str) -> Option<String> {
    let (first, parent) = host.split_once('.')?;
    (first != "*").then(|| format!("*.{parent}"))
}

/// Whether the host relies on the certificate of a wildcard that a route needs, and so places no
/// order of its own. The certificate objects of both may not exist yet.
///
/// A host keeps its own certificate until its renewal is due, and completes an order that is not
/// failing.
pub(super) fn is_relied_on(
    wildcard: Option<&Certificate>,
    host: Option<&Certificate>,
    settings: &AcmeSettings,
    now: Timestamp,
) -> bool {
    let source = CertificateSource::Acme(settings.directory().to_owned());
    let has_own = host.filter(|host| host.source == source).is_some_and(|host| {
        now < plan::due_at(host) || (host.order.is_some() && host.trouble.is_none())
    });
    let wildcard = wildcard.filter(|wildcard| wildcard.source == source);
    let issued = wildcard.and_then(|wildcard| wildcard.issued.as_ref());
    // Every renewal is due by five sixths of the lifetime. The host uses the last sixth to get its
    // own certificate.
    let lasts = issued.filter(|issued| issued.source == source).is_some_and(|issued| {
        issued.not_after.since(now) > issued.not_after.since(issued.not_before) / 6
    });
    let is_coming = settings.dns.is_some()
        && wildcard.is_none_or(|wildcard| {
            wildcard.trouble.as_ref().is_none_or(is_brief) && wildcard.orders <= AWAITED_ORDERS_MAX
        });
    !has_own && (lasts || is_coming)
}

fn is_brief(trouble: &Trouble) -> bool {
    trouble.retry_at.is_some_and(|at| at.since(trouble.since) <= AWAITED_TROUBLE_MAX)
}

/// The copy of the wildcard's certificate that the host should serve, if any. A host without any
/// certificate takes it even while it orders its own.
pub(super) fn copy(
    wildcard: &Certificate,
    host: Option<&Certificate>,
    is_relied_on: bool,
    now: Timestamp,
) -> Option<Issued> {
    let issued = wildcard.issued.as_ref()?;
    let is_good = issued.source == wildcard.source && now < issued.not_after;
    let has_none = host.is_none_or(|host| host.issued.is_none());
    let source = CertificateSource::Wildcard(wildcard.name.clone());
    (has_none || (is_relied_on && is_good)).then(|| Issued { source, ..issued.clone() })
}

#[cfg(test)]
mod tests {
    use super::super::plan::tests::{START, issued, wanted};
    use super::*;
    use shoal_model::ingress::certificate::{DnsProvider, DnsSettings};

    const MINUTE: Duration = Duration::from_secs(60);

    fn settings() -> AcmeSettings {
        let provider = DnsProvider::Hook { url: String::new(), secret: None };
        let dns = Some(DnsSettings { provider, wait: MINUTE, is_for_all: false });
        AcmeSettings { directory: Some("a".to_owned()), dns, ..AcmeSettings::default() }
    }

    /// An issued certificate that is valid for 6000 minutes, and due for renewal after 4000.
    fn valid() -> Certificate {
        Certificate { issued: Some(issued(START, MINUTE * 4000)), ..wanted() }
    }

    fn failing(certificate: Certificate) -> Certificate {
        let trouble =
            Trouble { message: String::new(), since: START, last_at: START, retry_at: None };
        Certificate { trouble: Some(trouble), ..certificate }
    }

    fn relies(wildcard: &Certificate, host: Option<&Certificate>, minutes: u32) -> bool {
        is_relied_on(Some(wildcard), host, &settings(), START.plus(MINUTE * minutes))
    }

    #[test]
    fn a_wildcard_stands_for_one_label() {
        assert_eq!(above("a.b.example.com").as_deref(), Some("*.b.example.com"));
        assert_eq!(above("*.example.com"), None);
    }

    #[test]
    fn a_host_waits_only_for_a_wildcard_that_can_come() {
        assert!(is_relied_on(None, None, &settings(), START));
        assert!(!is_relied_on(None, None, &AcmeSettings { dns: None, ..settings() }, START));
        assert!(relies(&wanted(), None, 0));
        assert!(!relies(&failing(wanted()), None, 0));
        assert!(!relies(&Certificate { orders: 3, ..wanted() }, None, 0));
    }

    #[test]
    fn a_host_waits_through_a_brief_failure_of_the_wildcard() {
        let waits_after = |setback: &plan::Setback, failures: u32, asked_wait: Duration| {
            let mut wildcard = wanted();
            let mut now = START;
            for _ in 0..failures {
                now = now.max(plan::attempt_at(&wildcard, Timestamp(0)));
                plan::record(&mut wildcard, setback, asked_wait, now);
            }
            is_relied_on(Some(&wildcard), None, &settings(), now)
        };
        let passing = plan::Setback::Passing("busy".to_owned());
        assert!(waits_after(&passing, 1, Duration::ZERO));
        assert!(waits_after(&passing, 2, Duration::ZERO));
        assert!(!waits_after(&passing, 4, Duration::ZERO));
        assert!(!waits_after(&passing, 1, MINUTE));
        assert!(!waits_after(&plan::Setback::Refused("no".to_owned()), 1, Duration::ZERO));
    }

    #[test]
    fn a_host_orders_its_own_before_a_failing_wildcard_expires() {
        assert!(relies(&failing(valid()), None, 4999));
        assert!(!relies(&failing(valid()), None, 5000));
    }

    #[test]
    fn a_host_keeps_its_own_certificate_until_that_is_due() {
        assert!(!relies(&valid(), Some(&valid()), 3999));
        assert!(relies(&valid(), Some(&valid()), 4000));
    }

    #[test]
    fn a_certificate_that_serves_gives_way_only_to_a_good_copy() {
        let end = START.plus(MINUTE * 6000);
        assert!(copy(&valid(), Some(&valid()), true, START).is_some());
        assert!(copy(&valid(), Some(&valid()), false, START).is_none());
        assert!(copy(&valid(), Some(&valid()), true, end).is_none());
        assert!(copy(&valid(), Some(&wanted()), false, START).is_some());
    }
}
