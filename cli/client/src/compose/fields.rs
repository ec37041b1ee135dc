//! Reads a mapping key by key. A key that nobody has taken is an error, unless it begins with `x-`.
//!
//! A wrong value goes into the report and counts as absent, so that the other keys are still read.

use super::node::Node;
use super::report::{Report, suggestion};
use crate::error::Result;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Turns a value into its form in the API.
pub(super) type Read = fn(&Node) -> Result<Value>;

#[derive(Default)]
pub(super) struct Fields<'a> {
    left: BTreeMap<&'a str, &'a Node>,
    /// The keys that were asked for, to suggest one in place of an unknown key.
    known: Vec<&'static str>,
}

impl<'a> Fields<'a> {
    pub(super) fn of(node: &'a Node) -> Result<Self> {
        Ok(Self { left: node.entries()?.into_iter().collect(), known: Vec::new() })
    }

    /// A null counts as absent.
    pub(super) fn take(&mut self, key: &'static str) -> Option<&'a Node> {
        self.known.push(key);
        self.left.remove(key).filter(|node| !node.is_null())
    }

    /// A key that `owner`, the mapping itself, must have.
    pub(super) fn required(&mut self, key: &'static str, owner: &Node) -> Result<&'a Node> {
        self.take(key).ok_or_else(|| {
            let typo = self.left.keys().find(|other| !suggestion(other, [key]).is_empty());
            let hint = typo.map(|typo| format!("; did you mean it by `{typo}`?"));
            owner.error(format!("`{key}` is required{}", hint.unwrap_or_default()))
        })
    }

    /// What `read` makes of a key, unless it is absent or wrong.
    pub(super) fn with<T>(
        &mut self,
        key: &'static str,
        read: impl FnOnce(&'a Node) -> Result<T>,
    ) -> Option<T> {
        let node = self.take(key)?;
        node.reported(read(node))
    }

    pub(super) fn text(&mut self, key: &'static str) -> Option<&'a str> {
        self.with(key, Node::text)
    }

    pub(super) fn items(&mut self, key: &'static str) -> &'a [Node] {
        self.with(key, Node::items).unwrap_or_default()
    }

    pub(super) fn entries(&mut self, key: &'static str) -> Vec<(&'a str, &'a Node)> {
        self.with(key, Node::entries).unwrap_or_default()
    }

    pub(super) fn part(&mut self, key: &'static str) -> Self {
        self.with(key, Self::of).unwrap_or_default()
    }

    /// Null if the key is absent or wrong.
    pub(super) fn read(&mut self, key: &'static str, read: Read) -> Value {
        self.with(key, read).unwrap_or_default()
    }

    /// An object of the keys that are there, each under its name in the API.
    pub(super) fn object(&mut self, table: &[(&'static str, &str, Read)]) -> Value {
        let mut object = json!({});
        for (key, name, read) in table {
            if let Some(value) = self.with(key, read).filter(|value| !value.is_null()) {
                object[name] = value;
            }
        }
        object
    }

    /// Like [`Self::object`], for all that is left.
    pub(super) fn rest(mut self, table: &[(&'static str, &str, Read)]) -> Value {
        let object = self.object(table);
        self.done();
        object
    }

    /// Takes `keys`, which have spaces between them, and warns of each that it has no effect.
    pub(super) fn disregard(&mut self, keys: &'static str, why: &str) {
        for node in keys.split_whitespace().filter_map(|key| self.take(key)) {
            node.disregard(why);
        }
    }

    /// Reports every key that is left.
    pub(super) fn done(self) {
        for (key, node) in self.left.into_iter().filter(|(key, _)| !key.starts_with("x-")) {
            if node.source.report.is_full() {
                return;
            }
            let hint =
                Some(suggestion(key, self.known.iter().copied())).filter(|it| !it.is_empty());
            let hint = hint.unwrap_or_else(|| "; keys of your own begin with `x-`".to_owned());
            Node { key: key.into(), ..node.with_text("") }.refuse(format!("unknown key{hint}"));
        }
    }
}

/// What `read` makes of each item that is right. The others are reported.
pub(super) fn each<'a, T>(
    items: impl IntoIterator<Item = &'a Node>,
    mut read: impl FnMut(&'a Node) -> Result<T>,
) -> Vec<T> {
    let items = items.into_iter().take_while(|node| !node.source.report.is_full());
    items.filter_map(|node| node.reported(read(node))).collect()
}

/// The entries of a section such as `volumes`, which services refer to by their keys.
pub(super) struct Section<'a, T> {
    /// In the singular.
    kind: &'static str,
    /// `None` for one that is wrong.
    entries: BTreeMap<&'a str, Option<T>>,
}

impl<'a, T> Section<'a, T> {
    pub(super) fn of(
        kind: &'static str,
        entries: Vec<(&'a str, &'a Node)>,
        read: impl Fn(&'a str, &'a Node) -> Result<T>,
    ) -> Self {
        let read = |(key, node): (_, &'a Node)| (key, node.reported(read(key, node)));
        Self { kind, entries: entries.into_iter().map(read).collect() }
    }

    pub(super) fn add_unless_present(&mut self, key: &'a str, value: T) {
        self.entries.entry(key).or_insert(Some(value));
    }

    /// The entry that `user` names by `key`.
    pub(super) fn find(&self, key: &str, user: &Node) -> Result<&T> {
        let Some(entry) = self.entries.get(key) else {
            let (kind, hint) = (self.kind, suggestion(key, self.entries.keys().copied()));
            return Err(user.error(format!("no {kind} `{key}` under `{kind}s`{hint}")));
        };
        entry.as_ref().ok_or(Report::KNOWN)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&'a str, &T)> {
        self.entries.iter().filter_map(|(key, entry)| Some((*key, entry.as_ref()?)))
    }
}
