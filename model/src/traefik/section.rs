//! Traefik's labels, sorted by the router, service or middleware that they describe.

use std::collections::BTreeMap;

/// The labels of one object, by the rest of their names in lower case.
pub(super) type Section<'a> = BTreeMap<String, Label<'a>>;

/// One label, with its name as the user wrote it.
#[derive(Clone, Copy)]
pub(super) struct Label<'a> {
    pub(super) name: &'a str,
    pub(super) value: &'a str,
}

impl<'a> Label<'a> {
    /// A sentence about this label. It never has the value, which may be a password's hash.
    pub(super) fn says(self, text: impl std::fmt::Display) -> String {
        format!("label `{}`: {text}", self.name)
    }

    pub(super) fn items(self) -> impl Iterator<Item = &'a str> {
        self.value.split(',').map(str::trim).filter(|item| !item.is_empty())
    }

    /// Go reads these words as false.
    pub(super) fn is_on(self) -> bool {
        !["false", "f", "0"].contains(&self.value.to_ascii_lowercase().as_str())
    }
}

/// The name of an object of the labels' own provider, in lower case. Other providers stay part of the name.
pub(super) fn local_name(name: &str) -> String {
    let name = name.to_ascii_lowercase();
    name.strip_suffix("@docker").or(name.strip_suffix("@swarm")).unwrap_or(&name).to_owned()
}
