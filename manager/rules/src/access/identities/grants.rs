//! Validates grants, and applies changes to them.

use crate::Failure;
use shoal_model::access::{Access, Grant, GrantChange, Role};

const GRANTS_MAX: usize = 100;
/// The maximum number of entries in each of a grant's lists: stacks, host names and ranges of
/// ports.
const PATTERNS_MAX: usize = 100;

/// Checks the grants of one identity.
pub(super) fn validate(grants: &[Grant]) -> Result<(), Failure> {
    if grants.len() > GRANTS_MAX {
        return Err(Failure::invalid(format!(
            "an identity can have at most {GRANTS_MAX} grants: list several stacks in one grant, \
             or use a prefix"
        )));
    }
    grants.iter().try_for_each(validate_one)
}

fn validate_one(grant: &Grant) -> Result<(), Failure> {
    let Grant { role, stacks, hosts, ports } = grant;
    let has_claims = !hosts.is_empty() || !ports.is_empty();
    let refusal = match role {
        Role::Admin if has_claims || !stacks.is_empty() => {
            "the role `admin` is root on every node, and can't be limited: leave out `--stack`, \
             `--hostname` and `--port`, or use `--role deployer`"
                .to_owned()
        }
        Role::Viewer | Role::Deployer if stacks.is_empty() => {
            format!("the role `{role}` needs stacks: add `--stack NAME`, or `--stack '*'` for all")
        }
        Role::Viewer if has_claims => {
            "the role `viewer` can't be granted host names or ports: use `--role deployer`"
                .to_owned()
        }
        _ if stacks.len().max(hosts.len()).max(ports.len()) > PATTERNS_MAX => {
            format!(
                "a grant can have at most {PATTERNS_MAX} each of stacks, host names and port \
                 ranges"
            )
        }
        Role::Viewer | Role::Deployer | Role::Admin => return Ok(()),
    };
    Err(Failure::invalid(refusal))
}

/// Returns the grants after applying `change`. Applying the same change again has no effect.
pub(super) fn changed(before: &[Grant], change: &GrantChange) -> Result<Vec<Grant>, Failure> {
    let mut grants = before.to_vec();
    match change {
        GrantChange::Add(new) => {
            validate_one(new)?;
            let is_twin = |old: &Grant| old.role == new.role && old.stacks == new.stacks;
            if let Some(old) = grants.iter_mut().find(|old| is_twin(old)) {
                add_missing(&mut old.hosts, &new.hosts);
                add_missing(&mut old.ports, &new.ports);
            } else {
                grants.push(new.clone());
            }
        }
        GrantChange::Remove { role, stacks, hosts, ports } => {
            let takes_claims = !hosts.is_empty() || !ports.is_empty();
            grants.retain_mut(|grant| {
                let is_meant = role.is_none_or(|role| role == grant.role)
                    && (stacks.is_empty() || grant.stacks.iter().any(|own| stacks.contains(own)));
                if is_meant && takes_claims {
                    grant.hosts.retain(|own| !hosts.contains(own));
                    grant.ports.retain(|own| !ports.contains(own));
                } else if is_meant {
                    grant.stacks.retain(|own| !stacks.is_empty() && !stacks.contains(own));
                    return !grant.stacks.is_empty();
                }
                true
            });
        }
    }
    validate(&grants)?;
    Ok(grants)
}

fn add_missing<T: PartialEq + Clone>(list: &mut Vec<T>, more: &[T]) {
    for item in more {
        if !list.contains(item) {
            list.push(item.clone());
        }
    }
}

/// Whether `now` has every role that `before` had, in the same stacks.
pub fn keeps_roles(before: &Access, now: &Access) -> bool {
    let is_kept = |old: &Grant| {
        let as_high = || now.grants().iter().filter(|new| new.role >= old.role);
        old.role != Role::Admin
            && old.stacks.iter().all(|stack| as_high().any(|new| new.stacks.contains(stack)))
    };
    before == now || now.is_admin() || before.grants().iter().all(is_kept)
}
