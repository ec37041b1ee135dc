//! The rules for replica groups.

use super::inputs::{About, Finding, GRACE, Inputs};
use crate::data::replica_group::{Absence, colocated_majority};
use crate::orchestrator::group_waits::wait_of;
use shoal_model::Service;
use shoal_model::monitoring::condition::{ConditionKind as Kind, Severity};
use shoal_model::monitoring::sentence::Sentence;
use shoal_model::sentence;
use shoal_model::spec::placement::Together;
use shoal_model::spec::replica_group::DETECTED_MEMBERS_MIN;

/// Reports that a majority of a group is on one node, as a condition of the group's first service.
/// It is only a notice if the group was detected automatically and is either co-located on purpose
/// or has too few nodes to spread over.
pub(super) fn colocated(inputs: &Inputs<'_>, about: &About, service: &Service) -> Option<Finding> {
    let state = inputs.state;
    let group = state.replica_group(service)?;
    group.services.first().filter(|first| first.id == service.id)?;
    let reason = colocated_majority(state, service, inputs.now)?;
    let is_unavoidable =
        service.spec.together == Together::Stack || state.nodes_len() < DETECTED_MEMBERS_MIN;
    let command = Sentence::public("shoal volume ls --cluster");
    let finding = about.warning(Kind::ReplicaGroupColocated, &reason, &command);
    let is_notice = group.declared_name.is_none() && is_unavoidable;
    Some(finding.graded(Severity::Notice, is_notice).after(GRACE))
}

/// Reports planned work that is blocked by an unhealthy member of a replica group.
pub(super) fn waiting(inputs: &Inputs<'_>, about: &About, service: &Service) -> Option<Finding> {
    let state = inputs.state;
    let wait = wait_of(state, service, inputs.now.into()).filter(|it| !it.is_routine(state))?;
    let cause = match wait.blocker.absence {
        Absence::NodeDown(id) => inputs.dead_node([id]),
        _ => None,
    };
    let command = sentence!("shoal svc ps {service}", service = wait.blocker.service);
    let finding = about.warning(Kind::ReplicaGroupWaiting, &wait.describe(state), &command);
    Some(finding.caused_by(cause).after(GRACE))
}
