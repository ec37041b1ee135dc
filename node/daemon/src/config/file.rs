//! Parses `daemon.json` into keys with their values and line numbers. This module does not
//! interpret the settings.

use serde_json::{Map, Value};

/// The key of an object in the file whose members are separate settings.
const GROUP: &str = "proxies";

pub(super) struct Entry {
    pub(super) key: String,
    pub(super) value: Value,
    pub(super) line: usize,
}

/// Parses the file, which may be empty. An error includes the line number.
pub(super) fn entries(text: &str) -> Result<Vec<Entry>, serde_json::Error> {
    let text = text.trim_start_matches('\u{feff}');
    if text.trim().is_empty() {
        return Ok(Vec::new());
    }
    let entry = |key: String, value, depth| Entry { line: line_of(text, &key, depth), key, value };
    let mut all = Vec::new();
    for (key, value) in serde_json::from_str::<Map<String, Value>>(text)? {
        match value {
            Value::Object(inner) if key == GROUP => {
                all.extend(inner.into_iter().map(|(key, value)| entry(key, value, 2)));
            }
            Value::Null => {}
            value => all.push(entry(key, value, 1)),
        }
    }
    Ok(all)
}

/// Returns the line number of the last `key` at nesting level `depth`. `text` must be valid JSON.
fn line_of(text: &str, key: &str, depth: usize) -> usize {
    let mut level = 0;
    let mut line = 1;
    let mut found = 1;
    let mut string = String::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '\n' => line += 1,
            '{' => level += 1,
            '}' => level -= 1,
            ':' if level == depth && string == key => found = line,
            '"' => {
                string.clear();
                while let Some(c) = chars.next().filter(|c| *c != '"') {
                    string.extend(if c == '\\' { chars.next() } else { Some(c) });
                }
            }
            _ => {}
        }
    }
    found
}
