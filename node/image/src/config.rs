//! The configuration of an image that is created on this node.

use serde::Serialize;
use serde_json::{Map, Value};

/// An image configuration without its `rootfs`. Inherited fields are kept as raw JSON, so that
/// unknown fields are preserved.
#[derive(Debug, Default, Serialize)]
pub struct NewConfig {
    /// An object with the fields that name the platform.
    #[serde(flatten)]
    pub machine: Value,
    /// The creation time, in RFC 3339 format.
    pub created: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub author: String,
    /// The defaults for containers.
    pub config: Map<String, Value>,
    pub history: Vec<Value>,
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// A new line of an image's history.
#[derive(Debug, Default, Serialize)]
pub struct HistoryLine {
    /// The creation time, in RFC 3339 format.
    pub created: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_by: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub comment: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub empty_layer: bool,
}

impl HistoryLine {
    /// Marks a history entry as having no layer. The entry may have been written by another tool.
    pub fn mark_empty(line: &mut Value) {
        if let Some(fields) = line.as_object_mut() {
            fields.insert("empty_layer".to_owned(), true.into());
        }
    }
}

impl From<NewConfig> for Value {
    fn from(config: NewConfig) -> Self {
        sorted_json(&config)
    }
}

impl From<HistoryLine> for Value {
    fn from(line: HistoryLine) -> Self {
        sorted_json(&line)
    }
}

/// A document whose keys are written in sorted order, so that its digest does not depend on the
/// order of a struct's fields.
pub fn sorted_json(document: &impl Serialize) -> Value {
    serde_json::to_value(document).unwrap_or_default()
}
