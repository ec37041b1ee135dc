//! Reads one YAML document as a JSON value.

use saphyr_parser::{Event, Parser, ScalarStyle};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

const DEPTH_MAX: usize = 64;
/// The maximum number of bytes that all YAML aliases together may expand to. Without a limit, a few
/// lines could exhaust the memory.
const ALIAS_BYTES_MAX: usize = 1 << 20;

/// Why a text can't be read as YAML.
#[derive(Debug, thiserror::Error)]
pub(crate) enum YamlError {
    #[error(transparent)]
    Syntax(#[from] saphyr_parser::ScanError),
    #[error("the document is nested too deeply, or has too many aliases")]
    TooComplex,
    #[error("an alias refers to itself")]
    CircularAlias,
}

/// Reads the first document.
pub(crate) fn parse(text: &str) -> Result<Value, YamlError> {
    // The unfinished lists and maps, each with its anchor. A map's keys and values alternate.
    let mut open: Vec<(usize, Vec<Value>)> = Vec::new();
    let mut anchors = BTreeMap::<usize, Value>::new();
    let mut copied = 0;
    for event in Parser::new_from_str(text) {
        if open.len() > DEPTH_MAX || copied > ALIAS_BYTES_MAX {
            return Err(YamlError::TooComplex);
        }
        let (anchor, value) = match event?.0 {
            Event::SequenceStart(anchor, _) | Event::MappingStart(anchor, _) => {
                open.push((anchor, Vec::new()));
                continue;
            }
            end @ (Event::SequenceEnd | Event::MappingEnd) => {
                let (anchor, items) = open.pop().unwrap_or_default();
                (anchor, if end == Event::MappingEnd { mapping(items) } else { items.into() })
            }
            Event::Scalar(text, ScalarStyle::Plain, anchor, None) => (anchor, plain(&text)),
            Event::Scalar(text, _, anchor, _) => (anchor, text.into()),
            Event::Alias(anchor) => {
                let value = anchors.get(&anchor).ok_or(YamlError::CircularAlias)?;
                copied += value.to_string().len();
                (0, value.clone())
            }
            _ => continue,
        };
        if anchor != 0 {
            anchors.insert(anchor, value.clone());
        }
        match open.last_mut() {
            Some((_, items)) => items.push(value),
            None => return Ok(value),
        }
    }
    Ok(Value::Null)
}

/// Returns a scalar as text, so that `name: 0` means the name "0".
pub(crate) fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

fn plain(text: &str) -> Value {
    match text {
        "" | "~" | "null" => Value::Null,
        "true" | "false" => (text == "true").into(),
        // Numbers in any other notation stay strings, so that their exact spelling is preserved.
        _ => text
            .parse::<i64>()
            .ok()
            .filter(|n| n.to_string() == text)
            .map_or_else(|| text.into(), Value::from),
    }
}

fn mapping(items: Vec<Value>) -> Value {
    let mut map = Map::new();
    let mut items = items.into_iter();
    while let Some((key, value)) = items.next().zip(items.next()) {
        if key != "<<" {
            map.insert(text(&key), value);
            continue;
        }
        let merged = value.as_array().map_or(std::slice::from_ref(&value), Vec::as_slice);
        for (key, value) in merged.iter().filter_map(Value::as_object).flatten() {
            map.entry(key).or_insert_with(|| value.clone());
        }
    }
    map.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aliases_are_copied_within_bounds() {
        let value = parse("a: &a {x: 1, y: '2'}\nb:\n  x: [010, ~]\n  <<: *a").unwrap();
        assert_eq!(value["b"], serde_json::json!({ "x": ["010", null], "y": "2" }));
        let lines: Vec<_> = (0..40).map(|n| format!("- &a{} [*a{n}, *a{n}]\n", n + 1)).collect();
        assert!(
            parse(&format!("- &a0 x\n{}", lines.concat()))
                .unwrap_err()
                .to_string()
                .contains("aliases")
        );
    }
}
