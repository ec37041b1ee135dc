//! The routes of the cluster's proxies.

use crate::body::{BodyPath, Dialect};
use crate::caller::Permission::{Read, Write};
use crate::cluster::{self, ask};
use crate::convert;
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult};
use crate::state::Api;
use shoal_model::control::request::{ListRoutes, PlanLabelRoutes};
use shoal_model::control::{PlannedChange, RouteBackend, RouteState, RouteView};
use shoal_model::ingress::certificate::CertificateState;
use shoal_model::route::traefik::LabelRoute;
use shoal_model::route::{Host, RouteTls};
use shoal_wire::docker::settings::ClusterSettings;
use shoal_wire::v1::route as wire;

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1(&wire::ROUTES, Read.viewer(), list),
        v1(&wire::PLAN_LABEL_ROUTES, Write.admin(), plan_label_routes),
    ]
}

async fn list(api: Api, call: V1<wire::RoutesQuery>) -> ApiResult<Vec<wire::RouteStatus>> {
    let host = call.query.host.as_deref().map(str::parse::<Host>).transpose();
    let host = host.map_err(|err| ApiError::field("host", err))?;
    Ok(ask(&api, ListRoutes { host }).await?.into_iter().map(write).collect())
}

async fn plan_label_routes(api: Api, call: V1<(), ClusterSettings>) -> ApiResult<wire::LabelPlan> {
    let base = cluster::cluster(&api).await?.spec;
    let settings = convert::traefik::read(&call.body, &base, &BodyPath::root(Dialect::Shoal))?;
    let write = |route: LabelRoute| wire::LabelRoute {
        name: route.name,
        source: route.source,
        router: route.router,
        open: route.state.is_open(),
        detail: route.detail,
    };
    let settings = Box::new(settings);
    let routes = ask(&api, PlanLabelRoutes { settings: settings.clone() }).await?;
    let warnings = cluster::review(&api, PlannedChange::TraefikLabels(settings), true).await?;
    Ok(wire::LabelPlan { routes: routes.into_iter().map(write).collect(), warnings })
}

fn write(view: RouteView) -> wire::RouteStatus {
    let stored = view.certificate.as_ref();
    let issued = stored.and_then(|certificate| certificate.issued.as_ref());
    let certificate = wire::RouteCertificate {
        state: stored
            .map_or(CertificateState::Pending, |certificate| certificate.state(crate::time::now()))
            .to_string(),
        issuer: issued.map(|issued| issued.issuer.clone()),
        expires_at: issued.map(|issued| crate::time::rfc3339(issued.not_after)),
    };
    let backend = |route_backend: RouteBackend| wire::RouteBackend {
        task_id: route_backend.task_id.to_string(),
        name: route_backend.name,
        node_name: route_backend.node_name,
        requests: route_backend.counters.requests,
        errors: route_backend.counters.errors,
    };
    wire::RouteStatus {
        name: view.spec.key.to_string(),
        spec: convert::route::write(&view.spec),
        service_id: view.service_id.to_string(),
        service_name: view.service_name,
        from_labels: view.from_labels,
        closed: view.spec.is_closed(),
        label_users: view.spec.options.users.len() as u64,
        certificate: (view.spec.options.tls == RouteTls::Required && !view.spec.is_closed())
            .then_some(certificate),
        ready_tasks: view.ready_tasks,
        backends: view.backends.into_iter().map(backend).collect(),
        requests: view.counters.requests,
        errors: view.counters.errors,
        requests_per_second: view.per_second,
        problems: view.problems,
        state: write_state(view.state),
    }
}

const fn write_state(state: RouteState) -> wire::RouteState {
    match state {
        RouteState::Unknown => wire::RouteState::Unknown,
        RouteState::Serving => wire::RouteState::Serving,
        RouteState::Impaired => wire::RouteState::Impaired,
        RouteState::NoCertificate => wire::RouteState::NoCertificate,
        RouteState::Failing => wire::RouteState::Failing,
        RouteState::Down => wire::RouteState::Down,
        RouteState::Stopped => wire::RouteState::Stopped,
        RouteState::Closed => wire::RouteState::Closed,
    }
}
