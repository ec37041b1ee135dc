//! Routes as users see them.

use super::error::Failure;
use super::handler::{Call, Handler};
use super::service::serves;
use crate::store::{Route, State};
use shoal_model::TaskState;
use shoal_model::control::request::ListRoutes;
use shoal_model::control::{RouteBackend, RouteView};

impl Handler for ListRoutes {
    async fn handle(self, call: Call<'_>) -> Result<Vec<RouteView>, Failure> {
        let state = call.state;
        Ok(match &self.host {
            Some(host) => state.routes_of_host(host).map(|it| view(state, it)).collect(),
            None => state.routes().map(|it| view(state, it)).collect(),
        })
    }
}

fn view(state: &State, route: Route<'_>) -> RouteView {
    let Route { service, spec, from_labels } = route;
    let tasks = state.tasks_by_service(service.id);
    let ready = tasks.filter(|it| it.desired == TaskState::Running && serves(state, it));
    let backends: Vec<_> = ready
        .map(|task| RouteBackend {
            task_id: task.id,
            name: format!("{}.{}", service.spec.name, task.slot),
            node_name: task.node_id.map(|id| state.node_name(id)).unwrap_or_default(),
            counters: Default::default(),
        })
        .collect();
    RouteView {
        spec: spec.clone(),
        service_id: service.id,
        service_name: service.spec.name.clone(),
        from_labels,
        certificate: state.certificate_by_name(spec.key.host.as_str()).map(|it| it.without_keys()),
        ready_tasks: backends.len() as u64,
        backends,
        counters: Default::default(),
        last_minute: Default::default(),
        problems: Vec::new(),
    }
}
