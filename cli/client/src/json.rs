//! Reads the daemon's answers as Go does: null and missing values are empty.

use serde_json::Value;

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn number(value: &Value) -> i64 {
    value.as_i64().unwrap_or_default()
}

pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(crate) fn fields(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// Formats a value for display. A string is shown without quotes.
pub(crate) fn shown(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

/// A map as `KEY=VALUE` pairs.
pub(crate) fn pairs(map: &Value, separator: &str) -> String {
    let pairs: Vec<_> = fields(map).map(|(key, value)| format!("{key}={}", text(value))).collect();
    pairs.join(separator)
}
