//! All grants of one identity, with an index from stacks to roles.

use super::grant::{Grant, Role};
use super::pattern::STACK_PATTERN_BYTES_MAX;
use serde::{Deserialize, Serialize, Serializer};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

/// An immutable list of grants with an index, which therefore can't be stale. Clones share the list
/// and the index. Only the list is serialized.
#[derive(Clone, Deserialize)]
#[serde(from = "Vec<Grant>")]
pub struct Grants(Arc<Indexed>);

#[derive(Default)]
struct Indexed {
    list: Vec<Grant>,
    highest_role: Option<Role>,
    /// The highest role granted for each stack name, and (in the next field) for each name prefix.
    by_name: BTreeMap<String, Role>,
    by_prefix: BTreeMap<String, Role>,
}

impl Grants {
    /// The highest role of any grant.
    pub(super) fn highest_role(&self) -> Option<Role> {
        self.0.highest_role
    }

    /// The highest role of the grants that [cover](Grant::covers) `stack`. See [`super::Access`]
    /// for the meaning of a `stack` of `None`.
    pub(super) fn role_in(&self, stack: Option<&str>) -> Option<Role> {
        let Indexed { highest_role, by_name, by_prefix, list: _ } = &*self.0;
        if *highest_role == Some(Role::Admin) {
            return Some(Role::Admin);
        }
        let Some(stack) = stack else { return by_prefix.contains_key("").then_some(Role::Viewer) };
        let ends = 0..=stack.len().min(STACK_PATTERN_BYTES_MAX);
        let of_prefixes = ends.filter_map(|end| by_prefix.get(stack.get(..end)?));
        of_prefixes.chain(by_name.get(stack)).max().copied()
    }
}

impl From<Vec<Grant>> for Grants {
    fn from(list: Vec<Grant>) -> Self {
        let mut all = Indexed::default();
        for grant in &list {
            all.highest_role = all.highest_role.max(Some(grant.role));
            for pattern in &grant.stacks {
                let (roles, key) = match pattern.prefix() {
                    Some(prefix) => (&mut all.by_prefix, prefix),
                    None => (&mut all.by_name, pattern.as_str()),
                };
                let role = roles.entry(key.to_owned()).or_insert(grant.role);
                *role = grant.role.max(*role);
            }
        }
        Self(Arc::new(Indexed { list, ..all }))
    }
}

impl Deref for Grants {
    type Target = [Grant];

    fn deref(&self) -> &[Grant] {
        &self.0.list
    }
}

impl PartialEq for Grants {
    /// Compares the pointers first. Each request of a connection compares its grants with those of
    /// the previous request, and mostly the two share one allocation.
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0.list == other.0.list
    }
}

impl Eq for Grants {}

impl fmt::Debug for Grants {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0.list, f)
    }
}

impl Serialize for Grants {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.list.serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_answers_as_a_search_through_the_grants_does() {
        let patterns = ["*", "s*", "shop", "shop*", "shop-2", "shop-*", "bank"];
        let grant = |role, text: &str| Grant::new(role, vec![text.parse().unwrap()]);
        let mut singles = vec![Grant::new(Role::Admin, Vec::new())];
        for role in [Role::Viewer, Role::Deployer] {
            singles.extend(patterns.map(|pattern| grant(role, pattern)));
        }
        let long = "shop".repeat(100);
        for first in &singles {
            for second in &singles {
                let grants = Grants::from(vec![first.clone(), second.clone()]);
                for stack in ["", "*", "sho", "shop", "shop*", "shop-2", "Shop", "sä", &long] {
                    let covering = grants.iter().filter(|grant| grant.covers(stack));
                    let searched = covering.map(|grant| grant.role).max();
                    assert_eq!(grants.role_in(Some(stack)), searched, "{stack} in {grants:?}");
                }
            }
        }
    }
}
