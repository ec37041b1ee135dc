//! The rules for the DNS records of the routes' names. Each has one condition for all names, as
//! they share their cause.

use super::inputs::{Finding, GRACE, Inputs, MINUTE, listed};
use shoal_model::condition::{ConditionKind as Kind, Severity, Subject};
use shoal_model::dns_name::{DnsName, NameState};
use shoal_rules::ingress_ports::silent_addresses;
use shoal_rules::records::{settings, state_of, target};

const COMMAND: &str = "shoal ingress dns ls";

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

fn taken(inputs: &Inputs<'_>, names: &[&DnsName]) -> Option<Finding> {
    let first = names.first()?;
    let what = match names.len() {
        1 => format!("`{}` {}", first.name, first.obstacle.as_ref()?),
        _ => format!("{} have DNS records that this cluster does not own", quoted(names)),
    };
    let reason = format!(
        "{what}, so visitors may not reach the nodes in service; if that is meant, as behind a CDN, \
         use `shoal ingress dns update --ignore-add`, and otherwise `shoal ingress dns adopt`"
    );
    let about = inputs.about(Subject::Cluster, "cluster", None);
    Some(about.plain_warning(Kind::DnsNameTaken, &reason, COMMAND).after(GRACE))
}

/// A provider that fails while no record needs a change is usually back before anybody could act.
fn failing(inputs: &Inputs<'_>, names: &[&DnsName]) -> Option<Finding> {
    let failure = names.first()?.failure.as_ref()?;
    let target = target(inputs.state);
    let is_late =
        names.iter().any(|name| name.obstacle.is_none() && name.followed.as_ref() != Some(&target));
    let misleads = !target.addresses.is_empty()
        && !target.keeps_ipv4
        && names.iter().any(|name| !name.published.is_subset(&target.addresses));
    let effect = if misleads { ", and name a node that is out of service" } else { "" };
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

/// The records name only nodes that are out of service, although others serve.
fn stranded(inputs: &Inputs<'_>, names: &[&DnsName]) -> Option<Finding> {
    let entrance = inputs.state.entrance()?;
    let serving = entrance.in_service();
    let addresses = target(inputs.state).addresses;
    let is_found = serving.iter().any(|id| entrance.addresses.contains_key(id))
        || addresses.iter().any(|address| entrance.floating.contains_key(address));
    if is_found || serving.is_empty() || names.is_empty() {
        return None;
    }
    let reason = format!(
        "the DNS records of {} name no node in service: confirm the public address of {} with \
         `shoal ingress address`",
        quoted(names),
        listed(serving.iter().map(|id| format!("`{}`", inputs.state.node_name(*id))))
    );
    let about = inputs.about(Subject::Cluster, "cluster", None);
    let finding = about.plain_warning(Kind::DnsRecordsFailing, &reason, "shoal ingress ls");
    Some(finding.graded(Severity::Critical, addresses.is_empty()).after(GRACE))
}

/// Such an address stays in the records. The operator has confirmed it, and visitors may reach what
/// the cluster can't.
fn silent(inputs: &Inputs<'_>) -> Option<Finding> {
    let silent = silent_addresses(&inputs.memory.ingress);
    silent.first()?;
    let named = silent.iter().map(|(node_id, address)| {
        format!("`{address}` of node `{}`", inputs.state.node_name(*node_id))
    });
    let reason = format!(
        "no proxy answers at the confirmed address {}, so visitors who follow the DNS records may wait \
         in vain: correct it with `shoal ingress address`",
        listed(named)
    );
    let about = inputs.about(Subject::Cluster, "cluster", None);
    Some(about.plain_warning(Kind::DnsRecordsFailing, &reason, "shoal ingress ls").after(GRACE * 2))
}

fn quoted(names: &[&DnsName]) -> String {
    listed(names.iter().map(|name| format!("`{}`", name.name)))
}
