//! The rule for floating IPs. They all share one condition.

use super::inputs::{Finding, Inputs};
use crate::ingress::floating::loses_clients;
use crate::ingress::floating_views;
use shoal_model::monitoring::condition::{ConditionKind as Kind, Severity, Subject};
use std::time::Duration;

/// How long a floating IP may fail before that becomes a condition. The call to its provider
/// is tried several times within this period.
const FLOATING_GRACE: Duration = Duration::from_secs(10);

pub(super) fn failing(inputs: &Inputs<'_>) -> Option<Finding> {
    let ingress_nodes = inputs.state.ingress_nodes()?;
    let mut failing = floating_views(inputs.state, ingress_nodes);
    failing.retain(|view| view.problem.is_some());
    let quoted = failing.iter().max_by_key(|view| view.quote.reveal().len())?;
    let reasons = Vec::from_iter(failing.iter().filter_map(|view| view.problem.as_deref()));
    let is_critical = ingress_nodes
        .floating
        .values()
        .any(|floating| loses_clients(inputs.state, ingress_nodes, floating));
    let about = inputs.about(Subject::Cluster, "cluster", None);
    let command = "shoal ingress floating ls";
    let finding = about.plain_warning(Kind::FloatingAddressFailing, &reasons.join("; "), command);
    let finding = finding.quoting(quoted.quote.reveal()).graded(Severity::Critical, is_critical);
    Some(finding.after(FLOATING_GRACE))
}
