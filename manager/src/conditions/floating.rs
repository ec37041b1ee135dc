//! The rule for floating addresses. All of them make one condition.

use super::inputs::{Finding, Inputs};
use crate::rules::entrance::floating_views;
use shoal_model::Timestamp;
use shoal_model::condition::{ConditionKind as Kind, Severity, Subject};
use shoal_model::floating::FloatingView;
use std::time::Duration;

/// A provider's call is tried several times within this.
const FLOATING_GRACE: Duration = Duration::from_secs(10);

pub(super) fn failing(inputs: &Inputs<'_>) -> Option<Finding> {
    let mut failing = floating_views(inputs.state, inputs.state.entrance()?);
    failing.retain(|view| view.problem.is_some());
    let quoted = failing.iter().max_by_key(|view| view.quote.reveal().len())?;
    let reasons = Vec::from_iter(failing.iter().filter_map(|view| view.problem.as_deref()));
    let is_critical = failing.iter().any(loses_visitors);
    let about = inputs.about(Subject::Cluster, "cluster", None);
    let command = "shoal ingress floating ls";
    let finding = about.warning(Kind::FloatingAddressFailing, &reasons.join("; "), command);
    let finding = finding.quoting(quoted.quote.reveal()).graded(Severity::Critical, is_critical);
    Some(finding.after(FLOATING_GRACE))
}

/// An address that never had a holder has no visitors yet. They also still arrive while the provider merely can't be asked
/// about an address that it has assigned.
fn loses_visitors(view: &FloatingView) -> bool {
    let is_only_unconfirmed = view.is_settled && !view.quote.reveal().is_empty();
    view.since != Timestamp::default() && !is_only_unconfirmed
}
