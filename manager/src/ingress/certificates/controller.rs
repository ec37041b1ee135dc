//! The leader's certificate loop: it watches routes and secrets, and starts the work that is due.

use super::order::Attempt;
use super::{objects, plan};
use crate::context::Context;
use crate::runner::{Jobs, Reconciler};
use futures_util::FutureExt as _;
use shoal_model::ingress::certificate::{Certificate, CertificateSource};
use shoal_model::route::RouteTls;
use shoal_model::{CertificateId, Timestamp};
use shoal_rules::ingress::dns_records;
use shoal_rules::{IdSource, Moment, Pass};
use shoal_store::{Change, Entity, State};
use shoal_transport::ca::site::Site;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tracing::warn;

/// Maximum number of certificates that are worked on at once.
const ATTEMPTS_MAX: usize = 8;

/// The kinds of work with a CA.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    Order,
    Revocation,
    Advice,
}

/// The part of the controller's cached state that a change of the store invalidates.
enum Outdated {
    Hosts,
    OwnCertificates,
    /// Only the times at which work is due must be recomputed.
    Schedule,
}

/// The leader's loop that gets, renews and revokes the certificates of routes.
pub(crate) struct CertificateController {
    context: Context,
    /// The hosts that need a certificate; `None` after a change of routes.
    hosts: Option<BTreeSet<String>>,
    /// The cached certificates from secrets; `None` after one of those secrets has changed.
    own: Option<Vec<Site>>,
    /// Each attempt returns its kind of work, and the pause before the next attempt of that kind.
    attempts: Jobs<CertificateId, (Work, Duration)>,
    /// Retry delays that protect no CA rate limit, and so need not survive a leader change.
    pauses: BTreeMap<(CertificateId, Work), Instant>,
    registration: Arc<Mutex<()>>,
}

impl Reconciler for CertificateController {
    const NAME: &'static str = "certificates";

    // The local CA's first certificates must not be stored without its root.
    const IS_ATOMIC: bool = true;

    async fn wakeup(&mut self) {
        let (id, (work, pause)) = self.attempts.next_ended().await;
        self.pauses.insert((id, work), Instant::now() + pause);
    }

    fn ignores(&self, change: &Change, state: &State) -> bool {
        outdated_by(change, state).is_none()
    }

    fn reset(&mut self, _: &State) {
        self.hosts = None;
        self.own = None;
    }

    fn note(&mut self, change: &Change, state: &State) {
        match outdated_by(change, state) {
            Some(Outdated::Hosts) => self.hosts = None,
            Some(Outdated::OwnCertificates) => self.own = None,
            Some(Outdated::Schedule) | None => {}
        }
    }

    fn plan(&mut self, state: &State, now: Moment, ids: &dyn IdSource) -> Pass {
        let hosts = self.hosts.get_or_insert_with(|| {
            let secured = state.routes().filter(|route| route.spec.options.tls != RouteTls::Off);
            let of_routes = secured.map(|route| &route.spec.key.host);
            let of_port = state.open_port().and_then(|port| port.name.as_ref());
            of_routes.chain(of_port).map(ToString::to_string).collect()
        });
        let own = self.own.get_or_insert_with(|| plan::own_certificates(state));
        let mut pass = objects::align(state, hosts, own, now.wall, ids).unwrap_or_else(|err| {
            warn!(err = &err as &dyn std::error::Error, "failed to create a certificate");
            Pass::default()
        });
        if pass.actions.is_empty() {
            self.start_due(state, now.wall, &mut pass);
        } else {
            // Attempts start only from a view that contains these writes, so run another pass.
            pass.wake_after(Duration::ZERO);
        }
        pass
    }
}

/// Returns what the change invalidates, or `None` if it does not concern certificates.
fn outdated_by(change: &Change, state: &State) -> Option<Outdated> {
    let is_offered =
        |entity: &Entity| matches!(entity, Entity::Secret(secret) if plan::is_offered(secret));
    match (&change.before, &change.after, change.newest()) {
        _ if state.concerns_labels(change) => Some(Outdated::Hosts),
        (Some(Entity::Service(old)), Some(Entity::Service(new)), _)
            if old.pending_delete == new.pending_delete
                && old.spec.routes == new.spec.routes
                && old.spec.task.container.labels == new.spec.task.container.labels
                && old.spec.labels == new.spec.labels =>
        {
            None
        }
        (.., Some(Entity::Service(_) | Entity::Cluster(_))) => Some(Outdated::Hosts),
        (.., Some(Entity::Certificate(_) | Entity::Issuers(_))) => Some(Outdated::Schedule),
        (old, new, _) if old.iter().chain(new).any(is_offered) => Some(Outdated::OwnCertificates),
        (.., Some(Entity::Secret(secret))) if state.is_acme_secret(secret) => {
            Some(Outdated::Schedule)
        }
        _ => None,
    }
}

impl CertificateController {
    pub(crate) fn new(context: &Context) -> Self {
        Self {
            context: context.clone(),
            hosts: None,
            own: None,
            attempts: Jobs::default(),
            pauses: BTreeMap::new(),
            registration: Arc::default(),
        }
    }

    /// Starts the attempts that are due, and has `pass` wake the loop when the next one is.
    fn start_due(&mut self, state: &State, now: Timestamp, pass: &mut Pass) {
        let changed_at = plan::settings_changed_at(state);
        let settings = state.issuers().map(|issuers| issuers.settings.clone()).unwrap_or_default();
        let source = CertificateSource::Acme(settings.directory().to_owned());
        let instant = Instant::now();
        self.pauses.retain(|_, until| instant < *until);
        let mut due: Vec<(Work, Timestamp, &Certificate)> = Vec::new();
        for certificate in state.certificates() {
            let is_shared = matches!(certificate.source, CertificateSource::Wildcard(_));
            if !(certificate.source == source || is_shared)
                || self.attempts.contains(certificate.id)
            {
                continue;
            }
            let after_pause = |work, wait: Duration| {
                let until = self.pauses.get(&(certificate.id, work));
                (until.map_or(wait, |until| wait.max(*until - instant)), work)
            };
            let orders_own = certificate.unused_since.is_none() && !is_shared;
            let revocable = certificate.revocable().filter(|leaf| !plan::is_served(state, leaf));
            let is_at_rest = certificate.order.is_none() && now < plan::due_at(certificate);
            let order_wait = plan::attempt_at(certificate, changed_at).since(now);
            let order_wait = order_wait.max(dns_records::order_wait(state, &certificate.name, now));
            let works = [
                orders_own.then(|| after_pause(Work::Order, order_wait)),
                revocable.map(|_| after_pause(Work::Revocation, Duration::ZERO)),
                (orders_own && is_at_rest).then(|| after_pause(Work::Advice, Duration::ZERO)),
            ];
            let Some(next) = works.into_iter().flatten().min() else { continue };
            match next {
                (Duration::ZERO, work) => {
                    let waiting = certificate.trouble.as_ref().map(|trouble| trouble.last_at);
                    due.push((work, waiting.unwrap_or_default(), &**certificate));
                }
                (wait, _) => pass.wake_after(wait),
            }
        }
        // Names without errors go first, so that many failing names can't delay a renewal.
        due.sort_by_key(|(work, waiting, _)| (*work, *waiting));
        for (work, _, certificate) in due.into_iter().take(ATTEMPTS_MAX - self.attempts.len()) {
            let settings = settings.clone();
            let context = self.context.clone();
            let registration = Arc::clone(&self.registration);
            let id = certificate.id;
            let certificate = certificate.clone();
            let attempt = async move {
                let attempt = Attempt::new(context, certificate, settings, registration);
                match work {
                    Work::Order => (work, attempt.order().await),
                    Work::Revocation => (work, attempt.revoke().await),
                    Work::Advice => (work, attempt.advise().await),
                }
            };
            self.attempts.start(id, attempt.boxed());
        }
    }
}
