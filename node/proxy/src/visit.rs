//! Counts how a visitor's request has ended, for the question whether its route fails.

use crate::meter::Origin;
use crate::table::Route;
use hyper::StatusCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A client that leaves after it has waited this long for an answer has met a failure.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(10);

/// One request of a route. It is dropped without an answer if its client leaves.
pub(crate) struct Visit {
    route: Arc<Route>,
    origin: Origin,
    /// It asks for the same path as the route's probes.
    is_for_front: bool,
    /// Since when it waits for nothing but the task. `None` for an upload, whose client may be the
    /// slow side.
    waits_since: Option<Instant>,
}

impl Visit {
    pub(crate) fn begin(
        route: Arc<Route>,
        origin: Origin,
        path: &str,
        waits_since: Option<Instant>,
    ) -> Self {
        let front = route.key.path.as_str().trim_end_matches('/');
        let is_for_front = path.trim_end_matches('/') == front;
        Self { route, origin, is_for_front, waits_since }
    }

    /// Notes whether the visitor waits for the task to send more of its answer.
    pub(crate) fn set_waiting(&mut self, is_waiting: bool) {
        self.waits_since = is_waiting.then(|| self.waits_since.unwrap_or_else(Instant::now));
    }

    /// `is_own`: the proxy has made the answer.
    pub(crate) fn answered(mut self, status: StatusCode, is_own: bool) {
        self.waits_since = None;
        // A service that was scaled to zero is meant to answer 503.
        let has_failed = status.is_server_error() && self.route.stopped.is_none();
        // The proxy's own redirects and refusals don't show that a site works.
        if has_failed || !is_own {
            self.count(status, has_failed);
        }
    }

    fn count(&self, status: StatusCode, has_failed: bool) {
        let witness = self.route.service.known_paths.witness(self.origin, status);
        self.route.meter.begin(Some(witness)).end(has_failed);
        self.route.front.note(self.is_for_front, status);
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        if self.waits_since.is_some_and(|since| since.elapsed() >= GIVEN_UP_AFTER) {
            self.count(StatusCode::GATEWAY_TIMEOUT, true);
            self.route.count_given_up();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meter::Meter;
    use crate::table::Table;
    use shoal_model::ingress::ProxyHealth;

    fn visit(route: &Arc<Route>, path: &str, waits_since: Option<Instant>) -> Visit {
        Visit::begin(
            Arc::clone(route),
            Origin::visitor([192, 0, 2, 1].into(), path),
            path,
            waits_since,
        )
    }

    #[test]
    fn only_a_client_that_leaves_after_a_long_wait_has_met_a_failure() {
        let table = Table::with_one_route();
        let route = table.routes().next().unwrap();
        let meter = Arc::new(Meter::default());
        route.meter.attach(&meter);
        let long_ago = Instant::now().checked_sub(GIVEN_UP_AFTER);
        drop(visit(route, "/", Some(Instant::now())));
        drop(visit(route, "/", None));
        drop(visit(route, "/", long_ago));
        visit(route, "/", long_ago).answered(StatusCode::OK, false);
        let counted = meter.take().visitors();
        assert_eq!((counted.served, counted.failed), (1, 1));
        assert_eq!(table.counters(ProxyHealth::default()).routes[&route.key].given_up, 1);
    }

    #[test]
    fn probes_confirm_nothing_if_only_their_own_path_fails_and_it_never_worked() {
        for (answers, are_telling) in [
            (&[][..], false),
            (&[("/", 500)], true),
            (&[("/", 500), ("/icon", 404)], true),
            (&[("/a", 200), ("/", 500)], false),
            (&[("/a", 500), ("/a", 200), ("/", 500)], false),
            (&[("/a", 200), ("/a", 500), ("/", 500)], true),
            (&[("/", 302), ("/a", 200), ("/", 500)], true),
        ] {
            let table = Table::with_one_route();
            let route = table.routes().next().unwrap();
            for (path, status) in answers {
                visit(route, path, None).answered(StatusCode::from_u16(*status).unwrap(), false);
            }
            assert_eq!(route.front.are_probes_telling(), are_telling, "{answers:?}");
        }
    }
}
