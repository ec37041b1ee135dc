//! The leader's loop: it follows routes and secrets, and starts the work that is due.

use super::order::Attempt;
use super::{books, plan};
use crate::context::Context;
use crate::rules::Pass;
use crate::store::{Change, Entity, State, WatchItem};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use shoal_model::certificate::{Certificate, Source};
use shoal_model::route::RouteTls;
use shoal_model::{CertificateId, Timestamp};
use shoal_transport::ca::site::Site;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{debug, warn};

/// Maximum number of certificates that are worked on at once.
const ATTEMPTS_MAX: usize = 8;
const RETRY_PERIOD: Duration = Duration::from_millis(200);
/// Stored times follow the wall clock, which may jump, so no wait for one is longer than this.
const SLEEP_MAX: Duration = Duration::from_secs(600);

/// The kinds of work with an authority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    Order,
    Revocation,
    Advice,
}

struct Keeper {
    context: Context,
    /// The hosts that need a certificate; `None` after a change of routes.
    hosts: Option<BTreeSet<String>>,
    /// The certificates in secrets; `None` after a change of one.
    own: Option<Vec<Site>>,
    attempts: JoinSet<(CertificateId, Work, Duration)>,
    busy: BTreeSet<CertificateId>,
    /// Waits that protect no limit of an authority, so that a new leader may forget them.
    pauses: BTreeMap<(CertificateId, Work), Instant>,
    registration: Arc<Mutex<()>>,
}

/// Keeps the certificates until it is cancelled. The caller sees to it that this manager leads.
pub(crate) fn run(context: Context) -> BoxFuture<'static, ()> {
    let cancel = context.cancel.clone();
    let mut keeper = Keeper {
        context,
        hosts: None,
        own: None,
        attempts: JoinSet::new(),
        busy: BTreeSet::new(),
        pauses: BTreeMap::new(),
        registration: Arc::default(),
    };
    Box::pin(async move {
        cancel.run_until_cancelled(keeper.follow()).await;
        keeper.attempts.shutdown().await;
    })
}

impl Keeper {
    async fn follow(&mut self) {
        let mut watcher = self.context.store.watch();
        loop {
            let wait = self.pass().await;
            let timer = Instant::now() + wait.unwrap_or(SLEEP_MAX).min(SLEEP_MAX);
            let mut is_due = false;
            while !is_due {
                tokio::select! {
                    biased;
                    Some(ended) = self.attempts.join_next() => {
                        let Ok((id, work, pause)) = ended else { continue };
                        self.busy.remove(&id);
                        self.pauses.insert((id, work), Instant::now() + pause);
                        is_due = true;
                    }
                    () = tokio::time::sleep_until(timer), if wait.is_some() => is_due = true,
                    item = watcher.next() => match item {
                        Some(item) => is_due = self.note(&item),
                        None => return,
                    },
                }
            }
            while let Some(item) = watcher.try_next() {
                self.note(&item);
            }
        }
    }

    /// Whether the item may change what is due.
    fn note(&mut self, item: &WatchItem) -> bool {
        let WatchItem::Changes(batch) = item else {
            (self.hosts, self.own) = (None, None);
            return true;
        };
        let mut matters = false;
        for change in &batch.changes {
            matters |= self.note_change(change);
        }
        matters
    }

    fn note_change(&mut self, change: &Change) -> bool {
        let is_offered = |it: &Entity| matches!(it, Entity::Secret(it) if plan::is_offered(it));
        match (&change.before, &change.after, change.newest()) {
            _ if self.context.store.view().concerns_labels(change) => self.hosts = None,
            (Some(Entity::Service(old)), Some(Entity::Service(new)), _)
                if old.pending_delete == new.pending_delete
                    && old.spec.routes == new.spec.routes
                    && old.spec.task.container.labels == new.spec.task.container.labels
                    && old.spec.labels == new.spec.labels =>
            {
                return false;
            }
            (.., Some(Entity::Service(_) | Entity::Cluster(_))) => self.hosts = None,
            (.., Some(Entity::Certificate(_) | Entity::Issuers(_))) => {}
            (old, new, _) if old.iter().chain(new).any(is_offered) => self.own = None,
            _ => return false,
        }
        true
    }

    /// Does what is due, and returns the time until more is.
    async fn pass(&mut self) -> Option<Duration> {
        let (state, now) = (self.context.store.view(), self.context.clock.now());
        let hosts = self.hosts.get_or_insert_with(|| {
            let secured = state.routes().filter(|it| it.spec.options.tls != RouteTls::Off);
            secured.map(|route| route.spec.key.host.to_string()).collect()
        });
        let own = self.own.get_or_insert_with(|| plan::own_certificates(&state));
        let mut pass = match books::balance(&state, hosts, own, now, &*self.context.ids) {
            Ok(pass) => pass,
            Err(err) => {
                warn!(err = &err as &dyn std::error::Error, "the local authority failed");
                Pass { actions: Vec::new(), wake_after: Some(SLEEP_MAX) }
            }
        };
        if pass.actions.is_empty() {
            self.start_due(&state, now, &mut pass);
            return pass.wake_after;
        }
        // Names are unique and versions are checked, so a write with an unknown outcome can't happen twice.
        match self.context.consensus.propose(pass.actions).await {
            Ok(_) => Some(Duration::ZERO),
            Err(err) => {
                debug!(err = %err, "certificates could not be stored");
                Some(RETRY_PERIOD)
            }
        }
    }

    fn start_due(&mut self, state: &State, now: Timestamp, pass: &mut Pass) {
        let changed_at = state.issuers().map(|it| it.changed_at).unwrap_or_default();
        let settings = state.issuers().map(|it| it.settings.clone()).unwrap_or_default();
        let source = Source::Acme(settings.directory().to_owned());
        let instant = Instant::now();
        self.pauses.retain(|_, until| instant < *until);
        let mut due: Vec<(Work, Timestamp, &Certificate)> = Vec::new();
        for certificate in state.certificates() {
            if certificate.source != source || self.busy.contains(&certificate.id) {
                continue;
            }
            let after_pause = |work, wait: Duration| {
                let until = self.pauses.get(&(certificate.id, work));
                (until.map_or(wait, |until| wait.max(*until - instant)), work)
            };
            let is_used = certificate.unused_since.is_none();
            let is_at_rest = certificate.order.is_none() && now < plan::due_at(certificate);
            let order_wait = plan::attempt_at(certificate, changed_at).since(now);
            let works = [
                is_used.then(|| after_pause(Work::Order, order_wait)),
                certificate.revocable().map(|_| after_pause(Work::Revocation, Duration::ZERO)),
                (is_used && is_at_rest).then(|| after_pause(Work::Advice, Duration::ZERO)),
            ];
            let Some(next) = works.into_iter().flatten().min() else { continue };
            match next {
                (Duration::ZERO, work) => {
                    let waiting = certificate.trouble.as_ref().map(|it| it.last_at);
                    due.push((work, waiting.unwrap_or_default(), &**certificate));
                }
                (wait, _) => pass.wake_after(wait),
            }
        }
        // Names without trouble go first, so that many broken ones delay no renewal.
        due.sort_by_key(|(work, waiting, _)| (*work, *waiting));
        for (work, _, certificate) in due.into_iter().take(ATTEMPTS_MAX - self.busy.len()) {
            let settings = settings.clone();
            let (context, registration) = (self.context.clone(), Arc::clone(&self.registration));
            let (id, certificate) = (certificate.id, certificate.clone());
            self.busy.insert(id);
            let attempt = async move {
                let attempt = Attempt::new(context, certificate, settings, registration);
                match work {
                    Work::Order => (id, work, attempt.order().await),
                    Work::Revocation => (id, work, attempt.revoke().await),
                    Work::Advice => (id, work, attempt.advise().await),
                }
            };
            self.attempts.spawn(attempt.boxed());
        }
    }
}
