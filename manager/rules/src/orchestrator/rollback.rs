//! What an automatic rollback does not revert: the access control of routes, and secrets that were
//! replaced earlier.
//!
//! Nobody reviews an automatic rollback, so it must never expose a protected route, or restore a
//! password that may have leaked.

use crate::variables::keeping::{self, Evidence};
use shoal_model::route::traefik::label_key;
use shoal_model::route::{RouteKey, RouteSpec, RouteTls};
use shoal_model::secret::{SecretKind, SecretRef};
use shoal_model::service::UpdateState;
use shoal_model::service::history::{Rollout, SpecVersion};
use shoal_model::{Labels, Service, ServiceSpec, TaskState};
use shoal_store::State;

/// The spec that a failed update returns to, if it has one.
pub fn fallback(state: &State, service: &Service) -> Option<ServiceSpec> {
    let number = service.history.last_completed().map_or(0, |version| version.number);
    let old = service.fallback_spec()?;
    // If only secrets have changed, they caused the failure. They are then reverted, even if other
    // services use them.
    let mut with_new_secrets = old.task.clone();
    with_new_secrets.container.secrets.clone_from(&service.spec.task.container.secrets);
    let may_keep_new = with_new_secrets != service.spec.task;
    let keeps = |secret: &SecretRef| may_keep_new && is_in_force(state, service, secret);
    let old = restored(state, service, old, number, &keeps);
    // If only variables have changed, they caused the failure, so their new values are not kept.
    let kept = with_values_in_force(state, service, old.clone());
    Some(if kept.task == service.spec.task { old } else { kept })
}

/// Returns the spec to restore when a service is rolled back with its stack. `old` was version
/// `number` of the service.
pub(crate) fn target(
    state: &State,
    service: &Service,
    old: ServiceSpec,
    number: u64,
) -> ServiceSpec {
    let old = restored(state, service, old, number, &|secret| is_in_force(state, service, secret));
    with_values_in_force(state, service, old)
}

/// Keeps the values of stored variables that are now in effect. A value counts as in effect for the
/// same reasons that [a secret does](is_in_force).
fn with_values_in_force(state: &State, service: &Service, old: ServiceSpec) -> ServiceSpec {
    if service.canary().is_some() {
        return old;
    }
    let outcome = |other: &Service| {
        if other.spec.job.is_none() {
            let update = other.update_status.as_ref().map(|status| status.state);
            let has_data = other.spec.task.writes_data() && update != Some(UpdateState::Paused);
            return has_data.then_some(Evidence::Suggests);
        }
        let ends = other.spec.schedule.is_none().then(|| states_of_run(state, other))?;
        let refutes = ends.contains(&TaskState::Failed).then_some(Evidence::Refutes);
        ends.contains(&TaskState::Complete).then_some(Evidence::Proves).or(refutes)
    };
    keeping::with_values_in_force(state, service, old, &outcome)
}

/// Returns the name of a secret whose newest revision the service doesn't use.
pub fn outdated_secret<'a>(state: &State, service: &'a Service) -> Option<&'a str> {
    let is_outdated = |used: &&SecretRef| {
        let secret = state.secret(used.id).filter(|_| used.kind == SecretKind::Secret);
        secret.is_some_and(|secret| secret.revision(used.revision).data != secret.newest.data)
    };
    // A job chooses its secrets' data anew for each run, so it is never outdated.
    let used = service.spec.task.container.secrets.iter().find(is_outdated);
    used.filter(|_| service.spec.job.is_none()).map(|used| used.name.as_str())
}

/// Returns the spec `old`, adjusted for an automatic rollback. `keeps` selects the failed update's
/// secrets that are not reverted.
fn restored(
    state: &State,
    service: &Service,
    mut old: ServiceSpec,
    number: u64,
    keeps: &dyn Fn(&SecretRef) -> bool,
) -> ServiceSpec {
    // The stable tasks kept running beside the canary, so the restored spec must not cause them to
    // be replaced.
    if service.canary().is_none() {
        let before = spec_before_update(service, number);
        for used in &mut old.task.container.secrets {
            // Don't keep a different secret while a stateful service still uses the old one: the
            // new secret then belongs to a different database.
            let is_successor =
                |today: &SecretRef| today.id == used.id || !is_used_with_data(state, used);
            let kept = counterpart(&service.spec, used)
                .filter(|today| is_successor(today) && keeps(today));
            let replacement = kept.or_else(|| counterpart(before?, used));
            if let Some(replacement) = replacement {
                adopt(used, replacement);
            }
            used.revision = available_revision(state, service, used);
        }
    }
    with_guards(state, service, old)
}

fn is_used_with_data(state: &State, used: &SecretRef) -> bool {
    state.secret_users(used.id).any(|user| user.spec.task.writes_data())
}

/// Whether other services show that the value of `today` is now in effect, so that the old value
/// would no longer grant access.
///
/// A job that completed with the value proves this. A stateful service that uses the value suggests
/// it, because such a service is never rolled back. That hint is ignored if a job or an update has
/// failed with the value.
fn is_in_force(state: &State, service: &Service, today: &SecretRef) -> bool {
    let has_it = |spec: &ServiceSpec| spec.task.revision_of(today.id) >= Some(today.revision);
    let mut is_suggested = false;
    let mut is_refuted = false;
    for other in state.live_services().filter(|other| other.id != service.id) {
        let update = other.update_status.as_ref().map(|status| status.state);
        if !has_it(&other.spec) {
            let has_left_it = other.history.earlier.last().is_some_and(|left| has_it(&left.spec));
            is_refuted |= has_left_it && update.is_some_and(UpdateState::is_rollback);
        } else if other.spec.job.is_none() {
            is_suggested |= other.spec.task.writes_data() && update != Some(UpdateState::Paused);
        } else if other.spec.schedule.is_none() {
            let ends = states_of_run(state, other);
            if ends.contains(&TaskState::Complete) {
                return true;
            }
            is_refuted |= ends.contains(&TaskState::Failed);
        }
    }
    is_suggested && !is_refuted
}

/// Returns a warning for each secret whose newest revision is suspect, and so is withheld
/// [with reason](lacks_doubtful_data) from a service with this spec.
pub(crate) fn withheld_data_warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    // A job chooses its secrets' data anew for each run, so it gets no warning.
    let secrets = spec.task.container.secrets.iter().filter(|_| spec.job.is_none());
    let warning = |used: &SecretRef| {
        let kind = used.kind;
        format!(
            "service `{}` still uses the older data of {kind} `{}`, because a job or an update has failed with the \
             newer data. If the newer data is correct, deploy the files or update the {kind} again",
            spec.name, used.name
        )
    };
    secrets.filter(|used| lacks_doubtful_data(state, used)).map(warning).collect()
}

/// Returns the secret revision for a job's next run: the newest, unless it is
/// [doubtful](lacks_doubtful_data).
pub(crate) fn revision_for_run(state: &State, used: &SecretRef) -> u64 {
    let secret = state.secret(used.id).filter(|_| !lacks_doubtful_data(state, used));
    secret.map_or(used.revision, |secret| secret.newest.number)
}

/// Whether the secret or config has a revision newer than `used` that is suspect: a one-off job has
/// failed with it or a service was rolled back from it, and no job has completed with it. That
/// revision may contain a typo, so only a change that includes it may deploy it.
pub(crate) fn lacks_doubtful_data(state: &State, used: &SecretRef) -> bool {
    let id = used.id;
    let Some(newest) = state.secret(id).map(|secret| secret.newest.number) else { return false };
    if used.revision >= newest {
        return false;
    }
    let jobs = state.secret_users(id).filter(|user| {
        user.spec.job.is_some()
            && user.spec.schedule.is_none()
            && user.spec.task.revision_of(id) == Some(newest)
    });
    let ends: Vec<_> = jobs.flat_map(|job| states_of_run(state, job)).collect();
    let has_gone_back = |user: &Service| {
        let has_failed_with_it = |version: &SpecVersion| {
            // `Paused` counts as failed, because a stateful service's failed update pauses until a
            // user rolls it back.
            matches!(version.rollout, Rollout::Failed | Rollout::Paused)
                && version.spec.task.revision_of(id) == Some(newest)
        };
        user.spec.job.is_none()
            && user.spec.task.revision_of(id) < Some(newest)
            && user.history.earlier.iter().any(has_failed_with_it)
    };
    let has_failed = ends.contains(&TaskState::Failed) || state.secret_users(id).any(has_gone_back);
    has_failed && !ends.contains(&TaskState::Complete)
}

/// The states of the tasks of a job's present version.
fn states_of_run(state: &State, job: &Service) -> Vec<TaskState> {
    let tasks = state.tasks_by_service(job.id);
    let of_run = tasks.filter(|task| task.spec_version == job.spec_version);
    of_run.map(|task| task.status.state).collect()
}

/// Returns the spec that the service had when the current update began, if that spec is newer than
/// version `number`.
fn spec_before_update(service: &Service, number: u64) -> Option<&ServiceSpec> {
    let newer = service.history.earlier.iter().filter(|version| version.number > number);
    let mut specs =
        newer.filter(|version| version.rollout != Rollout::Failed).map(|version| &*version.spec);
    specs.rfind(|spec| spec.task != service.spec.task)
}

/// Returns the secret in `spec` that corresponds to `used`. `None` for a config, because a config
/// belongs to its service version.
pub(crate) fn counterpart<'a>(spec: &'a ServiceSpec, used: &SecretRef) -> Option<&'a SecretRef> {
    let secrets =
        spec.task.container.secrets.iter().filter(|other| other.kind == SecretKind::Secret);
    let mut candidates = secrets.filter(|_| used.kind == SecretKind::Secret);
    let in_same_place = candidates
        .clone()
        .find(|other| other.is_variable == used.is_variable && other.path() == used.path());
    in_same_place.or_else(|| candidates.find(|other| other.name == used.name))
}

/// Points `used` at the data of `replacement`. Its target and owner don't change, because the old
/// program expects them.
pub(crate) fn adopt(used: &mut SecretRef, replacement: &SecretRef) {
    used.id = replacement.id;
    used.name.clone_from(&replacement.name);
    used.revision = replacement.revision;
}

/// Returns the revision of `used`, or else the next higher revision that is still available to the
/// service.
fn available_revision(state: &State, service: &Service, used: &SecretRef) -> u64 {
    let kept = service.specs().filter_map(|spec| spec.task.revision_of(used.id));
    let newest = state.secret(used.id).map(|secret| secret.newest.number);
    kept.chain(newest).filter(|revision| *revision >= used.revision).min().unwrap_or(used.revision)
}

/// Returns the spec `old`, changed so that every request is still subject to the current access
/// control of the service's routes.
pub(crate) fn with_guards(state: &State, service: &Service, mut old: ServiceSpec) -> ServiceSpec {
    let present = &service.spec.routes;
    let is_dropped = |route: &&RouteSpec| old.routes.iter().all(|other| other.key != route.key);
    let dropped = present.iter().filter(|route| is_guarded(route)).filter(is_dropped);
    let kept: Vec<_> =
        dropped.filter_map(|route| still_needed(state, service, &old, route)).collect();
    for route in &mut old.routes {
        if let Some(today) = serving(present, &route.key).filter(|today| is_guarded(today)) {
            keep_guards(route, today);
        }
    }
    if !kept.is_empty() {
        old.routes.extend(kept);
        old.routes.sort_by(|a, b| a.key.cmp(&b.key));
    }
    if loses_label_guard(state, service, &old) {
        keep_traefik_labels(&mut old.labels, &service.spec.labels);
        keep_traefik_labels(&mut old.task.container.labels, &service.spec.task.container.labels);
    }
    old
}

fn is_guarded(route: &RouteSpec) -> bool {
    let options = &route.options;
    route.basic_auth.is_some()
        || options.forward_auth.is_some()
        || !options.allow.is_empty()
        || !options.users.is_empty()
}

/// Keeps a route with access control that `old` lacks, if a wider route would otherwise receive its
/// requests.
fn still_needed(
    state: &State,
    service: &Service,
    old: &ServiceSpec,
    route: &RouteSpec,
) -> Option<RouteSpec> {
    let own = serving(&old.routes, &route.key);
    let mut others = state.routes().filter(|other| other.service.id != service.id);
    if own.is_none() && !others.any(|other| covers(&other.spec.key, &route.key)) {
        return None;
    }
    // Prefer a port from the old version's routes, because that version may not listen on this
    // route's port.
    let mut ports =
        own.into_iter().chain(&old.routes).map(|other| other.port).filter(|port| *port != 0);
    let port = ports.clone().find(|port| *port == route.port).or_else(|| ports.next());
    Some(RouteSpec { port: port.unwrap_or(route.port), ..route.clone() })
}

/// The route among `routes` that gets the requests for `key`.
fn serving<'a>(routes: &'a [RouteSpec], key: &RouteKey) -> Option<&'a RouteSpec> {
    let covering = routes.iter().filter(|route| covers(&route.key, key));
    covering.max_by_key(|route| (route.key.host == key.host, route.key.path.as_str().len()))
}

/// Whether `wide` matches all requests that `narrow` matches.
fn covers(wide: &RouteKey, narrow: &RouteKey) -> bool {
    let parent = narrow.host.as_str().split_once('.').map(|(_, parent)| parent);
    let has_host = wide.host == narrow.host
        || (wide.host.is_wildcard() && wide.host.as_str().strip_prefix("*.") == parent);
    let below = narrow.path.as_str().strip_prefix(wide.path.as_str());
    has_host
        && (wide.path.is_root()
            || below.is_some_and(|rest| rest.is_empty() || rest.starts_with('/')))
}

/// Copies each access control setting of `today` to `route`. Settings that only `route` has are
/// kept.
fn keep_guards(route: &mut RouteSpec, today: &RouteSpec) {
    let options = &mut route.options;
    if today.basic_auth.is_some() || !today.options.users.is_empty() {
        route.basic_auth.clone_from(&today.basic_auth);
        options.users.clone_from(&today.options.users);
    }
    if !today.options.allow.is_empty() {
        options.allow.clone_from(&today.options.allow);
    }
    // The forward auth server may be rolled back too, so prefer the address from the old version.
    if options.forward_auth.is_none() {
        options.forward_auth.clone_from(&today.options.forward_auth);
    }
    if today.options.tls == RouteTls::Required {
        options.tls = RouteTls::Required;
    }
}

/// Whether any service's route from Traefik labels would lose or change its access control if this
/// service got the spec `old`.
fn loses_label_guard(state: &State, service: &Service, old: &ServiceSpec) -> bool {
    let Some(settings) = state.traefik_settings().filter(|_| service.spec.has_traefik_labels())
    else {
        return false;
    };
    let after = state.translation_with(settings, Some(old));
    let today = state.translation().routes.values().map(|made| &made.spec);
    today.filter(|route| is_guarded(route)).any(|route| {
        let Some(next) = after.routes.get(&route.key).map(|made| &made.spec) else {
            let mut keys = after.routes.keys().chain(old.routes.iter().map(|own| &own.key));
            return keys.any(|key| covers(key, &route.key));
        };
        let mut guarded = next.clone();
        keep_guards(&mut guarded, route);
        !next.is_closed() && guarded != *next
    })
}

/// Replaces the Traefik labels with the current ones, except for the ports, which come from the old
/// version. Routers and middlewares refer to each other, so they must be kept together.
fn keep_traefik_labels(labels: &mut Labels, today: &Labels) {
    let is_port = |name: &str| name.to_ascii_lowercase().ends_with(".loadbalancer.server.port");
    labels
        .retain(|name, _| label_key(name).is_none() || (is_port(name) && today.contains_key(name)));
    for (name, value) in today.iter().filter(|(name, _)| label_key(name).is_some()) {
        labels.entry(name.clone()).or_insert_with(|| value.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::{ServiceId, testing};

    #[test]
    fn no_request_loses_a_guard() {
        check("a.test:80", "a.test:81+staff", "a.test:80+staff");
        check("a.test:80+leaked", "a.test:80+staff", "a.test:80+staff");
        check("a.test:80+staff", "a.test:80", "a.test:80+staff");
        check("a.test:80", "a.test:81 a.test/admin:81+staff", "a.test:80 a.test/admin:80+staff");
        check("*.a.test:80", "x.a.test:80+staff", "*.a.test:80 x.a.test:80+staff");
        check(
            "a.test:80 a.test/admin:80",
            "a.test:80+staff",
            "a.test:80+staff a.test/admin:80+staff",
        );
    }

    #[test]
    fn routes_that_guard_nothing_of_the_old_version_go_back() {
        check("a.test:80", "a.test:80 b.test:80+staff", "a.test:80");
        check("a.test/ad:80", "a.test/admin:80+staff", "a.test/ad:80");
        check("a.test/open:80", "a.test:80+staff a.test/open:80", "a.test/open:80");
    }

    /// Each route is written as `KEY:PORT`, optionally followed by `+SECRET`.
    fn check(old: &str, today: &str, expected: &str) {
        let route = |text: &str| {
            let (address, secret) =
                text.split_once('+').map_or((text, None), |(a, b)| (a, Some(b.to_owned())));
            let (key, port) = address.split_once(':').unwrap();
            RouteSpec {
                basic_auth: secret,
                ..RouteSpec::new(key.parse().unwrap(), port.parse().unwrap())
            }
        };
        let spec = |text: &str| ServiceSpec {
            routes: text.split(' ').map(route).collect(),
            ..ServiceSpec::default()
        };
        let service = testing::service(ServiceId::from_bits(1), spec(today));
        assert_eq!(
            with_guards(&State::new(), &service, spec(old)).routes,
            spec(expected).routes,
            "{old} after {today}"
        );
    }
}
