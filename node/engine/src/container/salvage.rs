//! Reads what it can from a record of another version.

use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use std::path::Path;

/// The file of a record whose shape is unknown.
#[derive(Default, serde::Deserialize)]
struct RecordFile {
    record: Value,
}

/// `blank`, with every field of the file that still has a known shape. A file that does not match
/// its checksum has none.
pub(super) fn known_fields<T: Serialize + DeserializeOwned>(path: &Path, blank: T) -> T {
    let bytes = shoal_atomic_file::state::read(path).unwrap_or_default();
    let found: RecordFile = serde_json::from_slice(&bytes).unwrap_or_default();
    // Through bytes, which reuses the code that reads and writes records.
    let parse = |value: &Value| serde_json::from_slice::<T>(value.to_string().as_bytes());
    let blank_bytes = serde_json::to_vec(&blank).unwrap_or_default();
    let mut merged = serde_json::from_slice(&blank_bytes).unwrap_or_default();
    merge(&mut merged, "", &found.record, &|value| parse(value).is_ok());
    parse(&merged).unwrap_or(blank)
}

fn merge(whole: &mut Value, pointer: &str, found: &Value, is_valid: &dyn Fn(&Value) -> bool) {
    let mut attempt = whole.clone();
    let Some(field) = attempt.pointer_mut(pointer) else {
        return;
    };
    field.clone_from(found);
    if is_valid(&attempt) {
        *whole = attempt;
        return;
    }
    for (key, found) in found.as_object().into_iter().flatten() {
        merge(whole, &format!("{pointer}/{key}"), found, is_valid);
    }
}
