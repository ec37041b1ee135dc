//! Other programs' chains that drop forwarded packets. An accept in our tables does not overrule them.
//!
//! Only rules with our comment are ever added to such a chain, or removed from it.

use super::plan::InstanceTag;
use crate::nft::{Batch, NftError, Rule, Session, Verdict, listing};

const FAMILIES: [(u8, &str); 3] = [(1, "inet"), (2, "ip"), (10, "ip6")];

/// Makes each dropping chain accept exactly the traffic of `links`, where a final `*` stands for any ending. Returns
/// the chains that still drop.
pub(super) fn settle(
    session: &mut Session,
    tag: &InstanceTag,
    links: &[String],
) -> Result<Vec<String>, NftError> {
    let mark = format!("{} ", tag.table_name());
    let accepts: Vec<_> = links.iter().flat_map(|link| accepts(&mark, link)).collect();
    let mut dropping: Vec<_> = super::legacy::dropping().collect();
    for (family, word) in FAMILIES {
        for chain in listing::forward_chains(family)? {
            if chain.table.starts_with("shoal-") {
                continue;
            }
            let rules = listing::rules(family, &chain.table, &chain.name)?;
            let drops = chain.policy_drops || rules.iter().any(|rule| rule.drops_all);
            let wanted = if drops { &accepts[..] } else { &[] };
            let mut batch = Batch::new(family, &chain.table);
            for rule in rules.iter().filter(|rule| rule.comment.starts_with(&mark)) {
                if !wanted.iter().any(|(comment, _)| *comment == rule.comment) {
                    batch.delete_rule(&chain.name, rule.handle);
                }
            }
            for (comment, accept) in wanted {
                if !rules.iter().any(|rule| rule.comment == *comment) {
                    batch.prepend_rule(&chain.name, accept, comment);
                }
            }
            // A table can have an owner, as firewalld's has. Then nobody else may change it.
            let changed = session.commit(&chain.table, batch);
            if drops && (wanted.is_empty() || changed.is_err()) {
                dropping.push(format!("{word} {} {}", chain.table, chain.name));
            }
        }
    }
    Ok(dropping)
}

/// Rules that accept a link's traffic. They match by name only, so that `iptables` can still read its table.
fn accepts(mark: &str, link: &str) -> [(String, Rule); 2] {
    let start = link.strip_suffix('*').map_or_else(|| format!("{link}\0"), str::to_owned);
    [
        (
            format!("{mark}from {link}"),
            Rule::default().input_starts(&start, true).ends(Verdict::Accept),
        ),
        (
            format!("{mark}to {link}"),
            Rule::default().output_starts(&start, true).ends(Verdict::Accept),
        ),
    ]
}
