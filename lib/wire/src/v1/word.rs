//! The text of an enum's variant.

use serde::Serialize;

/// Returns the JSON name of a unit variant, such as `not_found`, or an empty string for any other
/// value.
pub fn word(variant: &impl Serialize) -> String {
    match serde_json::to_value(variant) {
        Ok(serde_json::Value::String(word)) => word,
        _ => String::new(),
    }
}
