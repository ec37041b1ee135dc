//! The routes of the cluster's proxies.

use crate::cluster::ask;
use crate::convert;
use crate::edge::caller::Permission::Read;
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult};
use crate::state::Api;
use shoal_model::certificate::CertificateState;
use shoal_model::control::request::ListRoutes;
use shoal_model::control::{RouteBackend, RouteView};
use shoal_model::route::{Host, RouteTls};
use shoal_wire::v1::route as wire;

pub(super) fn routes() -> Vec<Route> {
    vec![v1(&wire::ROUTES, Read, list)]
}

async fn list(api: Api, call: V1<wire::RoutesQuery>) -> ApiResult<Vec<wire::RouteStatus>> {
    let host = call.query.host.as_deref().map(str::parse::<Host>).transpose();
    let host = host.map_err(|err| ApiError::field("host", err))?;
    Ok(ask(&api, ListRoutes { host }).await?.into_iter().map(write).collect())
}

fn write(view: RouteView) -> wire::RouteStatus {
    let stored = view.certificate.as_ref();
    let issued = stored.and_then(|it| it.issued.as_ref());
    let certificate = wire::RouteCertificate {
        state: stored
            .map_or(CertificateState::Pending, |it| it.state(crate::time::now()))
            .to_string(),
        issuer: issued.map(|it| it.issuer.clone()),
        expires_at: issued.map(|it| crate::time::rfc3339(it.not_after)),
    };
    let backend = |it: RouteBackend| wire::RouteBackend {
        task_id: it.task_id.to_string(),
        name: it.name,
        node_name: it.node_name,
        requests: it.counters.requests,
        errors: it.counters.errors,
    };
    wire::RouteStatus {
        name: view.spec.key.to_string(),
        spec: convert::route::write(&view.spec),
        service_id: view.service_id.to_string(),
        service_name: view.service_name,
        from_labels: view.from_labels,
        label_users: view.spec.options.users.len() as u64,
        certificate: (view.spec.options.tls == RouteTls::Required).then_some(certificate),
        ready_tasks: view.ready_tasks,
        backends: view.backends.into_iter().map(backend).collect(),
        requests: view.counters.requests,
        errors: view.counters.errors,
        requests_per_second: view.per_second,
        problems: view.problems,
    }
}
