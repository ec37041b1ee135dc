//! Rules by which a service's bind mounts restrict the nodes that its tasks may run on.

use super::labels::{Form, LabelError, Transfer};
use crate::define::{objects, words};
use std::collections::{BTreeMap, BTreeSet};

/// The prefix of a bind rule's label. The mount's target path follows it.
const LABEL_PREFIX: &str = "shoal.bind.";
const CREATE: &str = ",create";
const MANY_WRITERS: &str = ",many-writers";

const RULE: Form<BindRule> = Form {
    expected: "none, one, each or shared, optionally followed by `,create` and then \
         `,many-writers`",
    parse: |text| {
        let many_writers = text.ends_with(MANY_WRITERS);
        let text = text.strip_suffix(MANY_WRITERS).unwrap_or(text);
        let data = text.strip_suffix(CREATE).unwrap_or(text).parse().ok()?;
        Some(BindRule { data, create: text.ends_with(CREATE), many_writers })
    },
    show: |rule| {
        let create = if rule.create { CREATE } else { "" };
        format!("{}{create}{}", rule.data, if rule.many_writers { MANY_WRITERS } else { "" })
    },
};

words! {
    /// The kind of data in a bind mount's source: none of the service's data, one data set on one
    /// node, one data set per replica, or the same data on all nodes.
    pub enum BindData { None = "none", One = "one", Each = "each", Shared = "shared" }
}

objects! {
    /// A placement rule for a bind mount. A task is scheduled only on nodes that have the mount's
    /// source, and stays on the node that has its data.
    pub struct BindRule { data: BindData } omitempty {
        /// If no node has the source, the first deployment of the service in a stack creates it.
        create: bool,
        /// The data is meant to be shared, so more than one writer is allowed.
        many_writers: bool,
    }
}

pub(super) fn transfer(
    rules: &mut BTreeMap<String, BindRule>,
    to: &mut Transfer<'_>,
) -> Result<(), LabelError> {
    let labelled = to.labels.keys().filter_map(|label| label.strip_prefix(LABEL_PREFIX));
    let targets: BTreeSet<_> = labelled.map(str::to_owned).chain(rules.keys().cloned()).collect();
    for target in targets {
        let mut rule = rules.remove(&target);
        to.optional(&format!("{LABEL_PREFIX}{target}"), &mut rule, RULE)?;
        rules.extend(rule.map(|rule| (target, rule)));
    }
    Ok(())
}
