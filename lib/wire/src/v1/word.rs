//! The text of an enum's variant.

use serde::Serialize;

/// The word that stands for a variant without fields in JSON, such as `not_found`. Empty for any
/// other value.
pub fn word(variant: &impl Serialize) -> String {
    match serde_json::to_value(variant) {
        Ok(serde_json::Value::String(word)) => word,
        _ => String::new(),
    }
}
