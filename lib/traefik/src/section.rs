//! Traefik's settings, grouped by the router, service or middleware that they describe.

use std::collections::BTreeMap;

/// The settings of one router, service or middleware, keyed by the lowercase remainder of the label
/// name.
pub(crate) type Section = BTreeMap<String, Label>;

/// One label or one key of a file, as the user wrote it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Label {
    pub(crate) name: String,
    pub(crate) value: String,
}

impl Label {
    /// Formats a message about this label. It never includes the value, which may be a password
    /// hash.
    pub(crate) fn says(&self, text: impl std::fmt::Display) -> String {
        format!("`{}`: {text}", self.name)
    }

    /// Splits the value into list items. Empty items are kept, since they often come from an unset
    /// variable.
    pub(crate) fn items(&self) -> impl Iterator<Item = &str> {
        self.value.split(',').map(str::trim).filter(|_| !self.value.is_empty())
    }

    /// The value as Go reads a boolean.
    pub(crate) fn boolean(&self) -> Option<bool> {
        match self.value.as_str() {
            "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
            "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
            _ => None,
        }
    }

    /// Parses the value as a plain decimal number. A leading zero is rejected, because Go would
    /// read the number as octal.
    pub(crate) fn number(&self) -> Option<i64> {
        self.value.parse().ok().filter(|number: &i64| number.to_string() == self.value)
    }

    /// Whether a label such as `tls=true` switches its group of settings on.
    pub(crate) fn enables_group(&self) -> bool {
        self.value.is_empty() || self.value.eq_ignore_ascii_case("true")
    }
}

/// Whether the boolean `key` is there and true.
pub(crate) fn is_on(section: &Section, key: &str) -> bool {
    section.get(key).and_then(Label::boolean) == Some(true)
}

/// Whether the group `name` is switched on, by its own label or else by a setting in it.
pub(crate) fn has_group(section: &Section, name: &str) -> bool {
    let is_inside = |key: &String| key.strip_prefix(name).is_some_and(|rest| rest.starts_with('.'));
    section.get(name).map_or_else(|| section.keys().any(is_inside), Label::enables_group)
}

/// The keys and values of a section, by which two definitions are compared.
pub(crate) fn content(section: &Section) -> impl Iterator<Item = (&str, &str)> {
    section.iter().map(|(key, label)| (key.as_str(), label.value.as_str()))
}

/// Returns the total size of a section's keys and values, in bytes.
pub(crate) fn bytes(section: &Section) -> usize {
    content(section).map(|(key, value)| key.len() + value.len()).sum()
}
