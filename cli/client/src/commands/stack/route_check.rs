//! Probes a stack's routes before and after a deployment. The deployment fails if it has broken a
//! route.
//!
//! This complements the release analysis, which only compares two versions on one route. That
//! analysis misses a second route, a first deployment, and a migration after which both versions
//! fail. This module rolls nothing back.

use crate::client::Client;
use crate::error::Result;
use crate::wait::{Changes, Look, retry, wait_until};
use shoal_wire::v1::stack::{DeployOptions, PROBE_ROUTES, RouteProbe};
use std::time::{Duration, Instant};

/// Timeout for the probes before a deployment. A site that hangs must not delay the deployment that
/// repairs it.
const BASELINE_WAIT_MAX: Duration = Duration::from_secs(3);
const PERIOD: Duration = Duration::from_secs(1);
/// How long a route must keep failing before it counts as broken.
const ERROR_LASTS: Duration = Duration::from_secs(10);
/// Like `ERROR_LASTS`, for responses which suggest that the program may still be starting.
const START_LASTS: Duration = Duration::from_secs(60);

/// The routes' probe results from before the deployment.
pub(super) enum Baseline {
    Known(Vec<RouteProbe>),
    /// The routes did not respond in time, so no failure can be attributed to the deployment.
    Unknown,
    /// A rollback, or a deployment after a failed one, is meant to repair the site. So a broken
    /// route fails it even if the route was already broken.
    Irrelevant,
}

/// A route that does not work.
pub(super) struct Broken {
    pub(super) probe: RouteProbe,
    /// Whether the route worked before the deployment, or was added by it.
    pub(super) is_new: bool,
}

/// Probes the routes once. A daemon that is too old for that reports no route.
///
/// # Errors
/// Fails if no manager responds, even after retries.
pub(super) async fn probe(client: &Client, stack: &str) -> Result<Vec<RouteProbe>> {
    match retry(client, async || client.v1(&PROBE_ROUTES, &[stack]).send().await).await {
        Err(error) if error.is_not_found() => Ok(Vec::new()),
        probes => probes,
    }
}

/// Probes the routes before a deployment.
pub(super) async fn baseline(client: &Client, stack: &str, options: &DeployOptions) -> Baseline {
    if options.plan || options.eager {
        return Baseline::Unknown;
    }
    let probes = tokio::time::timeout(BASELINE_WAIT_MAX, client.v1(&PROBE_ROUTES, &[stack]).send());
    probes.await.ok().and_then(Result::ok).map_or(Baseline::Unknown, Baseline::Known)
}

/// Probes the routes until all of them work, or the failing ones have failed for long enough.
/// `first` contains the results of the first round.
pub(super) async fn broken(
    client: &Client,
    stack: &str,
    before: &Baseline,
    first: Vec<RouteProbe>,
) -> Vec<Broken> {
    let (mut probes, mut is_first) = (first, true);
    let began = Instant::now();
    let mut is_explained = false;
    let outcome = wait_until(Changes::every(PERIOD), async || {
        if !std::mem::take(&mut is_first) {
            update(&mut probes, probe(client, stack).await.unwrap_or_default());
        }
        let broken = evaluate(before, &probes);
        let awaited = broken.iter().find(|it| began.elapsed() < it.patience());
        let Some(awaited) = awaited else { return Ok(Look::Done(broken)) };
        if began.elapsed() >= ERROR_LASTS && !std::mem::replace(&mut is_explained, true) {
            eprintln!("Waiting for {awaited}");
        }
        Ok(Look::Pending)
    });
    outcome.await.unwrap_or_default()
}

/// Merges a round into `probes`. A route's previous result is replaced only by a new response. A
/// route is missing from a round if no manager or no proxy responded, which does not prove that it
/// works.
fn update(probes: &mut Vec<RouteProbe>, round: Vec<RouteProbe>) {
    probes.retain(|old| round.iter().all(|new| new.route != old.route));
    probes.extend(round);
}

fn evaluate(before: &Baseline, probes: &[RouteProbe]) -> Vec<Broken> {
    let is_error = |probe: &RouteProbe| probe.status.is_none_or(|status| status >= 500);
    let is_served = |probe: &RouteProbe| probe.status.is_some_and(|status| status < 400);
    let path = |probe: &RouteProbe| probe.route.split_once('/').map(|(_, path)| path.to_owned());
    let broken = probes.iter().filter_map(|probe| {
        let (earlier, is_known) = match before {
            Baseline::Known(all) => (all.iter().find(|old| old.route == probe.route), true),
            Baseline::Unknown => (None, false),
            Baseline::Irrelevant => (None, true),
        };
        // An outage that this deployment did not cause is reported as a condition instead.
        if !probe.has_task && (!is_known || earlier.is_some_and(|old| !old.has_task)) {
            return None;
        }
        let earlier = earlier.filter(|old| old.has_task);
        // Django responds with 400 to a host name that is missing from its settings. But servers
        // for other protocols respond with 400 to every `GET`. So 400 counts as a failure only if
        // this route earlier, or an equivalent route, got a better response.
        let is_twin = |other: &&RouteProbe| {
            (&other.service, other.port, path(other)) == (&probe.service, probe.port, path(probe))
        };
        let is_refused = matches!(probe.status, Some(400 | 421))
            && earlier.into_iter().chain(probes.iter().filter(is_twin)).any(is_served);
        let was_broken = earlier.is_some_and(|old| is_error(old) || old.status == probe.status);
        let is_new = is_known && !was_broken;
        (is_error(probe) || is_refused).then(|| Broken { probe: probe.clone(), is_new })
    });
    broken.collect()
}

impl Broken {
    const fn patience(&self) -> Duration {
        match self.probe.status {
            None | Some(502..=504) if self.is_new => START_LASTS,
            _ => ERROR_LASTS,
        }
    }
}

/// Names the route, its service, and the failure, such as a response with status 500.
impl std::fmt::Display for Broken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let RouteProbe { route, service, port, status, has_task } = &self.probe;
        write!(f, "route `{route}`, for which `{service}` ")?;
        match status {
            Some(status) => write!(f, "responds with status {status}"),
            None if *has_task => write!(f, "does not respond at port {port}"),
            None => write!(f, "has no ready task"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads words such as `a=200`. A status of 0 stands for no response, and `-` for no task.
    fn probes(text: &str) -> Vec<RouteProbe> {
        let pairs = text.split_whitespace().map(|word| word.split_once('=').unwrap());
        let all = pairs.map(|(route, status)| RouteProbe {
            route: route.to_owned(),
            status: status.parse().ok().filter(|status| *status > 0),
            has_task: status != "-",
            ..RouteProbe::default()
        });
        all.collect()
    }

    #[test]
    fn a_route_that_a_round_lacks_stays_broken() {
        for (round, broken) in [("", 1), ("b=200", 1), ("a=200", 0)] {
            let mut all = probes("a=500 b=200");
            update(&mut all, probes(round));
            assert_eq!(evaluate(&Baseline::Irrelevant, &all).len(), broken, "{round}");
        }
    }

    #[test]
    fn a_deployment_answers_only_for_the_routes_that_it_has_broken() {
        for (before, after, expected) in [
            ("a=200", "a=500", "a!"),
            ("", "a=200 b=0", "b!"),
            ("a=200", "a=302 b=400", "b!"),
            ("a=200 b=200", "a=400 b=400", "a! b!"),
            ("a=500", "a=503", "a"),
            ("a=200 b=400", "a=200 b=400", "b"),
            ("a=200", "a=404", ""),
            ("a=200", "a=- b=-", "a! b!"),
            ("a=- b=-", "a=- b=500", "b!"),
            ("", "a=400 b=403", ""),
            ("", "a=200 a/socket=400", ""),
        ] {
            let broken = evaluate(&Baseline::Known(probes(before)), &probes(after));
            let mark = |it: &Broken| it.probe.route.clone() + if it.is_new { "!" } else { "" };
            assert_eq!(Vec::from_iter(broken.iter().map(mark)).join(" "), expected, "{after}");
        }
        assert!(!evaluate(&Baseline::Unknown, &probes("a=500"))[0].is_new);
    }
}
