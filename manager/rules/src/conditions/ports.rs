//! The rule for the ports of ingress nodes. All nodes share one condition, since one mistake
//! usually closes the ports on all of them.

use super::cluster::is_restarting;
use super::inputs::{Finding, Inputs, listed};
use crate::ingress::is_ingress_node;
use crate::ingress::ports::Barrier;
use shoal_model::Node;
use shoal_model::monitoring::condition::{ConditionKind as Kind, Involved, Severity, Subject};
use shoal_model::route::RouteTls;
use shoal_model::route::proxy::PROXY_PORTS;
use shoal_store::State;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a port may be closed before that becomes a condition. It allows for three more checks,
/// by which time a starting proxy or a reloaded firewall is back.
const PORTS_GRACE: Duration = Duration::from_secs(15);

pub(super) fn closed(inputs: &Inputs<'_>) -> Option<Finding> {
    let state = inputs.state;
    let has_route = |tls| state.routes().any(|route| route.spec.options.tls == tls);
    // Whether any route needs port 80, and whether any needs port 443.
    let is_needed = [RouteTls::Off, RouteTls::Required].map(has_route);
    if is_needed == [false; 2] {
        return None;
    }
    let about = inputs.about(Subject::Cluster, "cluster", None);
    let finding = |severity, reason: &str, command| {
        about
            .plain_warning(Kind::RoutePortsClosed, reason, command)
            .graded(severity, true)
            .after(PORTS_GRACE)
    };
    let all =
        Vec::from_iter(state.nodes().map(|node| &**node).filter(|node| is_ingress_node(node)));
    let up = Vec::from_iter(
        all.iter().copied().filter(|node| !node.is_down() || is_restarting(inputs, node)),
    );
    if up.is_empty() {
        let how = if all.is_empty() {
            "no node is an ingress node"
        } else {
            "every ingress node is down"
        };
        let reason = format!(
            "no route is served, because {how}; to add an ingress node, set the node label \
             `shoal.ingress=true`"
        );
        let cause = inputs.dead_node(all.iter().map(|node| node.id));
        return Some(finding(Severity::Critical, &reason, "shoal node ls").caused_by(cause));
    }
    let standing = |node: &Node| inputs.memory.ingress.get(&node.id);
    // Port 80 also redirects to HTTPS and answers the challenges of certificates. Port 443 has no
    // other use.
    let barrier = |node: &Node, port: usize| {
        standing(node)?.closed[port].filter(|_| port == 0 || is_needed[port])
    };
    let severity =
        |port: usize| match up.iter().filter(|node| barrier(node, port).is_some()).count() {
            0 => None,
            _ if !is_needed[port] => Some(Severity::Notice),
            count => Some(if count == up.len() { Severity::Critical } else { Severity::Warning }),
        };
    let severity = severity(0).max(severity(1))?;
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for node in &up {
        for cause in [Barrier::NoProxy, Barrier::Firewall, Barrier::Network] {
            let ports = [0, 1].map(|port| barrier(node, port) == Some(cause));
            if ports.contains(&true) {
                groups.entry((cause, ports)).or_default().push(named(node));
            }
        }
    }
    let has_firewall = groups.keys().any(|(cause, _)| *cause == Barrier::Firewall);
    let parts = Vec::from_iter(
        groups.into_iter().map(|((cause, ports), names)| words(cause, ports, &listed(names))),
    );
    let command = if has_firewall { "shoal net check" } else { "shoal route ls" };
    let problem = up.iter().find_map(|node| standing(node)?.problem.as_deref());
    let closed = up.iter().filter(|node| barrier(node, 0).or(barrier(node, 1)).is_some());
    let found = finding(severity, &parts.join("; "), command);
    let found = found.involving(closed.map(|node| Involved::Node(node.id)));
    Some(found.quoting(problem.unwrap_or_default()))
}

/// Whether the stored condition is about a port of this node that routes need.
pub fn is_reported_closed(state: &State, node: &Node) -> bool {
    state
        .condition(Kind::RoutePortsClosed, Subject::Cluster)
        .is_some_and(|stored| stored.severity > Severity::Notice && stored.involves_node(node))
}

fn named(node: &Node) -> String {
    format!("`{}`", node.display_name())
}

fn words(cause: Barrier, is_closed: [bool; 2], nodes: &str) -> String {
    let [http, https] = PROXY_PORTS;
    let ports = match is_closed {
        [true, true] => format!("ports {http} and {https}"),
        [true, false] => format!("port {http}"),
        [false, _] => format!("port {https}"),
    };
    match cause {
        Barrier::NoProxy => format!("the proxy for routes does not run on {nodes}"),
        Barrier::Firewall => format!("the host's firewall blocks clients from {ports} of {nodes}"),
        Barrier::Network => format!(
            "neither clients nor other nodes can reach {ports} of {nodes}, so check the firewalls \
             in between"
        ),
    }
}
