//! The kinds of values in a Compose file, each turned into its form in the API.

use super::fields::each;
use super::node::{Body, Node};
use super::report::suggestion;
use crate::error::{CliError, Result};
use crate::spec::parse;
use serde_json::{Value, json};

pub(super) fn expected(node: &Node, what: &str) -> CliError {
    node.error(format!("`{}`: expected {what}", node.as_text().unwrap_or_default().escape_debug()))
}

fn parsed(node: &Node, what: &str, parse: fn(&str) -> Option<i64>) -> Result<Value> {
    parse(node.text()?).map(Value::from).ok_or_else(|| expected(node, what))
}

pub(super) fn text(node: &Node) -> Result<Value> {
    node.text().map(Value::from)
}

pub(super) fn texts(node: &Node) -> Result<Value> {
    list(node, text)
}

/// A list of what `read` makes of each item. Wrong items are reported.
pub(super) fn list(node: &Node, read: fn(&Node) -> Result<Value>) -> Result<Value> {
    Ok(each(node.items()?, read).into())
}

/// A mapping of texts. An absent value is empty.
pub(super) fn pairs(node: &Node) -> Result<Value> {
    let mut pairs = json!({});
    for (key, value) in node.entries()? {
        pairs[key] = if value.is_null() { "".into() } else { value.reported(text(value)).into() };
    }
    Ok(pairs)
}

/// A list, or a line that is split as a shell would.
pub(super) fn words(node: &Node) -> Result<Value> {
    let Some(line) = node.as_text() else { return texts(node) };
    shlex::split(line).map(Value::from).ok_or_else(|| node.error("a quote is never closed"))
}

/// One of `words`. As in Docker, the empty text of a variable that is not set counts as absent.
pub(super) fn word(node: &Node, words: &[&str]) -> Result<Value> {
    match node.text()? {
        "" => Ok(Value::Null),
        text if words.contains(&text) => Ok(text.into()),
        text => {
            Err(expected(node, &(words.join(" or ") + &suggestion(text, words.iter().copied()))))
        }
    }
}

pub(super) fn flag(node: &Node) -> Result<Value> {
    match node.text()?.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" => Ok(true.into()),
        "false" | "no" | "n" | "off" => Ok(false.into()),
        _ => Err(expected(node, "true or false")),
    }
}

pub(super) fn integer(node: &Node) -> Result<Value> {
    parsed(node, "a whole number", |text| text.parse().ok())
}

pub(super) fn count(node: &Node) -> Result<Value> {
    parsed(node, "a whole number of 0 or more", |text| {
        text.parse().ok().filter(|count| *count >= 0)
    })
}

pub(super) fn ratio(node: &Node) -> Result<Value> {
    let ratio = node.text()?.parse::<f64>().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
    ratio.map(Value::from).ok_or_else(|| expected(node, "a number from 0 to 1"))
}

pub(super) fn duration(node: &Node) -> Result<Value> {
    parsed(node, "a duration such as 10s or 1m30s", |text| parse::duration("", text).ok())
}

pub(super) fn bytes(node: &Node) -> Result<Value> {
    parsed(node, "a size such as 64m or 1g", |text| parse::bytes("", text).ok())
}

pub(super) fn cpus(node: &Node) -> Result<Value> {
    parsed(node, "a number of CPUs such as 0.5", |text| parse::nano_cpus("", text).ok())
}

/// Octal, except for a bare number without a leading zero: YAML reads that as decimal, and so does Docker.
pub(super) fn mode(node: &Node) -> Result<Value> {
    let text = node.text()?;
    let is_decimal = matches!(node.body, Body::Plain(_)) && !text.starts_with('0');
    let mode = u32::from_str_radix(text.trim_start_matches("0o"), if is_decimal { 10 } else { 8 });
    mode.map(Value::from).map_err(|_| expected(node, "an octal mode such as 0440"))
}
