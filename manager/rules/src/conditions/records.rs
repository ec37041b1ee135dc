//! The rules for the DNS records of route host names. Each rule produces one condition for all
//! names, since they share a cause.

use super::cluster::is_restarting;
use super::inputs::{Finding, GRACE, Inputs, MINUTE, listed};
use crate::ingress::dns_lookups::{Fate, Owner, advise};
use crate::ingress::dns_records::{settings, state_of, target};
use crate::ingress::ports::silent_addresses;
use shoal_model::ingress::dns_name::{DnsName, NameState};
use shoal_model::monitoring::condition::{
    Cause, ConditionKind as Kind, Involved, Severity, Subject,
};

const COMMAND: &str = "shoal ingress dns ls";
/// The most routes that a condition records.
const ROUTES_MAX: usize = 200;

pub(super) fn of_cluster(inputs: &Inputs<'_>) -> Vec<Option<Finding>> {
    let state = inputs.state;
    if settings(state).is_none() {
        return Vec::new();
    }
    let target = target(state);
    let with = |wanted: NameState| {
        let all = state.dns_names().map(|name| &**name);
        let mut names = Vec::from_iter(all.filter(|name| state_of(state, name, &target) == wanted));
        names.sort_by(|one, other| one.name.cmp(&other.name));
        names
    };
    let failing = failing(inputs, &with(NameState::Failing))
        .or_else(|| waiting(inputs, &with(NameState::Waiting)))
        .or_else(|| stranded(inputs, &with(NameState::Published)))
        .or_else(|| silent(inputs));
    vec![taken(inputs, &with(NameState::Taken)), failing]
}

/// Reports user-managed records that point to a dead or removed node. The reason lists the changes
/// needed for the worst-affected names, and the command lists all of them.
pub(super) fn stale(inputs: &Inputs<'_>) -> Option<Finding> {
    let lookups = &inputs.memory.lookups;
    let is_back_soon = |owner: &Owner| {
        inputs.state.node(owner.node_id).is_some_and(|node| is_restarting(inputs, node))
    };
    let mut all = advise(inputs.state, lookups);
    all.retain(|advice| {
        let mut stale = advice.stale.iter();
        stale.any(|(address, owner)| lookups.is_open.contains_key(address) && !is_back_soon(owner))
    });
    let (worst, others) = all.split_first()?;
    let quote = |name: &String| format!("`{name}`");
    let mut reason = worst.text_about(&listed(worst.names.iter().map(quote)));
    if !others.is_empty() {
        let names = listed(others.iter().flat_map(|advice| &advice.names).map(quote));
        reason += &format!("; the records of {names} need a change too");
    }
    let node_id = worst.stale.values().next()?.node_id;
    let mut owners = all.iter().flat_map(|advice| advice.stale.values());
    let as_urgent = all.iter().filter(|advice| advice.loses_clients() == worst.loses_clients());
    let routes = as_urgent.flat_map(|advice| {
        let is_worst = advice.loses_all_clients() == worst.loses_all_clients();
        let keys = inputs.state.routes().map(|route| &route.spec.key);
        let own = keys.filter(move |key| advice.names.iter().any(|name| name == key.host.as_str()));
        own.cloned().map(if is_worst { Involved::Route } else { Involved::ImpairedRoute })
    });
    let has_one_cause = owners
        .all(|owner| owner.node_id == node_id && matches!(owner.fate, Fate::Down | Fate::Removed));
    let about = inputs.about(Subject::Cluster, "cluster", None);
    let finding = about
        .plain_warning(Kind::DnsRecordStale, &reason, COMMAND)
        .involving(routes.take(ROUTES_MAX))
        .graded(Severity::Critical, worst.loses_all_clients())
        .graded(Severity::Notice, !worst.loses_clients());
    Some(finding.caused_by(has_one_cause.then_some(Cause::NodeDown(node_id))).after(GRACE))
}

fn taken(inputs: &Inputs<'_>, names: &[&DnsName]) -> Option<Finding> {
    let first = names.first()?;
    let what = match names.len() {
        1 => format!("`{}` {}", first.name, first.obstacle.as_ref()?),
        _ => format!("{} have DNS records that this cluster does not own", quoted(names)),
    };
    let reason = format!(
        "{what}, so clients may not reach the nodes in service; if this is intended (for example, \
         behind a CDN), use `shoal ingress dns update --ignore-add`; otherwise use `shoal ingress \
         dns adopt`"
    );
    let about = inputs.about(Subject::Cluster, "cluster", None);
    Some(about.plain_warning(Kind::DnsNameTaken, &reason, COMMAND).after(GRACE))
}

/// Reports DNS records that can't be read or changed. The grace period is long while no record
/// needs a change, because the provider is then usually back before anybody could act.
fn failing(inputs: &Inputs<'_>, names: &[&DnsName]) -> Option<Finding> {
    let failure = names.first()?.failure.as_ref()?;
    let target = target(inputs.state);
    let is_late =
        names.iter().any(|name| name.obstacle.is_none() && name.followed.as_ref() != Some(&target));
    let misleads = !target.addresses.is_empty()
        && !target.keeps_ipv4
        && names.iter().any(|name| !name.published.is_subset(&target.addresses));
    let effect = if misleads { ", and point to a node that is out of service" } else { "" };
    let reason = format!("the DNS records of {} can't be read or changed{effect}", quoted(names));
    let about = inputs.about(Subject::Cluster, "cluster", None);
    let finding =
        about.plain_warning(Kind::DnsRecordsFailing, &reason, COMMAND).quoting(failure.reveal());
    let grace = if is_late || misleads { GRACE } else { MINUTE * 10 };
    Some(finding.graded(Severity::Critical, misleads).after(grace))
}

fn waiting(inputs: &Inputs<'_>, names: &[&DnsName]) -> Option<Finding> {
    names.first()?;
    let reason = format!(
        "no node in service has a confirmed address, so there are no DNS records for {}",
        quoted(names)
    );
    let about = inputs.about(Subject::Cluster, "cluster", None);
    Some(about.plain_warning(Kind::DnsRecordsFailing, &reason, "shoal ingress ls").after(GRACE))
}

/// Reports records that point only to nodes that are out of service, although other nodes are
/// serving.
fn stranded(inputs: &Inputs<'_>, names: &[&DnsName]) -> Option<Finding> {
    let ingress_nodes = inputs.state.ingress_nodes()?;
    let serving = ingress_nodes.in_service();
    let addresses = target(inputs.state).addresses;
    let is_found = serving.iter().any(|id| ingress_nodes.addresses.contains_key(id))
        || addresses.iter().any(|address| ingress_nodes.floating.contains_key(address));
    if is_found || serving.is_empty() || names.is_empty() {
        return None;
    }
    let reason = format!(
        "the DNS records of {} point to no node in service: confirm the public address of {} with \
         `shoal ingress address`",
        quoted(names),
        listed(serving.iter().map(|id| format!("`{}`", inputs.state.node_name(*id))))
    );
    let about = inputs.about(Subject::Cluster, "cluster", None);
    let finding = about.plain_warning(Kind::DnsRecordsFailing, &reason, "shoal ingress ls");
    Some(finding.graded(Severity::Critical, addresses.is_empty()).after(GRACE))
}

/// Reports confirmed addresses at which no proxy responds. Such an address stays in the DNS
/// records, because the operator has confirmed it, and clients may be able to reach it even if the
/// cluster can't.
fn silent(inputs: &Inputs<'_>) -> Option<Finding> {
    let silent = silent_addresses(&inputs.memory.ingress);
    silent.first()?;
    let named = silent.iter().map(|(node_id, address)| {
        format!("`{address}` of node `{}`", inputs.state.node_name(*node_id))
    });
    let reason = format!(
        "no proxy responds at the confirmed address {}, so clients that follow the DNS records \
         may time out: correct the address with `shoal ingress address`",
        listed(named)
    );
    let about = inputs.about(Subject::Cluster, "cluster", None);
    Some(about.plain_warning(Kind::DnsRecordsFailing, &reason, "shoal ingress ls").after(GRACE * 2))
}

fn quoted(names: &[&DnsName]) -> String {
    listed(names.iter().map(|name| format!("`{}`", name.name)))
}
