//! `svc rebalance`: asks the leader's loop to rebalance services, and reports on their affinities
//! and moves.

use super::handler::{Call, Handler};
use super::plan::{moves_only, outcome, refusal, with_forecast};
use crate::loops::rebalancer::recent_failure;
use crate::loops::scheduler::{cluster_of, request_of};
use shoal_model::control::ServicePlan;
use shoal_model::control::request::{PlanRebalance, RebalanceServices};
use shoal_model::{Service, Timestamp};
use shoal_rules::Failure;
use shoal_rules::requests::rebalance::{chosen, requests};
use shoal_rules::task::capacity;
use shoal_scheduler::{Relation, TaskRequest, unmet};
use shoal_store::State;

/// The maximum number of services per log entry. Each write contains a whole service with its
/// history, and an entry's size is limited.
const SERVICES_PER_ENTRY_MAX: usize = 8;

impl Handler for RebalanceServices {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let now = call.context.clock.now();
        for part in chosen(call.state, &self.0)?.chunks(SERVICES_PER_ENTRY_MAX) {
            let decide = |state: &State| Ok((requests(state, part, now), ()));
            call.context.propose_decided(call.state, decide).await?;
        }
        Ok(())
    }
}

impl Handler for PlanRebalance {
    async fn handle(self, call: Call<'_>) -> Result<Vec<ServicePlan>, Failure> {
        with_forecast(call, move |call, mut copy, goes_on| {
            for id in chosen(call.state, &self.0)? {
                copy.apply(requests(call.state, &[id], call.context.clock.now()))
                    .map_err(refusal)?;
            }
            outcome(call.state, &mut copy, goes_on).map(moves_only)
        })
        .await
    }
}

/// The lines of `svc explain` about the service's affinities and moves.
pub(super) fn explain(state: &State, service: &Service, now: Timestamp) -> Vec<String> {
    let relations = state.relations(service);
    let task = state.tasks_by_service(service.id).next().filter(|_| !relations.is_empty());
    let request: Option<TaskRequest> = task.map(|task| request_of(state, task));
    let counts = request.map(|request| unmet(&cluster_of(state), &request)).unwrap_or_default();
    let fixed = service.spec.why_immovable();
    let mut lines = Vec::new();
    // List only the affinities that the user has set, and not the implicit ones within a replica
    // group.
    let is_stated = |relation: &Relation| {
        relation.declared_by.is_some() || service.spec.affinities.contains(&relation.affinity)
    };
    for (position, relation) in relations.iter().enumerate().filter(|(_, it)| is_stated(it)) {
        let outcome = match (counts.get(position).copied().unwrap_or(0), fixed) {
            _ if relation.other.is_none() => {
                format!("there is no service `{}`", relation.other_name())
            }
            (0, _) => "met by all tasks that are assigned to a node".to_owned(),
            (count, Some(why)) => {
                format!("not met by {count} of the tasks, which are not moved: {why}")
            }
            (count, None) if relation.is_rule() => {
                format!("not met by {count} of the tasks, which will move once a node can run them")
            }
            (count, None) => format!("not met by {count} of the tasks"),
        };
        lines.push(format!("{relation}: {outcome}"));
    }
    if fixed.is_none() {
        lines.extend(capacity::avoided(state, service));
    }
    let name = &service.spec.name;
    let moving =
        service.rebalance.current.and_then(|current| Some((state.task(current.new)?, current.to)));
    lines.extend(moving.map(|(task, to)| {
        format!("`{}` is being moved to node `{}`", task.name(), state.node_name(to))
    }));
    lines.extend(recent_failure(service, now).map(|failure| {
        format!(
            "{}\n  to fix: correct the cause, and run `shoal svc rebalance {name}`",
            failure.reason
        )
    }));
    lines
}
