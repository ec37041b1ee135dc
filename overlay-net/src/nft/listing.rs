//! Reads chains, rules and elements from the kernel, and compares a table with its model.

use super::attrs::Attrs;
use super::model::{Model, Range};
use super::set::Value;
use super::socket::{NftError, Session, attributes, request, table_exists};
use std::collections::BTreeMap;

pub(crate) const GET_TABLE: u16 = 10 << 8 | 1;
pub(crate) const GET_CHAIN: u16 = 10 << 8 | 4;
pub(crate) const GET_RULE: u16 = 10 << 8 | 7;
pub(crate) const GET_ELEMENTS: u16 = 10 << 8 | 13;
const GET_GENERATION: u16 = 10 << 8 | 16;

/// Returns the ruleset's generation number, which changes with every transaction that any program
/// commits in this network namespace.
pub(crate) fn generation(session: &mut Session) -> Result<u32, NftError> {
    let answers = session.ask(GET_GENERATION, 0, &Attrs::default()).map_err(NftError::Socket)?;
    Ok(answers.first().map_or(0, |answer| number(answer, &[1])))
}

/// Reads a chain from the kernel, and returns the names of each rule's expressions.
fn outlines(family: u8, table: &str, chain: &str) -> Result<Vec<Vec<String>>, NftError> {
    let rules = dump(GET_RULE, family, &Attrs::default().text(1, table).text(2, chain))?;
    let outline = |rule: &Vec<u8>| {
        attributes(field(rule, &[4])).map(|(_, expr)| text(field(expr, &[1]))).collect()
    };
    Ok(rules.iter().map(outline).collect())
}

/// Lists the differences between the kernel's table and `model`. Compares the kinds of expressions
/// in each rule, and the keys and data of each set. Not suitable for dynamic sets or interval sets.
pub(crate) fn differences(model: &Model, family: u8, table: &str) -> Result<Vec<String>, NftError> {
    if !table_exists(family, table)? {
        return Ok(vec![format!("table `{table}` of family {family} is gone")]);
    }
    let mut found = Vec::new();
    for (name, chain) in &model.chains {
        let listed = outlines(family, table, name)?.into_iter();
        if !listed.eq(chain.rules.iter().map(|rule| rule.outline())) {
            found.push(format!("chain `{name}` does not have the expected rules"));
        }
    }
    for (name, set) in &model.sets {
        let listed = elements(family, table, name)?;
        let listed = listed.iter().map(|(key, data)| (&key[..], &data[..]));
        let wanted = set.elements.iter().map(|(range, value)| match value {
            Some(Value::Data(data)) => (&range.key[..], &data[..]),
            Some(Value::Goto(_) | Value::Jump(_)) | None => (&range.key[..], &[][..]),
        });
        if !wanted.eq(listed) {
            found.push(format!("set `{name}` does not have the expected elements"));
        }
    }
    Ok(found)
}

/// Returns `model` with the current elements of the kernel's dynamic maps of the same names, so
/// that a table written from the result keeps those elements.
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

/// All objects of a kind that match `attrs`. There are none if their table is gone.
pub(crate) fn dump(kind: u16, family: u8, attrs: &Attrs) -> Result<Vec<Vec<u8>>, NftError> {
    match request(kind, family, attrs, true) {
        Err(err) if err.raw_os_error() == Some(libc::ENOENT) => Ok(Vec::new()),
        other => other.map_err(NftError::Socket),
    }
}

/// Returns the nested attribute at `path`, or an empty slice if it is absent.
pub(crate) fn field<'a>(bytes: &'a [u8], path: &[u16]) -> &'a [u8] {
    path.iter().fold(bytes, |bytes, wanted| {
        attributes(bytes).find(|(kind, _)| kind == wanted).map_or(&[], |(_, value)| value)
    })
}

/// Returns the nested 32-bit attribute at `path`, or zero if it is absent.
pub(crate) fn number(bytes: &[u8], path: &[u16]) -> u32 {
    field(bytes, path).try_into().map_or(0, u32::from_be_bytes)
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim_end_matches('\0').to_owned()
}
