//! Finds ports that a deployment has published but that other programs already use.

use shoal_model::Service;
use shoal_model::spec::PublishMode;
use shoal_model::stack::{DeploymentState, Stack};
use shoal_store::State;

/// Returns why a service in the stack has failed even though its tasks are running. A port that the
/// service already had in the last completed version does not fail this deployment, and only raises
/// the condition `port_taken`.
pub fn failure(state: &State, stack: &Stack, service: &Service) -> Option<String> {
    let good = stack.earlier.iter().rfind(|version| version.state == DeploymentState::Completed);
    // If that version is being deployed again, its parts belong to the current deployment.
    let id = good.map(|it| if it.number == stack.current.number { &stack.current } else { it });
    let is_known = |protocol, published| {
        let parts = id.into_iter().flat_map(|version| state.parts_of(version.deployment_id));
        let specs = parts.filter_map(|part| Some(&part.item.service()?.spec));
        let own = specs.filter(|spec| spec.name == service.spec.name);
        own.flat_map(|it| &it.endpoint.ports)
            .any(|it| (it.protocol, it.published) == (protocol, published))
    };
    let ports = service.spec.endpoint.ports.iter();
    ports.filter(|port| port.mode == PublishMode::Ingress).find_map(|port| {
        let mut nodes = state.nodes_with_taken_port(port.protocol, port.published);
        let node = nodes.next().filter(|_| !is_known(port.protocol, port.published))?;
        Some(format!(
            "it is not served at port {}/{} of node `{}`, because another program uses that port: \
             stop that program, or publish another port",
            port.published,
            port.protocol.as_str(),
            node.display_name()
        ))
    })
}
