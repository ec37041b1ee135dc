//! Quotas: limits on the totals of objects, because a limit for each object does not limit their
//! sum. See docs/reference/quotas.md.
//!
//! * The cluster's network state must stay small enough to be delivered to the nodes. This applies
//!   to admins too.
//! * Each stack name or pattern in a deployer's grants has one quota (a **share**) for each
//!   measure.
//!
//! Only growth is rejected. Anything already over a limit keeps running, and can be changed and
//! removed.

mod census;
mod measure;
#[cfg(test)]
mod tests;

use crate::Failure;
use census::{Census, Footprints};
use measure::Measure;
use shoal_model::access::{Access, Role, StackPattern};
use shoal_model::rpc::ErrorCode;
use shoal_model::store::command::{Command, Object, StoreAction};
use shoal_model::{ServiceSpec, Timestamp};
use shoal_store::State;
use std::cell::LazyCell;

/// The maximum number of bytes of network state in the cluster. A service's routes are sent to a
/// node in a single frame of 32 MiB, and so is the list of all names for the node's resolver.
const NETWORK_BYTES_MAX: u64 = 24 << 20;
/// Deployers can grow the cluster's network state only to this size, which leaves the rest of
/// `NETWORK_BYTES_MAX` to admins.
const TEAM_NETWORK_BYTES_MAX: u64 = 20 << 20;
/// How many times the normal quota the pattern `*` gets. That pattern also covers colleagues'
/// stacks, and a single stack must not be able to exhaust its quota.
const SHARES_OF_ALL_STACKS: u64 = 4;

/// Checks the writes of a request. `deployer` is `None` for an admin.
pub fn check_writes(
    state: &State,
    actions: &[StoreAction],
    deployer: Option<&Access>,
    now: Timestamp,
) -> Result<(), Failure> {
    if !actions.iter().any(|action| may_add(action, deployer.is_some())) {
        return Ok(());
    }
    let mut after = state.clone();
    // An entry that the store rejects adds nothing, and proposing it will report the error.
    let command = Command { time: now, author: None, actions: actions.to_vec() };
    after.apply(state.version().0 + 1, &command);
    check(state, &after, deployer)
}

/// Checks a change that turns `before` into `after`. `deployer` is `None` for an admin.
pub fn check(before: &State, after: &State, deployer: Option<&Access>) -> Result<(), Failure> {
    let after = Census::of(after);
    if let Some(access) = deployer {
        check_shares(before, &after, access)?;
    }
    let most = if deployer.is_some() { TEAM_NETWORK_BYTES_MAX } else { NETWORK_BYTES_MAX };
    let total = |census: &Census<'_>| census.network_bytes().values().sum::<u64>();
    let bytes = total(&after);
    if bytes <= most || bytes <= total(&Census::of(before)) {
        return Ok(());
    }
    let (_, words) = Measure::NetworkBytes.share();
    let text = format!(
        "the cluster would have over {most} {words}, which is too much to send to its nodes: make \
         the `basic-auth` secrets and the pages smaller, or use fewer routes or aliases"
    );
    Err(Failure::new(ErrorCode::ResourceExhausted, text))
}

/// Returns the name of the service with the most network state, if the cluster's network state
/// exceeds its limit.
pub fn undeliverable_service(state: &State) -> Option<&str> {
    let all = Census::of(state).network_bytes();
    let (name, _) = all.iter().max_by_key(|(_, bytes)| **bytes)?;
    (all.values().sum::<u64>() > NETWORK_BYTES_MAX).then_some(*name)
}

/// Checks a deployer's quotas. A stack may grow as long as one of the caller's patterns that match
/// it has quota left.
fn check_shares(before: &State, after: &Census<'_>, access: &Access) -> Result<(), Failure> {
    let grants = access.grants().iter().filter(|grant| grant.role == Role::Deployer);
    let patterns: Vec<&StackPattern> = grants.flat_map(|grant| &grant.stacks).collect();
    let deploys = |stack: &str| access.role_in(Some(stack)) >= Some(Role::Deployer);
    let after = after.stacks(&deploys);
    let before = LazyCell::new(|| Census::of(before).stacks(&deploys));
    for measure in Measure::ALL {
        let (full, roomy): (Vec<_>, Vec<_>) = (patterns.iter())
            .map(|pattern| Share::of(pattern, measure, &after))
            .partition(|share| share.used > share.most);
        for (stack, footprint) in &after {
            let Some(share) = full.iter().find(|it| it.pattern.matches(stack)) else { continue };
            if !roomy.iter().any(|it| it.pattern.matches(stack))
                && footprint.get(measure) > (*before).get(*stack).map_or(0, |it| it.get(measure))
            {
                return Err(share.refusal(access.name(), stack));
            }
        }
    }
    Ok(())
}

/// The quota usage of the stacks that match one pattern, for one measure.
struct Share<'a> {
    pattern: &'a StackPattern,
    measure: Measure,
    used: u64,
    most: u64,
}

impl<'a> Share<'a> {
    fn of(pattern: &'a StackPattern, measure: Measure, stacks: &Footprints<'_>) -> Self {
        let own = stacks.iter().filter(|(stack, _)| pattern.matches(stack));
        let used = own.map(|(_, footprint)| footprint.get(measure)).sum();
        let shares = if pattern.as_str() == "*" { SHARES_OF_ALL_STACKS } else { 1 };
        Self { pattern, measure, used, most: shares * measure.share().0 }
    }

    fn refusal(&self, user: &str, stack: &str) -> Failure {
        let Self { pattern, measure, used, most } = self;
        let (pattern, (_, words)) = (pattern.as_str(), measure.share());
        let excess = format!("would have {used} {words}, and a deployer's quota is {most}");
        let text = if pattern == stack {
            format!(
                "stack `{stack}` {excess}: reduce the usage, or ask an admin to make this change"
            )
        } else {
            format!(
                "the stacks `{pattern}` {excess}: reduce the usage, or ask an admin to give this \
                 stack its own quota with `shoal user grant {user} --role deployer --stack \
                 {stack}`"
            )
        };
        Failure::new(ErrorCode::ResourceExhausted, text)
    }
}

/// Whether the action could increase a footprint. This lets most requests skip the scan of all
/// objects.
fn may_add(action: &StoreAction, has_share: bool) -> bool {
    let (StoreAction::Create(object) | StoreAction::Update(object)) = action else { return false };
    match object {
        Object::Service(service) if service.pending_delete => false,
        Object::Service(service) => has_share || service.specs().any(has_network_bytes),
        Object::Secret(_) | Object::Stack(_) => true,
        Object::Credential(_) => false,
        _ => has_share,
    }
}

fn has_network_bytes(spec: &ServiceSpec) -> bool {
    !spec.routes.is_empty()
        || !spec.endpoint.ports.is_empty()
        || spec.has_traefik_labels()
        || spec.task.networks.iter().any(|network| !network.aliases.is_empty())
}
