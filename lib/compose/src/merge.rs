//! Merges one file or service over another, by the rules of the Compose Specification.

use crate::node::{Body, Node, Tag};
use crate::yaml;
use std::collections::BTreeSet;

pub(crate) fn merge(base: &mut Node, over: Node) {
    merge_at("", base, over);
}

fn merge_at(key: &str, base: &mut Node, over: Node) {
    let drivers = base.text_at("driver").zip(over.text_at("driver"));
    let replaces = match (key, &over.body) {
        ("command" | "entrypoint" | "test", Body::List(_) | Body::Null) => {
            !matches!(base.body, Body::Map(_))
        }
        // A `logging` section with another driver replaces the old one instead of being merged,
        // because the options of one driver mean nothing to another.
        ("logging", _) => drivers.is_some_and(|(old, new)| old != new),
        _ => false,
    };
    if replaces || over.tag.is_some() || base.tag == Some(Tag::Reset) {
        *base = over;
        return;
    }
    match (&mut base.body, over.body) {
        (Body::Map(_) | Body::List(_), Body::Null) => {}
        (Body::Map(entries), Body::Map(others)) => {
            for (key, other) in others {
                match entries.get_mut(&key) {
                    Some(entry) => merge_at(&key, entry, other),
                    None => drop(entries.insert(key, other)),
                }
            }
        }
        (Body::List(items), Body::List(others)) => {
            let replaced: BTreeSet<_> = others.iter().map(|item| identity(key, item)).collect();
            items.retain(|item| !replaced.contains(&identity(key, item)));
            items.extend(others);
        }
        (_, body) => *base = Node { body, ..over },
    }
}

/// Returns the key by which a list item is matched when lists are merged. An item replaces an
/// earlier one with the same key.
fn identity(key: &str, item: &Node) -> String {
    let text = item.as_text();
    let part = match key {
        "volumes" | "secrets" | "configs" | "devices" if text.is_none() => {
            item.text_at("target").or_else(|| item.text_at("source"))
        }
        "devices" => text.and_then(|text| text.split(':').take(2).last()),
        "tmpfs" => text.and_then(|text| text.split([':', '=']).next()),
        _ => text,
    };
    match (key, part) {
        (_, None) => yaml::write(item, false),
        ("secrets", Some(name)) if !name.starts_with('/') => format!("/run/secrets/{name}"),
        ("configs", Some(name)) if !name.starts_with('/') => format!("/{name}"),
        ("extra_hosts", Some(line)) => line.replacen([':', '='], "=", 1),
        (_, Some(part)) => part.to_owned(),
    }
}

/// Removes the values tagged `!reset`. Call it once all files are merged.
pub(crate) fn drop_resets(node: &mut Node) {
    match &mut node.body {
        Body::Map(entries) => entries.retain(|_, entry| entry.tag != Some(Tag::Reset)),
        Body::List(items) => items.retain(|item| item.tag != Some(Tag::Reset)),
        _ => {}
    }
    node.children_mut().into_iter().for_each(drop_resets);
}
