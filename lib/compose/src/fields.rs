//! Reads a mapping key by key. A key that is never consumed is an error, unless it begins with
//! `x-`.
//!
//! An invalid value is added to the report and treated as absent, so that the other keys are still
//! read.

use crate::error::{Error, Result};
use crate::extensions;
use crate::node::Node;
use crate::report::suggestion;
use std::collections::BTreeMap;
use std::fmt::Display;

#[derive(Default)]
pub(crate) struct Fields<'a> {
    left: BTreeMap<&'a str, &'a Node>,
    /// The keys that callers have requested, used to suggest a replacement for an unknown key.
    known: Vec<&'static str>,
}

impl<'a> Fields<'a> {
    pub(crate) fn of(node: &'a Node) -> Result<Self> {
        Ok(Self { left: node.entries()?.into_iter().collect(), known: Vec::new() })
    }

    /// Consumes `key`, and returns its value. A null value counts as absent.
    pub(crate) fn take(&mut self, key: &'static str) -> Option<&'a Node> {
        self.known.push(key);
        self.left.remove(key).filter(|node| !node.is_null())
    }

    /// Consumes a required key. `owner` is the mapping's own node.
    pub(crate) fn required(&mut self, key: &'static str, owner: &Node) -> Result<&'a Node> {
        self.take(key).ok_or_else(|| {
            let typo = self.left.keys().find(|other| !suggestion(other, [key]).is_empty());
            let hint = typo.map(|typo| format!("; is `{typo}` a misspelling of it?"));
            owner.error(format!("`{key}` is required{}", hint.unwrap_or_default()))
        })
    }

    /// Parses a key's value with `read`. Returns `None` if the key is absent or invalid.
    pub(crate) fn with<T>(
        &mut self,
        key: &'static str,
        read: impl FnOnce(&'a Node) -> Result<T>,
    ) -> Option<T> {
        let node = self.take(key)?;
        node.reported(read(node))
    }

    pub(crate) fn text(&mut self, key: &'static str) -> Option<&'a str> {
        self.with(key, Node::text)
    }

    pub(crate) fn items(&mut self, key: &'static str) -> &'a [Node] {
        self.with(key, Node::items).unwrap_or_default()
    }

    pub(crate) fn entries(&mut self, key: &'static str) -> Vec<(&'a str, &'a Node)> {
        self.with(key, Node::entries).unwrap_or_default()
    }

    pub(crate) fn part(&mut self, key: &'static str) -> Self {
        self.with(key, Self::of).unwrap_or_default()
    }

    /// Like [`Self::with`], but returns the default value if the key is absent or invalid.
    pub(crate) fn read<T: Default>(
        &mut self,
        key: &'static str,
        read: impl FnOnce(&'a Node) -> Result<T>,
    ) -> T {
        self.with(key, read).unwrap_or_default()
    }

    /// Reads one of `words`. Returns `None` if the key is absent, empty or wrong.
    pub(crate) fn word<T: Copy + Display>(&mut self, key: &'static str, words: &[T]) -> Option<T> {
        self.read(key, |node| word(node, words))
    }

    /// Reads a whole mapping with `read`, and reports the keys that `read` did not consume.
    pub(crate) fn whole<T>(node: &'a Node, read: impl FnOnce(&mut Self) -> T) -> Result<T> {
        let mut fields = Self::of(node)?;
        let value = read(&mut fields);
        fields.done();
        Ok(value)
    }

    /// Like [`Self::whole`], for the mapping under `key`. An absent one is read as empty.
    pub(crate) fn inner<T>(&mut self, key: &'static str, read: impl FnOnce(&mut Self) -> T) -> T {
        let mut fields = self.part(key);
        let value = read(&mut fields);
        fields.done();
        value
    }

    /// Consumes the space-separated `keys`, and warns that each has no effect.
    pub(crate) fn disregard(&mut self, keys: &'static str, why: &str) {
        for node in keys.split_whitespace().filter_map(|key| self.take(key)) {
            node.disregard(why);
        }
    }

    /// Like [`Self::done`], for the top level of a file. An `x-` key there often just defines an
    /// anchor and is named after its use, so keys with anchors get no warning.
    pub(crate) fn done_at_top(mut self) {
        for (key, node) in self.left.iter().filter(|(_, node)| !node.has_anchor()) {
            extensions::warn_if_misplaced(key, node);
        }
        self.left.retain(|key, _| !key.starts_with("x-"));
        self.done();
    }

    /// Reports every key that was not consumed.
    pub(crate) fn done(self) {
        for (&key, &node) in &self.left {
            if node.source.report.is_full() {
                return;
            }
            if key.starts_with("x-") {
                extensions::warn_if_mistaken(key, node, &self.known);
                continue;
            }
            let hint =
                Some(suggestion(key, self.known.iter().copied())).filter(|it| !it.is_empty());
            let hint = hint.unwrap_or_else(|| "; custom keys must begin with `x-`".to_owned());
            Node { key: key.into(), ..node.with_text("") }.refuse(format!("unknown key{hint}"));
        }
    }
}

/// Reads one of `words`. As in Docker, an empty string, as from an unset variable, counts as
/// absent.
pub(crate) fn word<T: Copy + Display>(node: &Node, words: &[T]) -> Result<Option<T>> {
    let text = node.text()?;
    let spelled = Vec::from_iter(words.iter().map(T::to_string));
    match spelled.iter().position(|word| word == text) {
        None if !text.is_empty() => {
            let hint = suggestion(text, spelled.iter().map(String::as_str));
            Err(node.expected(&(spelled.join(" or ") + &hint)))
        }
        found => Ok(found.map(|at| words[at])),
    }
}

/// Parses each item with `read`, and returns the valid ones. Invalid items are reported.
pub(crate) fn each<'a, T>(
    items: impl IntoIterator<Item = &'a Node>,
    mut read: impl FnMut(&'a Node) -> Result<T>,
) -> Vec<T> {
    let items = items.into_iter().take_while(|node| !node.source.report.is_full());
    items.filter_map(|node| node.reported(read(node))).collect()
}

/// The entries of a section such as `volumes`, which services refer to by their keys.
pub(crate) struct Section<'a, T> {
    /// What an entry is called in messages, in the singular.
    kind: &'static str,
    /// The entries by key. An entry that has an error is `None`.
    entries: BTreeMap<&'a str, Option<T>>,
}

impl<'a, T> Section<'a, T> {
    pub(crate) fn of(
        kind: &'static str,
        entries: Vec<(&'a str, &'a Node)>,
        read: impl Fn(&'a str, &'a Node) -> Result<T>,
    ) -> Self {
        let read = |(key, node): (_, &'a Node)| (key, node.reported(read(key, node)));
        Self { kind, entries: entries.into_iter().map(read).collect() }
    }

    pub(crate) fn add_unless_present(&mut self, key: &'a str, value: T) {
        self.entries.entry(key).or_insert(Some(value));
    }

    /// Returns the entry for `key`. If there is none, the error is located at `user`, the node that
    /// refers to it.
    pub(crate) fn find(&self, key: &str, user: &Node) -> Result<&T> {
        let Some(entry) = self.entries.get(key) else {
            let kind = self.kind;
            let hint = suggestion(key, self.entries.keys().copied());
            return Err(user.error(format!("no {kind} `{key}` under `{kind}s`{hint}")));
        };
        entry.as_ref().ok_or(Error::Reported)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&'a str, &T)> {
        self.entries.iter().filter_map(|(key, entry)| Some((*key, entry.as_ref()?)))
    }
}
