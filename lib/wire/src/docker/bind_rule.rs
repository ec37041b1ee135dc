//! How the binds of a service restrict the nodes of its tasks.

use super::labels::{Form, LabelError, Transfer};
use crate::define::{objects, words};
use std::collections::{BTreeMap, BTreeSet};

/// The label of a rule is this, and the target of its mount.
const LABEL_PREFIX: &str = "shoal.bind.";
const CREATE: &str = ",create";
const MANY_WRITERS: &str = ",many-writers";

const RULE: Form<BindRule> = Form {
    expected: "none, one, each or shared, and perhaps `,create` and then `,many-writers` after it",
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
    /// What the source of a bind holds: no data of the service, one set of data on one node, a set
    /// for each replica, or the same data on all nodes.
    pub enum BindData { None = "none", One = "one", Each = "each", Shared = "shared" }
}

objects! {
    /// With a rule, a task goes only to nodes that have the source, and stays with its data.
    pub struct BindRule { data: BindData } omitempty {
        /// The first deployment of the service in a stack makes the source, if no node has it.
        create: bool,
        /// The data is for sharing, so it may get a second writer.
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
