//! Keeps the node's proxy in sync with the leader's state, and with the overlay's information about
//! other nodes.

use futures_util::StreamExt as _;
use shoal_agent::SinkError;
use shoal_ingress::ProxyHandle;
use shoal_model::TaskId;
use shoal_model::cluster::Redacted;
use shoal_model::messages::netstate::NetState;
use shoal_model::primitives::error::chain;
use shoal_model::route::proxy::{
    IngressState, ProxyReport, RouteCounters, SiteCertificate, TaskCounters,
};
use shoal_model::route::traffic_poll::{TrafficPoll, TrafficPollAnswer};
use shoal_overlay_net::{IngressBasis, OverlayHandle};
use shoal_transport::ca::site;
use shoal_transport::files::pem;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;
use tokio::sync::Mutex;

pub(super) struct Ingress {
    overlay: OverlayHandle,
    proxy: ProxyHandle,
    /// A fallback certificate without any host name, generated when this daemon first has routes.
    /// It holds `None` if generating it failed.
    nameless: OnceLock<Option<SiteCertificate>>,
    /// Locked while a state is applied to the proxy, so that an older state never overwrites a
    /// newer one.
    states: Mutex<States>,
}

#[derive(Default)]
struct States {
    /// The leader's latest network state, or `None` until it has sent one. A proxy that an earlier
    /// daemon started keeps working meanwhile.
    newest: Option<Arc<NetState>>,
    /// The state that the proxy is known to be using.
    applied: Option<Arc<IngressState>>,
    /// The inputs that `applied` was computed from, if it is set.
    basis: IngressBasis,
}

impl Ingress {
    pub(super) fn new(overlay: OverlayHandle, proxy: ProxyHandle) -> Self {
        Self { overlay, proxy, nameless: OnceLock::new(), states: Mutex::default() }
    }

    /// Returns once the proxy is routing according to `state`.
    pub(super) async fn route(&self, state: Arc<NetState>) -> Result<(), SinkError> {
        let mut states = self.states.lock().await;
        states.newest = Some(state);
        self.apply(&mut states).await
    }

    /// Takes the tasks of a node that stops answering out of rotation, without waiting for the
    /// managers.
    pub(super) async fn follow(&self) {
        let mut rounds = self.overlay.rounds();
        while rounds.next().await.is_some() {
            if let Err(err) = self.apply(&mut *self.states.lock().await).await {
                tracing::debug!(%err, "failed to update the proxy");
            }
        }
    }

    async fn apply(&self, states: &mut States) -> Result<(), SinkError> {
        let Some(newest) = &states.newest else { return Ok(()) };
        if states.applied.is_none() {
            states.basis = IngressBasis::default();
        }
        let Some(mut wanted) = self.overlay.ingress(newest, &mut states.basis) else {
            return Ok(());
        };
        if !wanted.routes.is_empty() {
            wanted.nameless_certificate.clone_from(self.nameless.get_or_init(nameless_certificate));
        }
        let wanted = Arc::new(wanted);
        if states.applied.as_ref() == Some(&wanted) {
            return Ok(());
        }
        states.applied = None;
        match self.proxy.apply(Arc::clone(&wanted)).await {
            Ok(()) => states.applied = Some(wanted),
            // A proxy that is not running sends no traffic to any task, so no update has to wait
            // for it.
            Err(_) if self.proxy.counters().await.is_none() => {}
            Err(err) => return Err(SinkError { reason: chain(&err) }),
        }
        Ok(())
    }

    pub(super) async fn draining(&self) -> Option<BTreeSet<TaskId>> {
        self.proxy.draining().await
    }

    pub(super) async fn traffic_poll(
        &self,
        traffic_poll: TrafficPoll,
    ) -> Option<TrafficPollAnswer> {
        self.proxy.traffic_poll(traffic_poll).await
    }

    pub(super) async fn report(&self) -> ProxyReport {
        let counters = self.proxy.counters().await.unwrap_or_default();
        let total = |route: RouteCounters| {
            let [.., errors] = route.responses;
            TaskCounters {
                requests: route.responses.into_iter().fold(route.given_up, u64::saturating_add),
                errors: errors.saturating_add(route.given_up),
            }
        };
        let routes = counters.routes.into_iter().map(|(key, route)| (key, total(route)));
        ProxyReport {
            problem: self.proxy.problem(),
            routes: routes.filter(|(_, it)| it.requests > 0).collect(),
            tasks: counters.tasks,
            failing_paths: counters.failing_paths,
        }
    }
}

/// Generates a fallback certificate that has no host name and authenticates nothing. A load
/// balancer needs a certificate to health-check this node by its IP address.
fn nameless_certificate() -> Option<SiteCertificate> {
    let made = site::temporary("shoal.invalid", SystemTime::now().into());
    let made = made
        .inspect_err(
            |err| tracing::warn!(%err, "failed to create a certificate for load balancers"),
        )
        .ok()?;
    let key = Redacted(pem("PRIVATE KEY", &made.key_der.0));
    Some(SiteCertificate { chain: pem("CERTIFICATE", &made.der), key })
}
