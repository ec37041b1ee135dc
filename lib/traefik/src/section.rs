//! Traefik's settings, sorted by the router, service or middleware that they describe.

use std::collections::BTreeMap;

/// The settings of one object, by the rest of their names in lower case.
pub(crate) type Section = BTreeMap<String, Label>;

/// One label or one key of a file, as the user wrote it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Label {
    pub(crate) name: String,
    pub(crate) value: String,
}

impl Label {
    /// A sentence about this label. It never has the value, which may be a password's hash.
    pub(crate) fn says(&self, text: impl std::fmt::Display) -> String {
        format!("`{}`: {text}", self.name)
    }

    /// The items of a list. An empty item stays, since it is often a variable that was not set.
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

    /// The value as a decimal number. Go would read one with a leading zero as octal.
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

/// The bytes of a section's keys and values.
pub(crate) fn bytes(section: &Section) -> usize {
    content(section).map(|(key, value)| key.len() + value.len()).sum()
}
