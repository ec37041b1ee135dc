//! Validates the filters of list and prune requests.

use crate::error::{EngineError, Result};
use shoal_model::Timestamp;
use std::collections::BTreeMap;

pub(crate) type Filters = BTreeMap<String, Vec<String>>;

pub(crate) fn check_keys(filters: &Filters, known: &[&str]) -> Result<()> {
    match filters.keys().find(|key| !known.contains(&key.as_str())) {
        None => Ok(()),
        Some(key) => Err(EngineError::invalid("filter", format!("'{key}'"))),
    }
}

/// Returns the value of a boolean filter.
pub(crate) fn switch(filters: &Filters, key: &str) -> Result<Option<bool>> {
    match filters.get(key).map(|values| values.join(" ")).as_deref() {
        None => Ok(None),
        Some("true" | "1") => Ok(Some(true)),
        Some("false" | "0") => Ok(Some(false)),
        Some(other) => Err(EngineError::bad_setting(format!("invalid filter '{key}=[{other}]'"))),
    }
}

/// Rejects unknown filters in a container prune. Returns the time from the `until` filter.
pub(crate) fn prune_filters(filters: &Filters) -> Result<Option<Timestamp>> {
    check_keys(filters, &["label", "label!", "until"])?;
    let Some(text) = filters.get("until").and_then(|values| values.first()) else {
        return Ok(None);
    };
    crate::clock::parse_time(text)
        .map(Some)
        .ok_or_else(|| EngineError::invalid("filter", format!("until={text}: expected a time")))
}
