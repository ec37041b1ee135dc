//! Reads as much as possible from a record that another version has written.

use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use std::path::Path;

/// The content of a record file, with the record left as untyped JSON because its format is
/// unknown.
#[derive(Default, serde::Deserialize)]
struct RecordFile {
    record: Value,
}

/// Returns `blank`, filled in with every field of the file that still has a known format. If the
/// file does not match its checksum, no fields are used.
pub(super) fn known_fields<T: Serialize + DeserializeOwned>(path: &Path, blank: T) -> T {
    let bytes = shoal_atomic_file::state::read(path).unwrap_or_default();
    let found: RecordFile = serde_json::from_slice(&bytes).unwrap_or_default();
    // The value is parsed from bytes, in order to reuse the code that reads and writes records.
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
