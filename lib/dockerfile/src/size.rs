//! Estimates the size of JSON values, for charging them to a build's budget.

use serde_json::Value;
use shoal_tree::budget::ENTRY_BYTES;

/// Returns the approximate memory size of a copy of `value`.
pub fn json_bytes(value: &Value) -> usize {
    ENTRY_BYTES
        + match value {
            Value::String(text) => text.len(),
            Value::Array(items) => items.iter().map(json_bytes).sum(),
            Value::Object(fields) => object_bytes(fields),
            Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        }
}

pub(crate) fn object_bytes(fields: &serde_json::Map<String, Value>) -> usize {
    fields.iter().map(|(name, value)| ENTRY_BYTES + name.len() + json_bytes(value)).sum()
}
