//! Writes the resolved tree, preserving the order, the comments and the wording of the user's file.
//!
//! Two trees are compared. `written` is what the user's text means on its own, without variables or
//! other files. `resolved` is what is deployed. Where they agree, the user's lines are copied.
//! Elsewhere the resolved value takes their place.

use crate::indent::{comment_of, value_of};
use crate::node::{Body, Node};
use crate::outline::{Entry, Lines, Outline, is_remark};
use crate::secret_data::SecretData;
use crate::yaml;
use std::collections::{BTreeMap, BTreeSet};

/// Returns `resolved` as YAML in the layout of the user's file. Returns `None` if the file's top
/// level is not a plain mapping.
pub(crate) fn write(
    lines: &[&str],
    written: &Node,
    resolved: &Node,
    secrets: &SecretData,
) -> Option<String> {
    let top = Outline::of(Lines { first: 1, all: lines })?;
    if top.is_list || top.entries.iter().any(Entry::is_merge) {
        return None;
    }
    let anchors = top.entries.iter().flat_map(|entry| entry.names_after('&')).collect();
    let mut writer = Writer { out: String::new(), secrets, anchors, copied: BTreeSet::new() };
    writer.top_level(&top, written, resolved);
    Some(writer.out)
}

struct Writer<'a> {
    out: String,
    secrets: &'a SecretData,
    /// All anchors of the user's file.
    anchors: BTreeSet<&'a str>,
    /// The anchors that were copied to `out`, so that an alias may refer to them.
    copied: BTreeSet<&'a str>,
}

impl<'a> Writer<'a> {
    /// Writes the top-level mapping. No line of the `secrets` section is ever copied, because its
    /// comments may contain old passwords.
    fn top_level(&mut self, top: &Outline<'a>, written: &Node, resolved: &Node) {
        let keys = keys_by_line(written);
        let key_of = |entry: &Entry<'_>| keys.get(&entry.lines.first).copied();
        // If the `secrets` section may use a YAML alias, any of the user's own `x-` keys could
        // contain a secret's data, so those keys are dropped.
        let keeps_own_keys = match top.entries.iter().find(|it| key_of(it) == Some("secrets")) {
            Some(entry) => !entry.lines.all.iter().any(|line| line.contains('*')),
            None => written.get("secrets").is_none(),
        };
        let mut missing: BTreeMap<_, _> = yaml::in_order(resolved).into_iter().collect();
        let mut follows_secrets = false;
        for (index, entry) in top.entries.iter().enumerate() {
            let Some(key) = key_of(entry) else { continue };
            let above = if follows_secrets { last_paragraph(entry.above) } else { entry.above };
            follows_secrets = key == "secrets";
            let value = missing.remove(key);
            let is_own = key.starts_with("x-")
                && value.is_none()
                && keeps_own_keys
                && self.can_copy(entry)
                && !entry.lines.all.iter().any(|line| self.secrets.is_in(line))
                && child(written, key).is_some_and(|node| !self.secrets.is_below(node));
            // Keep the comment above the first entry even if that entry is dropped, because it
            // describes the whole file.
            if index == 0 || is_own || value.is_some() {
                self.remarks(above);
            }
            match (child(written, key), value) {
                _ if is_own => self.copy(entry),
                (Some(own), Some(value)) if !follows_secrets => {
                    self.entry(top, entry, key, own, value);
                }
                (_, value) => {
                    self.forget(entry);
                    if let Some(value) = value {
                        self.fresh(top.column, &wrapped(top, key, value), None);
                    }
                }
            }
        }
        self.add_missing(top, resolved, &missing);
        if !follows_secrets {
            self.remarks(top.below);
        }
    }

    /// Writes one key of the mapping `parent`.
    fn entry(
        &mut self,
        parent: &Outline<'a>,
        entry: &Entry<'a>,
        key: &str,
        written: &Node,
        resolved: &Node,
    ) {
        if written.has_value_of(resolved) && self.can_copy(entry) {
            return self.copy(entry);
        }
        self.forget(entry);
        let has_body = !parent.is_list && is_remark(value_of(entry.head()).1);
        let inner = Outline::of(entry.body()).filter(|it| has_body && fits(it, written, resolved));
        let Some(inner) = inner else {
            return self.replace(parent.column, entry, &wrapped(parent, key, resolved));
        };
        let head = format!("{}{}:", " ".repeat(parent.column), yaml::quoted(key, false));
        self.line(&head, comment_of(entry.head()));
        match (&written.body, &resolved.body) {
            (Body::List(own), Body::List(items)) => self.list(&inner, own, items),
            _ => self.mapping(&inner, written, resolved),
        }
        self.remarks(inner.below);
    }

    /// Writes a mapping, or a list of `NAME=VALUE` that stands for one.
    fn mapping(&mut self, outline: &Outline<'a>, written: &Node, resolved: &Node) {
        let keys = keys_by_line(written);
        let mut missing: BTreeMap<_, _> = yaml::in_order(resolved).into_iter().collect();
        let mut has_lost_merge = false;
        for entry in &outline.entries {
            if entry.is_merge() {
                self.remarks(entry.above);
                // A YAML merge (`<<`) is copied only if it can't reintroduce a key that the
                // resolved tree has dropped, such as `env_file`.
                let own = yaml::in_order(written);
                if own.iter().all(|(key, _)| child(resolved, key).is_some()) && self.can_copy(entry)
                {
                    self.copy(entry);
                } else {
                    has_lost_merge = true;
                }
                continue;
            }
            let key = keys.get(&entry.lines.first).copied().unwrap_or_default();
            match child(written, key).zip(missing.remove(key)) {
                Some((own, value)) => {
                    self.remarks(entry.above);
                    self.entry(outline, entry, key, own, value);
                }
                None => self.forget(entry),
            }
        }
        if !has_lost_merge {
            // Don't add keys that the user's text already implies. Parsing the output restores the
            // same values, through a YAML merge or the rule that turns a service into a job.
            missing
                .retain(|key, value| !child(written, key).is_some_and(|it| it.has_value_of(value)));
        }
        self.add_missing(outline, resolved, &missing);
    }

    fn list(&mut self, outline: &Outline<'a>, written: &[Node], resolved: &[Node]) {
        let pairs = written.iter().zip(&outline.entries);
        let mut by_place: BTreeMap<_, _> = pairs.map(|pair| (pair.0.place(), pair)).collect();
        for item in resolved {
            let alone = item.with(Body::List(vec![item.clone()]));
            let Some((own, entry)) = by_place.remove(&item.place()) else {
                self.fresh(outline.column, &alone, None);
                continue;
            };
            self.remarks(entry.above);
            if own.has_value_of(item) && self.can_copy(entry) {
                self.copy(entry);
            } else {
                self.replace(outline.column, entry, &alone);
            }
        }
    }

    /// Adds the keys that come from elsewhere, such as another file.
    fn add_missing(&mut self, outline: &Outline<'_>, all: &Node, missing: &BTreeMap<&str, &Node>) {
        for (key, value) in yaml::in_order(all) {
            if missing.contains_key(key) {
                self.fresh(outline.column, &wrapped(outline, key, value), None);
            }
        }
    }

    /// Whether the entry's lines can be copied verbatim: they use no variable and no dropped
    /// anchor, and all their comments are safe to keep.
    fn can_copy(&self, entry: &Entry<'a>) -> bool {
        let own: BTreeSet<_> = entry.names_after('&').into_iter().collect();
        let is_lost = |name: &str| {
            self.anchors.contains(name) && !self.copied.contains(name) && !own.contains(name)
        };
        let is_unfit = |line: &str| {
            line.replace("$$", "").contains('$')
                || line.find('#').is_some_and(|start| self.is_secret(&line[start..]))
        };
        !entry.names_after('*').into_iter().any(is_lost)
            && !entry.lines.all.iter().copied().any(is_unfit)
    }

    fn copy(&mut self, entry: &Entry<'a>) {
        self.copied.extend(entry.names_after('&'));
        self.out.extend(entry.lines.all.iter().copied());
    }

    /// Records that the entry's anchors were dropped. This matters because an earlier anchor may
    /// have the same name.
    fn forget(&mut self, entry: &Entry<'a>) {
        for name in entry.names_after('&') {
            self.copied.remove(name);
        }
    }

    /// Writes `node` in place of the entry. The comments from within the entry go above it.
    fn replace(&mut self, column: usize, entry: &Entry<'a>, node: &Node) {
        // Skip entries with a block scalar, in which `#` does not start a comment.
        if !entry.lines.all.iter().any(|line| value_of(line).1.starts_with(['|', '>'])) {
            let comments = entry.body().all.iter().copied().filter_map(comment_of);
            let lines: Vec<_> =
                comments.map(|it| format!("{}{it}\n", " ".repeat(column))).collect();
            self.remarks(&lines.iter().map(String::as_str).collect::<Vec<_>>());
        }
        self.fresh(column, node, comment_of(entry.head()));
    }

    /// Writes a mapping or a list that has one entry, with the comment at the end of its first
    /// line.
    fn fresh(&mut self, column: usize, node: &Node, comment: Option<&str>) {
        let text = yaml::write_in_order(node, column);
        let (head, rest) = text.split_once('\n').unwrap_or((&text, ""));
        self.line(&format!("{}{head}", " ".repeat(column)), comment);
        self.out.push_str(rest);
    }

    fn line(&mut self, text: &str, comment: Option<&str>) {
        let comment = comment.filter(|comment| !self.is_secret(comment));
        self.out.push_str(text);
        self.out.extend(comment.into_iter().flat_map(|comment| [" ", comment]));
        self.out.push('\n');
    }

    /// Copies comments and blank lines. If any of them may contain a secret, none is copied,
    /// because its neighbours may be secret too.
    fn remarks(&mut self, lines: &[&str]) {
        if !lines.iter().any(|line| self.is_secret(line)) {
            self.out.extend(lines.iter().copied());
        }
    }

    /// Whether a comment has the data of a secret, or may be a secret that was commented out.
    fn is_secret(&self, comment: &str) -> bool {
        comment.contains("content:") || self.secrets.is_in(comment)
    }
}

/// Whether the resolved value can be written entry by entry, in the form that the user has chosen.
fn fits(outline: &Outline<'_>, written: &Node, resolved: &Node) -> bool {
    let is_single = |node: &Node| node.is_null() || node.as_text().is_some();
    match (&written.body, &resolved.body) {
        (Body::Map(_), Body::Map(all)) => {
            !all.is_empty() && (!outline.is_list || all.values().all(is_single))
        }
        (Body::List(own), Body::List(all)) => {
            !all.is_empty() && outline.is_list && own.len() == outline.entries.len()
        }
        _ => false,
    }
}

/// A mapping with this one key, or a list with the one item `KEY=VALUE` if `outline` is a list.
fn wrapped(outline: &Outline<'_>, key: &str, value: &Node) -> Node {
    value.with(if outline.is_list {
        let item = value.as_text().map_or_else(|| key.to_owned(), |text| format!("{key}={text}"));
        Body::List(vec![value.with_text(item)])
    } else {
        Body::Map([(key.to_owned(), value.clone())].into())
    })
}

/// Returns the child at `key`. Unlike [`Node::get`], this also finds a key without a value.
fn child<'a>(node: &'a Node, key: &str) -> Option<&'a Node> {
    let Body::Map(entries) = &node.body else { return None };
    entries.get(key)
}

fn keys_by_line(node: &Node) -> BTreeMap<usize, &str> {
    yaml::in_order(node).into_iter().map(|(key, value)| (value.line, key)).collect()
}

/// Returns the last blank line and the comments after it. Earlier comments belong to the section
/// above.
fn last_paragraph<'a>(lines: &'a [&'a str]) -> &'a [&'a str] {
    &lines[lines.iter().rposition(|line| line.trim().is_empty()).unwrap_or(lines.len())..]
}
