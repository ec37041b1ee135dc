//! The last lines of a deployment that has completed: which version runs now, and at which
//! addresses.

use super::route_check::{self, Baseline, Broken};
use super::{objects, previews, release, watch};
use crate::args::stack::WaitFlags;
use crate::client::Client;
use crate::commands::explain::harmless;
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::render::human;
use crate::wait::retry;
use shoal_model::Timestamp;
use shoal_model::primitives::error::escaped;
use shoal_model::primitives::quote::with_quote;
use shoal_wire::docker::route::RouteTls;
use shoal_wire::docker::service::Service;
use shoal_wire::v1::route::{ROUTES, RouteStatus, RoutesQuery};
use shoal_wire::v1::stack::{Deployed, DeploymentFailure, DeploymentState, FAIL, StackStatus};
use shoal_wire::v1::status::{Condition, STATUS, SubjectKind};

/// The condition kinds that mean that a service is not running properly.
const OUTAGES: [&str; 3] = ["replicas_missing", "crash_loop", "port_taken"];
/// The kinds of conditions that a release can cause without being rolled back.
const FAILING_REQUESTS: [&str; 3] = ["path_failing", "route_failing", "route_unanswered"];

/// A summary of the leader's response to a deployment.
pub(super) struct Outcome {
    deployment_id: String,
    /// Whether the deployment left the stack's version, networks, secrets and configs unchanged.
    is_repeated: bool,
    unchanged_services: Vec<String>,
}

impl Outcome {
    /// Summarizes the leader's response. `before` is the stack's version number before the
    /// deployment.
    pub(super) fn of(deployed: &Deployed, before: Option<u64>) -> Self {
        Self {
            deployment_id: deployed.deployment_id.clone(),
            is_repeated: before == Some(deployed.version) && deployed.changes.is_empty(),
            unchanged_services: deployed.unchanged.clone(),
        }
    }
}

/// If the deployment has completed, compares the routes with their state `before` it, and prints
/// the summary. If the query for the addresses or the conditions fails, the summary is just
/// shorter.
///
/// # Errors
/// Fails if the deployment has broken a route, or if the routes could not be checked.
pub(super) async fn show(
    client: &Client,
    stack: &str,
    outcome: &Outcome,
    before: &Baseline,
    flags: &WaitFlags,
) -> Result<()> {
    if flags.plan || objects::detaches(flags.detach) {
        return Ok(());
    }
    let (status, probes, services, routes, health) = tokio::join!(
        retry(client, async || watch::status(client, stack).await),
        route_check::probe(client, stack),
        objects::services(client, stack),
        client.v1(&ROUTES, &[]).query(&RoutesQuery::default()).send(),
        client.v1(&STATUS, &[]).send(),
    );
    let unchecked = |error| {
        CliError::NotConverged(format!(
            "the deployment has ended, but its routes could not be checked: {error}\nNext: run \
             the same command again"
        ))
    };
    let status = status.map_err(unchecked)?;
    let Some(heading) = heading(stack, &status, outcome) else { return Ok(()) };
    let broken = route_check::broken(client, stack, before, probes.map_err(unchecked)?).await;
    if broken.iter().any(|route| route.is_new) {
        let reason = Vec::from_iter(broken.iter().map(|route| format!("it has broken {route}")));
        let deployment_id = outcome.deployment_id.clone();
        let failure = DeploymentFailure { deployment_id, reason: reason.join("; ") };
        // Below feature level 11 the cluster can't store the failure. The command fails either way.
        drop(client.v1(&FAIL, &[stack]).body(&failure).send().await);
        return Err(CliError::NotConverged(broken_routes(stack, &status, &heading, &broken)));
    }
    for route in &broken {
        objects::warn(format!("this deployment has not fixed {route}"));
    }
    if flags.quiet {
        return Ok(());
    }
    let services = services.unwrap_or_default();
    let stopped = services.iter().filter(|service| is_scaled_to_zero(service)).map(|service| {
        let name = &service.spec.name;
        format!("{name} is scaled to 0: start it with `shoal svc scale {name}=1`")
    });
    let addresses = routes.map(|routes| addresses(&routes, &services)).unwrap_or_default();
    let expiry = status.expires_at.as_deref().and_then(previews::date);
    let expiry = expiry.map(|at| format!("This preview and its data will be removed at {at}"));
    let lines =
        stopped.chain(addresses).chain(expiry).map(|line| format!("  {}\n", escaped(&line)));
    // Turn masking off, because the addresses are public, and scripts read them.
    crate::masking::install(None);
    print(&format!("{heading}\n{}", lines.collect::<String>()))?;
    idle_rollback(stack, &status, outcome).iter().for_each(objects::warn);
    let conditions = health.map(|health| health.conditions).unwrap_or_default();
    let all = Vec::from_iter(services.iter().map(|service| service.spec.name.clone()));
    let began = status.versions.last().and_then(|version| human::parse(&version.created_at));
    // A condition about failing requests persists after the deployment that repairs the site, and
    // may even first be raised during that deployment.
    let all = if matches!(before, Baseline::Irrelevant) { Vec::new() } else { all };
    outages(&conditions, (&all, began), &outcome.unchanged_services).iter().for_each(objects::warn);
    Ok(())
}

/// The error of a deployment that has completed, and has left routes broken.
fn broken_routes(stack: &str, status: &StackStatus, heading: &str, broken: &[Broken]) -> String {
    let routes: String = broken.iter().map(|route| format!("\n  {route}")).collect();
    let service = broken.first().map(|route| route.probe.service.as_str()).unwrap_or_default();
    let mut earlier = status.versions.iter().rev().skip(1);
    let is_rollback = status.versions.last().is_some_and(|version| version.restores.is_some());
    let way_back = match earlier.any(|version| version.state == DeploymentState::Completed) {
        _ if is_rollback => " A rollback does not undo data migrations.".to_owned(),
        true => {
            format!(
                " Or go back with `shoal stack rollback {stack}`, which does not undo data \
                 migrations."
            )
        }
        false => String::new(),
    };
    format!(
        "the deployment has ended, but its site does not work:{routes}\n{heading}\nNext: find the \
         cause with `shoal svc logs {service}`, and deploy again.{way_back}\nIf the application \
         needs longer to start, set `x-readiness`. If the response is intended, write `x-judge: \
         off`."
    )
}

/// Returns the problems of the services that the deployment did not change, and so may not have
/// waited for. Also returns the failed requests of `all` its services since it `began`. An older
/// condition about requests is left out, because it persists for a few seconds after the release
/// that fixes it.
fn outages(
    conditions: &[Condition],
    (all, began): (&[String], Option<Timestamp>),
    unchanged: &[String],
) -> Vec<String> {
    let own = conditions.iter().filter(|Condition { kind, subject, since, .. }| {
        let is_new = FAILING_REQUESTS.contains(&kind.as_str()) && human::parse(since) >= began;
        subject.kind == SubjectKind::Service
            && ((is_new && all.contains(&subject.name))
                || (OUTAGES.contains(&kind.as_str()) && unchanged.contains(&subject.name)))
    });
    let lines = own.map(|Condition { reason, quote, command, .. }| {
        harmless(&format!("{}. Next step: {command}", with_quote(reason, quote)))
    });
    lines.collect()
}

/// The warning for a rollback that has changed no service. That happens after a release that was
/// rolled back automatically, and the problem that the user wanted to undo is then still there.
fn idle_rollback(stack: &str, status: &StackStatus, outcome: &Outcome) -> Option<String> {
    let number = status.versions.last()?.restores?;
    let is_idle = outcome.unchanged_services.len() >= status.services.len();
    // An unchanged deployment after a rollback keeps the rollback's version, but is not itself a
    // rollback.
    (is_idle && !outcome.is_repeated && status.pruned.is_empty()).then(|| {
        format!(
            "the rollback to version {number} has changed no service. To go further back, choose \
             a version from `shoal stack history {stack}`, and pass it to `--to`"
        )
    })
}

fn heading(stack: &str, status: &StackStatus, outcome: &Outcome) -> Option<String> {
    let version = status.versions.last().filter(|version| {
        version.deployment_id == outcome.deployment_id
            && version.state == DeploymentState::Completed
    })?;
    let title = release::title(version.version, &release::of_version(version));
    let all = status.services.len();
    let changed = all.saturating_sub(outcome.unchanged_services.len());
    Some(if changed == 0 && outcome.is_repeated && status.pruned.is_empty() {
        format!("Nothing has changed: stack {stack} runs {title}")
    } else {
        let copy = version.restores.map(|number| format!(", a copy of version {number}"));
        let copy = copy.unwrap_or_default();
        format!("Stack {stack} runs {title}{copy}; changed services: {changed} of {all}")
    })
}

/// Whether the service has zero replicas, and so has converged but serves nobody. A Compose file
/// that gives no number of replicas leaves it at zero.
fn is_scaled_to_zero(service: &Service) -> bool {
    service.spec.mode.replicated.as_ref().is_some_and(|mode| mode.replicas == Some(0))
}

/// The addresses of the services' routes. If they have none, their published ports.
fn addresses(routes: &[RouteStatus], services: &[Service]) -> Vec<String> {
    let own_url = |route: &RouteStatus| {
        let service = services.iter().find(|service| service.id == route.service_id)?;
        Some(url(route, service))
    };
    let urls: Vec<_> = routes.iter().filter(|route| !route.closed).filter_map(own_url).collect();
    if !urls.is_empty() {
        return urls;
    }
    let mut ports = Vec::new();
    for service in services {
        let published = service.endpoint.ports.iter().filter(|port| port.published_port != 0);
        ports.extend(published.map(|port| {
            format!("port {}/{} leads to {}", port.published_port, port.protocol, service.spec.name)
        }));
    }
    ports.sort();
    ports
}

fn url(route: &RouteStatus, service: &Service) -> String {
    let scheme = if route.spec.tls == RouteTls::Off { "http" } else { "https" };
    if is_scaled_to_zero(service) && route.spec.redirect.is_none() {
        return format!("{scheme}://{}  (answers 503)", route.name);
    }
    let state = route.certificate.as_ref().map(|certificate| certificate.state.as_str());
    match state.filter(|state| !["valid", "renewing"].contains(state)) {
        Some(state) => {
            format!("{scheme}://{}  (its certificate is {state}: see `shoal cert ls`)", route.name)
        }
        None => format!("{scheme}://{}", route.name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_wire::v1::stack::StackVersion;
    use shoal_wire::v1::status::Subject;

    #[test]
    fn only_a_rollback_that_changes_nothing_is_warned_of() {
        for (restores, unchanged, warns) in
            [(Some(3), 1, true), (Some(3), 0, false), (None, 1, false)]
        {
            let status = StackStatus {
                versions: vec![StackVersion { restores, ..StackVersion::default() }],
                services: vec![Default::default()],
                ..StackStatus::default()
            };
            let unchanged_services = vec!["shop_web".to_owned(); unchanged];
            let outcome =
                Outcome { deployment_id: String::new(), is_repeated: false, unchanged_services };
            assert_eq!(idle_rollback("shop", &status, &outcome).is_some(), warns);
            let repeated = Outcome { is_repeated: true, ..outcome };
            assert_eq!(idle_rollback("shop", &status, &repeated), None);
        }
    }

    #[test]
    fn only_newly_failing_requests_and_the_outages_of_unchanged_services_are_named() {
        let condition = |kind: &str, name: &str| Condition {
            kind: kind.to_owned(),
            subject: Subject {
                kind: SubjectKind::Service,
                name: name.to_owned(),
                ..Subject::default()
            },
            reason: format!("{name} is down"),
            command: "help".to_owned(),
            since: "2027-01-01T10:00:00Z".to_owned(),
            ..Condition::default()
        };
        let conditions = [
            condition("replicas_missing", "shop_db"),
            condition("second_writer", "shop_db"),
            condition("crash_loop", "shop_web"),
            condition("path_failing", "shop_web"),
            condition("path_failing", "blog_web"),
            Condition {
                since: "2027-01-01T08:00:00Z".to_owned(),
                ..condition("route_failing", "shop_web")
            },
        ];
        let all = ["shop_db", "shop_web"].map(str::to_owned);
        assert_eq!(
            outages(&conditions, (&all, human::parse("2027-01-01T09:00:00Z")), &all[..1]),
            ["shop_db is down. Next step: help", "shop_web is down. Next step: help"]
        );
    }
}
