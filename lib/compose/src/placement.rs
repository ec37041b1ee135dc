//! The keys `x-near`, `x-apart`, `x-together`, `x-replica-group`, `x-rebalance` and
//! `x-rebalance-after` of a service.

use crate::error::Result;
use crate::fields::{Fields, each};
use crate::node::Node;
use crate::stack::Namespace;
use shoal_wire::docker::affinity::{AFFINITY, Affinity};
use shoal_wire::docker::labels::{Form, MILLISECONDS};
use shoal_wire::docker::settings::{Rebalance, ServiceSettings, Together};

/// Adds the placement keys to the settings from labels. A service in the same stack is referred to
/// by its Compose key, for which `is_own` returns true.
pub(crate) fn add(
    to: &mut ServiceSettings,
    service: &mut Fields<'_>,
    stack: Namespace<'_>,
    is_own: impl Fn(&str) -> bool,
) {
    for (key, all) in [("x-near", &mut to.near), ("x-apart", &mut to.apart)] {
        all.extend(each(service.items(key), |item| affinity(item, &is_own)));
        for affinity in all.iter_mut().filter(|it| is_own(&it.service)) {
            affinity.service = stack.service(&affinity.service);
        }
    }
    let together = service.word("x-together", &[Together::Data, Together::Stack, Together::Off]);
    to.together = together.or(to.together);
    let group = service.with("x-replica-group", |node| Ok(node.text()?.to_owned()));
    to.replica_group = group.or(to.replica_group.take());
    let mode = service.word("x-rebalance", &[Rebalance::Auto, Rebalance::Off]);
    to.rebalance = mode.unwrap_or(to.rebalance);
    let after = service.with("x-rebalance-after", |node| parsed(node, MILLISECONDS));
    to.rebalance_after_ms = after.or(to.rebalance_after_ms);
}

fn affinity(item: &Node, is_own: impl Fn(&str) -> bool) -> Result<Affinity> {
    // Reject an item that is really an option. YAML splits `[db,prefer]` into two items, which
    // would turn a preference into a hard rule.
    let text = item.text()?;
    if (text == "prefer" && !is_own(text)) || text.starts_with("by=") {
        let way_out = r#"put quotes around the whole item, as in `["db,by=zone,prefer"]`"#;
        return Err(item.error(format!("this is an option, not a service: {way_out}")));
    }
    parsed(item, AFFINITY)
}

fn parsed<T>(node: &Node, form: Form<T>) -> Result<T> {
    (form.parse)(node.text()?).ok_or_else(|| node.expected(form.expected))
}
