//! Reads the kinds of values that a Compose file has.

use crate::error::Result;
use crate::fields::each;
use crate::node::{Body, Node};
use shoal_wire::docker::value::{Labels, Nanos};

fn parsed<T>(node: &Node, what: &str, parse: fn(&str) -> Option<T>) -> Result<T> {
    parse(node.text()?).ok_or_else(|| node.expected(what))
}

pub(crate) fn text(node: &Node) -> Result<String> {
    node.text().map(str::to_owned)
}

/// A list of texts. Wrong items are reported.
pub(crate) fn texts(node: &Node) -> Result<Vec<String>> {
    Ok(each(node.items()?, text))
}

/// A mapping of texts. An absent value is empty.
pub(crate) fn pairs(node: &Node) -> Result<Labels> {
    let value = |node: &Node| if node.is_null() { None } else { node.reported(text(node)) };
    let entries = node.entries()?.into_iter();
    Ok(entries.map(|(key, node)| (key.to_owned(), value(node).unwrap_or_default())).collect())
}

pub(crate) fn flag(node: &Node) -> Result<bool> {
    match node.text()?.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" => Ok(true),
        "false" | "no" | "n" | "off" => Ok(false),
        _ => Err(node.expected("true or false")),
    }
}

pub(crate) fn integer(node: &Node) -> Result<i64> {
    parsed(node, "a whole number", |text| text.parse().ok())
}

/// Reads a whole number of 0 or more that fits an `i64`, as all numbers of Docker's API do.
pub(crate) fn count(node: &Node) -> Result<u64> {
    parsed(node, "a whole number of 0 or more", |text| text.parse::<i64>().ok()?.try_into().ok())
}

pub(crate) fn ratio(node: &Node) -> Result<f64> {
    parsed(node, "a number from 0 to 1", |text| {
        text.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio))
    })
}

/// Reads a duration whose nanoseconds fit an `i64`.
pub(crate) fn duration(node: &Node) -> Result<Nanos> {
    parsed(node, "a duration such as 10s or 1m30s", shoal_units::parse_nanos)
}

pub(crate) fn bytes(node: &Node) -> Result<i64> {
    parsed(node, "a size such as 64m or 1g", |text| shoal_units::parse_size(text)?.try_into().ok())
}

/// Reads a number of CPUs, and returns it in billionths of a CPU.
pub(crate) fn cpus(node: &Node) -> Result<i64> {
    parsed(node, "a number of CPUs such as 0.5", shoal_units::parse_nano_cpus)
}

/// Reads a file mode. It is octal, except for an unquoted number without a leading zero: YAML reads
/// that as decimal, and so does Docker.
pub(crate) fn mode(node: &Node) -> Result<u32> {
    let text = node.text()?;
    let is_decimal = matches!(node.body, Body::Plain(_)) && !text.starts_with('0');
    let mode = u32::from_str_radix(text.trim_start_matches("0o"), if is_decimal { 10 } else { 8 });
    mode.map_err(|_| node.expected("an octal mode such as 0440"))
}
