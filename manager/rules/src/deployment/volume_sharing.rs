//! Decides whether an update may start a new task while an old task still writes the same volume.
//! See "Uploads" in docs/guides/volumes.md.

use super::sqlite::{self, Answers};
use crate::data::database::is_database;
use shoal_model::ServiceSpec;
use shoal_model::cluster::level;
use shoal_model::spec::{NodeNetwork, OnPartition, UpdateOrder};
use shoal_store::State;

/// Whether the spec says `order: start-first` and writes a named volume.
pub fn is_wanted(spec: &ServiceSpec) -> bool {
    spec.update.order == UpdateOrder::StartFirst
        && spec.job.is_none()
        && spec.task.written_volumes().next().is_some()
}

/// Returns, as a clause, why a spec that [wants](is_wanted) start-first is updated stop-first
/// anyway.
pub fn obstacle(state: &State, spec: &ServiceSpec, answers: &Answers) -> Option<String> {
    let has_one_writer = |name: &&str| {
        !spec.declares_many_writers(name)
            || state.volumes().any(|volume| volume.name == *name && volume.policy.one_writer)
    };
    let policies = spec.volumes.values().filter_map(|policy| policy.copies.as_ref());
    let is_fenced = spec.effective_on_partition() == OnPartition::Stop
        || policies.into_iter().any(|copies| copies.failover_within.is_some());
    let clauses = [
        (
            is_database(spec),
            "it is a database, and a second server on the same files would corrupt it",
        ),
        (is_fenced, "its tasks are fenced, so a slot never runs two tasks at once"),
        (spec.task.node_network == Some(NodeNetwork::Host), "it uses the network of its host"),
        (spec.host_ports().next().is_some(), "both tasks would need the same port of their node"),
        (spec.task.placement.max_replicas_per_node == 1, "it has `max_replicas_per_node: 1`"),
        (state.feature_level() < level::V0_4, "the cluster has not reached feature level 11"),
    ];
    let fixed = clauses.into_iter().find_map(|(holds, clause)| holds.then(|| clause.to_owned()));
    let undeclared = || {
        let name = spec.task.written_volumes().find(has_one_writer)?;
        Some(format!(
            "two tasks would write volume `{name}`. If that is safe, as for uploads, write \
             `x-one-writer: false` under the volume"
        ))
    };
    let stored = state.service_by_name(&spec.name);
    fixed.or_else(undeclared).or_else(|| sqlite::suspicion(state, stored?, answers))
}

/// Explains why `order: start-first` has no effect. A plan always shows this warning, and a
/// deployment only when it is new.
pub fn warning(
    state: &State,
    spec: &ServiceSpec,
    answers: &Answers,
    is_plan: bool,
) -> Option<String> {
    let stored = state.service_by_name(&spec.name);
    let is_news = stored.is_none_or(|it| it.may_share_volumes || !is_wanted(&it.spec));
    let why = obstacle(state, spec, answers).filter(|_| is_wanted(spec) && (is_plan || is_news))?;
    Some(format!("`{}` is updated stop-first although it specifies start-first: {why}", spec.name))
}
