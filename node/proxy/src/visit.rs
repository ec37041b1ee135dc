//! Records the outcome of a client's request, which is used to detect failing routes and paths.

use crate::meter::Origin;
use crate::path_history::{Ending, Outcome};
use crate::reception::Asked;
use crate::table::Route;
use hyper::{Response, StatusCode};
use shoal_model::route::traffic_poll::{Reception, Refusal};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// If a client disconnects after waiting this long for a response, the request counts as failed.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(10);

/// One request of a route. It is dropped without an answer if its client leaves.
pub(crate) struct Visit {
    route: Arc<Route>,
    origin: Origin,
    asked: Asked,
    /// The version of the task that responded, and whether its response head accepts or refuses the
    /// request.
    head: Option<(u64, Reception)>,
    /// Whether the request is for the same path as the route's probes.
    is_for_front: bool,
    /// When the request started to wait only for the task. `None` for an upload, where the client
    /// may be the slow side.
    waits_since: Option<Instant>,
}

impl Visit {
    pub(crate) fn begin(
        route: Arc<Route>,
        origin: Origin,
        asked: Asked,
        waits_since: Option<Instant>,
    ) -> Self {
        let front = route.key.path.as_str().trim_end_matches('/');
        let is_for_front = asked.uri.path().trim_end_matches('/') == front;
        Self { route, origin, asked, head: None, is_for_front, waits_since }
    }

    /// Records the head of a response from a task of this version.
    pub(crate) fn note_head<B>(&mut self, version: u64, response: &Response<B>) {
        self.head = Some((version, self.asked.reception(response)));
    }

    /// Records whether the client is waiting for the task to send more of its response.
    pub(crate) fn set_waiting(&mut self, is_waiting: bool) {
        self.waits_since = is_waiting.then(|| self.waits_since.unwrap_or_else(Instant::now));
    }

    /// Records the response. `is_own` means that the proxy generated it.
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
        if let Some(ending) = self.ending(status) {
            self.route.paths.note(&self.asked, ending);
        }
        if let Some((kind, ending)) = self.ending_of_kind(status) {
            self.route.paths.note(&kind, ending);
        }
    }

    /// A single script may have been removed on purpose. But a version that serves none of the
    /// scripts that its pages reference is broken. So a 404 for any script is counted under one
    /// path that represents all scripts.
    fn ending_of_kind(&self, status: StatusCode) -> Option<(Asked, Ending)> {
        let kind = self.asked.of_its_kind()?;
        let (Origin::Client { client, .. }, Some((version, _))) = (self.origin, self.head) else {
            return None;
        };
        let outcome = match status.as_u16() {
            200..=399 => Outcome::Served,
            403 | 404 => Outcome::Refused,
            _ => return None,
        };
        Some((kind, Ending { outcome, client, version, at: Instant::now() }))
    }

    /// Returns the request's outcome for the path history, or `None` if the response shows neither
    /// that the path works nor that it is broken.
    fn ending(&self, status: StatusCode) -> Option<Ending> {
        let Origin::Client { client, .. } = self.origin else { return None };
        let (version, outcome) = match self.head {
            // The request reached no task, so the 503 says nothing about its path.
            None if status == StatusCode::SERVICE_UNAVAILABLE => return None,
            None => {
                (self.route.service.tasks().iter().map(|it| it.version).max()?, Outcome::Failed)
            }
            Some((version, _)) if status.is_server_error() => (version, Outcome::Failed),
            Some((version, Reception::Accepted)) if !status.is_client_error() => {
                (version, Outcome::Served)
            }
            Some((version, Reception::Refused(how))) if self.is_odd(how) => {
                (version, Outcome::Refused)
            }
            Some(_) => return None,
        };
        Some(Ending { outcome, client, version, at: Instant::now() })
    }

    /// Whether a refusal is unlikely to be explained by a removed page or a newly required login.
    /// This includes a 403 for the front page or for a form, which a wrong list of allowed hosts or
    /// origins causes.
    fn is_odd(&self, refusal: Refusal) -> bool {
        !refusal.may_be_meant()
            || (refusal == Refusal::Status(403)
                && (self.is_for_front || !self.asked.method.is_safe()))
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
    use shoal_model::route::proxy::ProxyHealth;

    fn visit(route: &Arc<Route>, path: &str, waits_since: Option<Instant>) -> Visit {
        Visit::begin(
            Arc::clone(route),
            Origin::user([192, 0, 2, 1].into(), path),
            Asked::of(&format!("GET {path}")),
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
        let counted = meter.take().users();
        assert_eq!((counted.served, counted.failed), (1, 1));
        assert_eq!(table.counters(ProxyHealth::default()).routes[&route.key].given_up, 1);
    }

    #[test]
    fn a_version_that_has_none_of_its_pages_scripts_is_reported() {
        let (page, stranger) = (Asked::by_page, |path: &str| Asked::of(&format!("GET {path}")));
        for (answers, expected) in [
            (vec![(page("/app.222.js"), 404), (page("/menu.mjs"), 404)], "GET /*.js"),
            (vec![(page("/app.222.js"), 200), (page("/app.111.js"), 404)], ""),
            (vec![(page("/app.111.js"), 404), (page("/other.js"), 304)], ""),
            (vec![(stranger("/app.111.js"), 404), (page("/new.css"), 404)], ""),
        ] {
            let table = Table::with_one_route();
            let route = table.routes().next().unwrap();
            let earlier = (0..8).map(|_| (1, (page("/app.111.js"), 200)));
            for (version, (asked, status)) in earlier.chain(answers.into_iter().map(|it| (2, it))) {
                let origin = Origin::user([192, 0, 2, 1].into(), asked.uri.path());
                let response = Response::builder().status(status).body(()).unwrap();
                let mut visit = Visit::begin(Arc::clone(route), origin, asked, None);
                visit.note_head(version, &response);
                visit.answered(response.status(), false);
            }
            let failing = route.paths.failing(|_| true, Instant::now());
            assert_eq!(String::from_iter(failing.iter().map(|it| it.name.reveal())), expected);
        }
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
