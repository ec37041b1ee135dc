//! Affinities and rebalancing.

use super::{Invalid, duration, ensure, names};
use shoal_model::spec::placement::{AFFINITIES_MAX, Affinity, AffinityKind, Together};
use shoal_model::spec::replica_group::Membership;
use shoal_model::{ServiceMode, ServiceSpec};
use shoal_scheduler::constraint::Key;
use shoal_store::State;
use std::collections::BTreeSet;

const NEAR: &str = "Labels.shoal.near";

pub(super) fn settings(spec: &ServiceSpec) -> Result<(), Invalid> {
    let after_ns = spec.rebalance_after_ms.unwrap_or(0).saturating_mul(1_000_000);
    duration("Labels.shoal.rebalance-after", after_ns)?;
    if let Some(why) = spec.why_immovable().filter(|_| spec.auto_rebalance) {
        let problem =
            format!("the tasks of this service are never moved: {why}; use `--rebalance off`");
        return Err(Invalid::new("Labels.shoal.rebalance", problem));
    }
    let is_possible = spec.together == Together::Off || spec.mode != ServiceMode::Global;
    ensure(is_possible, "Labels.shoal.together", || {
        "a global service has a task on every node, so co-location does not apply: use `off`"
            .to_owned()
    })?;
    replica_group(spec)?;
    ensure(spec.affinities.len() <= AFFINITIES_MAX, NEAR, || {
        format!(
            "affinity and anti-affinity rules together may name at most {AFFINITIES_MAX} services"
        )
    })?;
    let mut seen = BTreeSet::new();
    for affinity in &spec.affinities {
        let is_near = affinity.kind == AffinityKind::Near;
        let field = if is_near { NEAR } else { "Labels.shoal.apart" };
        let other = &affinity.service;
        ensure(spec.mode != ServiceMode::Global, field, || {
            "a global service has a task on every node, so affinity rules do not apply: use \
             `--constraint`"
                .to_owned()
        })?;
        names::service_name(other).map_err(|err| Invalid::new(field, err.problem))?;
        if let Some(label) = &affinity.label {
            ensure(Key::parse(&format!("node.labels.{label}")).is_some(), field, || {
                format!(
                    "`{}` is not the name of a node label, such as `zone`",
                    label.escape_debug()
                )
            })?;
        }
        ensure(!is_near || *other != spec.name, field, || {
            "a service can't have an affinity to itself: use `--constraint`".to_owned()
        })?;
        ensure(seen.insert((other, &affinity.label)), field, || {
            format!(
                "`{affinity}`: service `{other}` is named twice for the same topology (node or label)"
            )
        })?;
    }
    Ok(())
}

fn replica_group(spec: &ServiceSpec) -> Result<(), Invalid> {
    const FIELD: &str = "Labels.shoal.replica-group";
    let Membership::Declared(name) = &spec.replica_group else { return Ok(()) };
    // Reject values such as `true` as a group name: they would put the members of two different
    // databases into one group.
    let is_name = names::service_name(name).is_ok() && !["true", "on"].contains(&name.as_str());
    ensure(is_name, FIELD, || {
        format!(
            "`{}` is not the name of a replica group: use a name such as `db`, or `off`",
            name.escape_debug()
        )
    })?;
    ensure(spec.mode != ServiceMode::Global && spec.job.is_none(), FIELD, || {
        "only a replicated service that is not a job can be in a replica group".to_owned()
    })
}

/// Checks that the `--near` rules form no cycle, in which each service would wait for the next
/// one's first task.
pub(crate) fn near_rules(state: &State, spec: &ServiceSpec) -> Result<(), Invalid> {
    let is_near_rule =
        |affinity: &&Affinity| affinity.kind == AffinityKind::Near && !affinity.is_preference;
    let mut open = vec![spec];
    let mut seen = BTreeSet::new();
    while let Some(next) = open.pop() {
        for rule in next.affinities.iter().filter(is_near_rule) {
            ensure(rule.service != spec.name, NEAR, || {
                format!(
                    "`{}` has `{rule}`, so neither service could start first: add `,prefer` to one rule",
                    next.name
                )
            })?;
            let other =
                state.service_by_name(&rule.service).filter(|service| seen.insert(service.id));
            open.extend(other.map(|service| &service.spec));
        }
    }
    Ok(())
}
