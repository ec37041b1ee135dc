//! The keys `x-near`, `x-apart`, `x-rebalance` and `x-rebalance-after` of a service.

use crate::error::Result;
use crate::fields::{Fields, each};
use crate::node::Node;
use crate::stack::Namespace;
use shoal_wire::docker::affinity::AFFINITY;
use shoal_wire::docker::labels::{Form, MILLISECONDS};
use shoal_wire::docker::settings::{Rebalance, ServiceSettings};

/// Adds the keys to what the labels have set. A service of the stack is named by its key, for which `is_own` is true.
pub(crate) fn add(
    to: &mut ServiceSettings,
    service: &mut Fields<'_>,
    stack: Namespace<'_>,
    is_own: impl Fn(&str) -> bool,
) {
    for (key, all) in [("x-near", &mut to.near), ("x-apart", &mut to.apart)] {
        all.extend(each(service.items(key), |item| parsed(item, AFFINITY)));
        for affinity in all.iter_mut().filter(|it| is_own(&it.service)) {
            affinity.service = stack.service(&affinity.service);
        }
    }
    let mode = service.word("x-rebalance", &[Rebalance::Auto, Rebalance::Off]);
    to.rebalance = mode.unwrap_or(to.rebalance);
    let after = service.with("x-rebalance-after", |node| parsed(node, MILLISECONDS));
    to.rebalance_after_ms = after.or(to.rebalance_after_ms);
}

fn parsed<T>(node: &Node, form: Form<T>) -> Result<T> {
    (form.parse)(node.text()?).ok_or_else(|| node.expected(form.expected))
}
