//! Reads chains, rules and elements from the kernel, and compares a table with its model.

use super::attrs::Attrs;
use super::model::{Model, Range};
use super::set::Value;
use super::socket::{NftError, attributes, request, table_exists};
use std::collections::BTreeMap;

const GET_CHAIN: u16 = 10 << 8 | 4;
const GET_RULE: u16 = 10 << 8 | 7;
const GET_ELEMENTS: u16 = 10 << 8 | 13;
/// `NF_DROP`, as a verdict or a policy.
const DROP: &[u8] = &[0; 4];

/// A base chain at the forward hook.
pub(crate) struct ForwardChain {
    pub(crate) table: String,
    pub(crate) name: String,
    pub(crate) policy_drops: bool,
}

/// A rule in the kernel.
pub(crate) struct ListedRule {
    pub(crate) handle: u64,
    pub(crate) comment: String,
    /// Whether the rule drops or rejects every packet unconditionally.
    pub(crate) drops_all: bool,
    outline: Vec<String>,
}

pub(crate) fn forward_chains(family: u8) -> Result<Vec<ForwardChain>, NftError> {
    let chains = dump(GET_CHAIN, family, &Attrs::default())?;
    let forward = chains.iter().filter(|chain| field(chain, &[4, 1]) == 2u32.to_be_bytes());
    Ok(forward
        .map(|chain| ForwardChain {
            table: text(field(chain, &[1])),
            name: text(field(chain, &[3])),
            policy_drops: field(chain, &[5]) == DROP,
        })
        .collect())
}

pub(crate) fn rules(family: u8, table: &str, chain: &str) -> Result<Vec<ListedRule>, NftError> {
    let rules = dump(GET_RULE, family, &Attrs::default().text(1, table).text(2, chain))?;
    Ok(rules.iter().map(|rule| listed(rule)).collect())
}

fn listed(rule: &[u8]) -> ListedRule {
    let expressions = || attributes(field(rule, &[4])).map(|(_, expr)| expr);
    // The first expression that is more than a note decides. `match` and `target` are iptables' extensions.
    let drops_all =
        expressions().find_map(|expr| match (field(expr, &[1]), field(expr, &[2, 1])) {
            (b"counter\0" | b"log\0", _) | (b"match\0", b"comment\0") => None,
            (b"reject\0", _) | (b"target\0", b"REJECT\0") => Some(true),
            (b"immediate\0", _) => Some(field(expr, &[2, 2, 2, 1]) == DROP),
            _ => Some(false),
        });
    ListedRule {
        handle: field(rule, &[3]).try_into().map_or(0, u64::from_be_bytes),
        comment: text(field(rule, &[7]).get(2..).unwrap_or_default()),
        drops_all: drops_all == Some(true),
        outline: expressions().map(|expr| text(field(expr, &[1]))).collect(),
    }
}

/// Where the kernel's table is not as `model`: in the kinds of expressions of each rule, or in the keys and data of a
/// set. Not for sets that learn or hold ranges.
pub(crate) fn differences(model: &Model, family: u8, table: &str) -> Result<Vec<String>, NftError> {
    if !table_exists(family, table)? {
        return Ok(vec![format!("table `{table}` of family {family} is gone")]);
    }
    let mut found = Vec::new();
    for (name, chain) in &model.chains {
        let listed = rules(family, table, name)?.into_iter().map(|rule| rule.outline);
        if !listed.eq(chain.rules.iter().map(|rule| rule.outline())) {
            found.push(format!("chain `{name}` has other rules"));
        }
    }
    for (name, set) in &model.sets {
        let listed = elements(family, table, name)?;
        let listed = listed.iter().map(|(key, data)| (&key[..], &data[..]));
        let wanted = set.elements.iter().map(|(range, value)| match value {
            Some(Value::Data(data)) => (&range.key[..], &data[..]),
            Some(Value::Goto(_)) | None => (&range.key[..], &[][..]),
        });
        if !wanted.eq(listed) {
            found.push(format!("set `{name}` has other elements"));
        }
    }
    Ok(found)
}

/// `model`, with what the kernel's maps of the same names have learnt. A table written from it forgets nothing.
pub(crate) fn with_learnt(mut model: Model, family: u8, table: &str) -> Result<Model, NftError> {
    for (name, set) in &mut model.sets {
        if set.definition.learns_for_ms.is_some() {
            for (key, data) in elements(family, table, name)? {
                set.elements.insert(Range::one(key), Some(Value::Data(data)));
            }
        }
    }
    Ok(model)
}

/// The keys of a set, with their data. A set that does not exist has none.
fn elements(family: u8, table: &str, set: &str) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, NftError> {
    let messages = dump(GET_ELEMENTS, family, &Attrs::default().text(1, table).text(2, set))?;
    let listed = messages.iter().flat_map(|message| attributes(field(message, &[3])));
    Ok(listed
        .map(|(_, one)| (field(one, &[1, 1]).to_vec(), field(one, &[2, 1]).to_vec()))
        .collect())
}

fn dump(kind: u16, family: u8, attrs: &Attrs) -> Result<Vec<Vec<u8>>, NftError> {
    match request(kind, family, attrs, true) {
        Err(err) if err.raw_os_error() == Some(libc::ENOENT) => Ok(Vec::new()),
        other => other.map_err(NftError::Socket),
    }
}

/// A nested attribute; empty if it is absent.
fn field<'a>(bytes: &'a [u8], path: &[u16]) -> &'a [u8] {
    path.iter().fold(bytes, |bytes, wanted| {
        attributes(bytes).find(|(kind, _)| kind == wanted).map_or(&[], |(_, value)| value)
    })
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim_end_matches('\0').to_owned()
}
