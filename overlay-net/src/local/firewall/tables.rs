//! Reads other programs' input and forward chains from nftables, together with everything that
//! their rules refer to.
//!
//! The numbers of attributes are those of the kernel's `nf_tables.h`.

use crate::nft::listing::{
    GET_CHAIN, GET_ELEMENTS, GET_RULE, GET_TABLE, dump, field, number, text,
};
use crate::nft::{Attrs, FAMILY_INET, Family, NftError, attributes};
use std::collections::BTreeMap;

/// The maximum number of elements read from a set. A larger set counts as not understood. Such sets
/// are block lists, and every change to one would cause the gate to be rewritten.
const SET_ELEMENTS_MAX: usize = 4_096;
const TABLE_DORMANT: u32 = 1;

/// `enum nf_inet_hooks`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hook {
    Input = 1,
    Forward = 2,
}

pub(super) struct Table {
    /// `NFPROTO_…`.
    pub(super) family: u8,
    pub(super) name: String,
    pub(super) bases: Vec<BaseChain>,
    /// The rules of every chain that has any.
    pub(super) chains: BTreeMap<String, Vec<ForeignRule>>,
    pub(super) sets: BTreeMap<String, Vec<SetElement>>,
}

pub(super) struct BaseChain {
    pub(super) name: String,
    pub(super) hook: Hook,
    pub(super) policy_accepts: bool,
}

pub(super) struct ForeignRule {
    pub(super) handle: u64,
    pub(super) comment: String,
    /// The rule's expressions, as netlink attributes.
    pub(super) expressions: Vec<u8>,
}

/// The keys from `first` to `last`.
pub(super) struct SetElement {
    pub(super) first: Vec<u8>,
    pub(super) last: Vec<u8>,
    /// In a `verdict` map, the attributes of the element's value.
    pub(super) verdict: Vec<u8>,
}

impl Table {
    pub(super) fn sees(&self, family: Family) -> bool {
        self.family == FAMILY_INET || self.family == family.number()
    }

    /// The family as `nft` spells it.
    pub(super) fn family_word(&self) -> &'static str {
        match Family::BOTH.map(|family| self.sees(family)) {
            [true, true] => "inet",
            [true, false] => "ip",
            [false, _] => "ip6",
        }
    }

    /// Whether `iptables` made this table. That program refuses a table with expressions that it
    /// would not write itself.
    pub(super) fn is_of_iptables(&self) -> bool {
        let is_builtin = |base: &BaseChain| matches!(base.name.as_str(), "INPUT" | "FORWARD");
        self.family != FAMILY_INET && self.bases.iter().all(is_builtin)
    }

    pub(super) fn is_of_firewalld(&self) -> bool {
        self.name == "firewalld"
    }

    pub(super) fn rules(&self, chain: &str) -> &[ForeignRule] {
        self.chains.get(chain).map_or(&[], Vec::as_slice)
    }
}

/// The tables that have an active input or forward chain, except for those of Shoal's daemons.
pub(super) fn read() -> Result<Vec<Table>, NftError> {
    let mut tables = Vec::new();
    for family in [FAMILY_INET, Family::V4.number(), Family::V6.number()] {
        let all = dump(GET_TABLE, family, &Attrs::default())?;
        let active = all.iter().filter(|table| number(table, &[2]) & TABLE_DORMANT == 0);
        let names = active.map(|table| text(field(table, &[1])));
        // Skips Shoal's own tables, and `firewalld_policy_drop`, which exists only while firewalld
        // reloads.
        let is_foreign =
            |name: &String| !name.starts_with("shoal-") && !name.starts_with("firewalld_");
        let names: Vec<_> = names.filter(is_foreign).collect();
        if names.is_empty() {
            continue;
        }
        let chains = dump(GET_CHAIN, family, &Attrs::default())?;
        for name in names {
            let own = chains.iter().filter(|chain| text(field(chain, &[1])) == name);
            let bases: Vec<_> = own.filter_map(|chain| base_chain(chain)).collect();
            if !bases.is_empty() {
                tables.push(read_table(family, name, bases)?);
            }
        }
    }
    Ok(tables)
}

fn base_chain(chain: &[u8]) -> Option<BaseChain> {
    let is_its = |hook: &Hook| number(chain, &[4, 1]) == *hook as u32;
    let hook = [Hook::Input, Hook::Forward].into_iter().find(is_its)?;
    let name = text(field(chain, &[3]));
    let policy_accepts = number(chain, &[5]) != 0;
    (text(field(chain, &[7])) == "filter").then_some(BaseChain { name, hook, policy_accepts })
}

fn read_table(family: u8, name: String, bases: Vec<BaseChain>) -> Result<Table, NftError> {
    let mut chains = BTreeMap::<_, Vec<_>>::new();
    let mut sets = BTreeMap::new();
    for rule in dump(GET_RULE, family, &Attrs::default().text(1, &name))? {
        let expressions = field(&rule, &[4]).to_vec();
        for (_, lookup) in attributes(&expressions) {
            let set = text(field(lookup, &[2, 1]));
            if field(lookup, &[1]) == b"lookup\0" && !sets.contains_key(&set) {
                let messages =
                    dump(GET_ELEMENTS, family, &Attrs::default().text(1, &name).text(2, &set))?;
                sets.insert(set, elements(&messages));
            }
        }
        chains.entry(text(field(&rule, &[2]))).or_default().push(ForeignRule {
            handle: field(&rule, &[3]).try_into().map_or(0, u64::from_be_bytes),
            comment: text(field(&rule, &[7]).get(2..).unwrap_or_default()),
            expressions,
        });
    }
    let sets = sets.into_iter().filter_map(|(name, elements)| Some((name, elements?))).collect();
    Ok(Table { family, name, bases, chains, sets })
}

/// Parses the elements of a set. The kernel lists a range as two elements, where the second is the
/// first key after the range. A range over several fields is one element with two keys. The
/// catch-all element has no key, and is returned last.
fn elements(messages: &[Vec<u8>]) -> Option<Vec<SetElement>> {
    const INTERVAL_END: u32 = 1;
    /// `NFT_DATA_VALUE_MAXLEN`.
    const KEY_BYTES_MAX: usize = 64;
    let listed = messages.iter().flat_map(|message| attributes(field(message, &[3])));
    let listed =
        listed.map(|(_, one)| (field(one, &[1, 1]), number(one, &[3]) != INTERVAL_END, one));
    let mut listed: Vec<_> = listed.collect();
    if listed.iter().filter(|(_, starts, _)| *starts).count() > SET_ELEMENTS_MAX {
        return None;
    }
    listed.sort_unstable_by_key(|(key, starts, _)| (key.is_empty(), *key, *starts));
    let has_ranges = listed.iter().any(|(_, starts, _)| !starts);
    let mut found = Vec::new();
    for (place, (key, _, one)) in listed.iter().enumerate().filter(|(_, (_, starts, _))| *starts) {
        let (first, last) = match (field(one, &[10, 1]), listed.get(place + 1)) {
            _ if key.is_empty() => (vec![0; KEY_BYTES_MAX], vec![0xff; KEY_BYTES_MAX]),
            ([], Some((next, ..))) if has_ranges && !next.is_empty() => {
                (key.to_vec(), before(next))
            }
            ([], _) if has_ranges => (key.to_vec(), vec![0xff; key.len()]),
            ([], _) => (key.to_vec(), key.to_vec()),
            (last, _) => (key.to_vec(), last.to_vec()),
        };
        found.push(SetElement { first, last, verdict: field(one, &[2, 2]).to_vec() });
    }
    Some(found)
}

/// Returns `key` minus one, treating it as a number in network byte order.
fn before(key: &[u8]) -> Vec<u8> {
    let mut key = key.to_vec();
    for byte in key.iter_mut().rev() {
        *byte = byte.wrapping_sub(1);
        if *byte != 0xff {
            break;
        }
    }
    key
}
