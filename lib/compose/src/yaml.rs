//! Reads and writes YAML. Anchors and merge keys are resolved here.

use crate::error::Result;
use crate::indent::indented;
use crate::node::{Body, Entries, Files, Node, SourceFile, Tag};
use crate::report::suggestion;
use saphyr_parser::{Event, Parser, ScalarStyle};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::rc::Rc;

/// Maximum nesting depth. It bounds the stack, because everything that walks the tree is recursive.
const DEPTH_MAX: usize = 64;

/// A list or mapping that has not ended yet. The keys and values of a mapping alternate.
struct Open {
    node: Node,
    anchor: usize,
    items: Vec<Node>,
}

/// The documents of a file.
pub(crate) fn parse(text: &str, source: SourceFile, files: &Files<'_>) -> Result<Vec<Node>> {
    let top = Node::top(source);
    let mut open = Vec::<Open>::new();
    let mut anchors = BTreeMap::<usize, Node>::new();
    let mut documents = Vec::new();
    let text = repaired(text);
    for event in Parser::new_from_str(&text) {
        let (event, span) = event.map_err(|err| {
            Node { line: err.marker().line(), ..top.clone() }.error(with_advice(err.info()))
        })?;
        let mut node = place(open.last(), &top, span.start.line());
        files.spend(size_of::<Node>()).map_err(|err| node.error(err))?;
        let too_deep =
            |node: &Node| node.error(format!("nested more than {DEPTH_MAX} levels deep"));
        let anchor = match event {
            Event::SequenceStart(anchor, ref tag) | Event::MappingStart(anchor, ref tag) => {
                if open.len() >= DEPTH_MAX {
                    return Err(too_deep(&node));
                }
                node.tag = node.reported(tag_of(&node, tag.as_deref())).flatten();
                if matches!(event, Event::MappingStart(..)) {
                    node.body = Body::Map(Entries::new());
                }
                open.push(Open { node, anchor, items: Vec::new() });
                continue;
            }
            Event::SequenceEnd | Event::MappingEnd => {
                let Some(ended) = open.pop() else { continue };
                node = ended.node;
                node.body = match node.body {
                    Body::Map(_) => Body::Map(mapping(ended.items)?),
                    _ => Body::List(ended.items),
                };
                ended.anchor
            }
            Event::Scalar(text, style, anchor, tag) => {
                node.tag = node.reported(tag_of(&node, tag.as_deref())).flatten();
                let is_text =
                    style != ScalarStyle::Plain || tag.is_some_and(|tag| tag.suffix == "str");
                node.body = match &*text {
                    _ if is_text => Body::Text(text.into_owned()),
                    "" | "~" | "null" | "Null" | "NULL" => Body::Null,
                    _ => Body::Plain(text.into_owned()),
                };
                anchor
            }
            Event::Alias(anchor) => {
                let known = anchors.get(&anchor);
                let copy =
                    files.copy(known.ok_or_else(|| node.error("an alias refers to itself"))?)?;
                if open.len() + copy.depth() > DEPTH_MAX {
                    return Err(too_deep(&node));
                }
                (node.tag, node.body) = (copy.tag, copy.body);
                0
            }
            _ => continue,
        };
        if anchor != 0 {
            node.is_anchored = true;
            anchors.insert(anchor, files.copy(&node)?);
        }
        open.last_mut().map_or(&mut documents, |parent| &mut parent.items).push(node);
    }
    Ok(documents)
}

/// Adds a hint about quotes to a parser error about an alias, because YAML takes a schedule such as
/// `*/5 * * * *` for an alias.
fn with_advice(error: &str) -> String {
    if error.contains("unknown anchor") || error.contains("anchor or alias") {
        return format!("{error}; if a value begins with `*`, as a schedule may, put it in quotes");
    }
    error.to_owned()
}

/// Returns the repaired text to pass to the parser. It has the same lines and values as the
/// original.
pub(crate) fn repaired(text: &str) -> Cow<'_, str> {
    let is_valid = Parser::new_from_str(text).all(|event| event.is_ok());
    if is_valid { text.into() } else { indented(text).into() }
}

/// Returns the source location for the next node. A value gets the line of its key.
fn place(parent: Option<&Open>, top: &Node, line: usize) -> Node {
    let Some(Open { node, items, .. }) = parent else { return Node { line, ..top.clone() } };
    match (&node.body, items.last()) {
        (Body::Map(_), Some(key)) if items.len() % 2 == 1 => {
            Node { key: Rc::from(key.as_text().unwrap_or_default()), ..key.with(Body::Null) }
        }
        _ => Node { line, ..node.with(Body::Null) },
    }
}

fn tag_of(node: &Node, tag: Option<&saphyr_parser::Tag>) -> Result<Option<Tag>> {
    let Some(tag) = tag else { return Ok(None) };
    match (tag.is_yaml_core_schema(), tag.suffix.as_str()) {
        (false, "reset") => Ok(Some(Tag::Reset)),
        (false, "override") => Ok(Some(Tag::Override)),
        (true, "binary") => Err(node.error("`!!binary` is not supported: write the text itself")),
        (true, _) => Ok(None),
        // A tag that looks like a misspelt `!reset` or `!override` is an error. Ignoring it would
        // merge the value with the one that it was meant to replace.
        (false, other) => match suggestion(other, ["reset", "override"]).as_str() {
            "" => {
                node.warn(format!("the tag `!{other}` has no effect"));
                Ok(None)
            }
            hint => Err(node.error(format!("unknown tag `!{other}`{hint}"))),
        },
    }
}

fn mapping(items: Vec<Node>) -> Result<Entries> {
    let mut entries = Entries::new();
    let mut merged = Vec::new();
    let mut items = items.into_iter();
    while let Some((key, value)) = items.next().zip(items.next()) {
        if matches!(&key.body, Body::Plain(text) if text == "<<") {
            match value.body {
                Body::List(list) => merged.extend(list),
                _ => merged.push(value),
            }
            continue;
        }
        let name = key.as_text().ok_or_else(|| key.error("a key must be text"))?;
        if let Some(first) = entries.get(name) {
            value.refuse(format!("it is already set in line {}", first.line));
        }
        entries.insert(name.to_owned(), value);
    }
    for mut other in merged {
        for (key, value) in std::mem::take(other.entries_mut()?) {
            entries.entry(key).or_insert(value);
        }
    }
    Ok(entries)
}

/// The node as YAML. With `escape`, a `$` is doubled, so that reading the text again gives the same
/// values.
pub(crate) fn write(node: &Node, escape: bool) -> String {
    let mut out = String::new();
    write_block(&mut out, node, 0, Style { escape, is_for_people: false });
    out
}

/// As [`write()`] with `escape`, but with the keys in the order of the files, and texts of several
/// lines as blocks. All lines but the first are indented by `indent`.
pub(crate) fn write_in_order(node: &Node, indent: usize) -> String {
    let mut out = String::new();
    write_block(&mut out, node, indent, Style { escape: true, is_for_people: true });
    out
}

/// Returns the entries of a mapping, sorted by line number. Entries from the mapping's own file
/// come first.
pub(crate) fn in_order(node: &Node) -> Vec<(&str, &Node)> {
    let mut entries = node.entries().unwrap_or_default();
    entries.sort_by_key(|(_, value)| (!Rc::ptr_eq(&value.source, &node.source), value.line));
    entries
}

#[derive(Clone, Copy)]
struct Style {
    escape: bool,
    is_for_people: bool,
}

/// Writes `node` in block style. Its first line continues the current last line of `out`.
fn write_block(out: &mut String, node: &Node, indent: usize, style: Style) {
    let margin = " ".repeat(indent);
    if let Some(text) = node.as_text().filter(|text| style.is_for_people && fits_block(text)) {
        out.push_str("|\n");
        for line in text.replace('$', "$$").split_inclusive('\n') {
            out.extend([if line == "\n" { "" } else { margin.as_str() }, line]);
        }
        return;
    }
    if let Some(line) = one_line(node, style.escape) {
        return out.push_str(&(line + "\n"));
    }
    let start = |number| if number == 0 { "" } else { margin.as_str() };
    for (number, item) in node.items().unwrap_or_default().iter().enumerate() {
        out.push_str(&format!("{}- ", start(number)));
        write_block(out, item, indent + 2, style);
    }
    if !matches!(node.body, Body::Map(_)) {
        return;
    }
    let entries =
        if style.is_for_people { in_order(node) } else { node.entries().unwrap_or_default() };
    for (number, (key, value)) in entries.into_iter().enumerate() {
        out.push_str(&format!("{}{}:", start(number), quoted(key, false)));
        if value.children().is_empty() {
            out.push(' ')
        } else {
            out.push_str(&format!("\n{margin}  "))
        }
        write_block(out, value, indent + 2, style);
    }
}

/// Whether the text keeps its value when written as a `|` block scalar.
fn fits_block(text: &str) -> bool {
    let is_printable = |letter: char| letter == '\n' || !letter.is_control();
    text.strip_suffix('\n').is_some_and(|lines| !lines.is_empty() && lines.trim() == lines)
        && text.chars().all(is_printable)
}

fn one_line(node: &Node, escape: bool) -> Option<String> {
    match &node.body {
        Body::Null | Body::Wrong => Some("null".to_owned()),
        Body::Plain(text) | Body::Text(text) => {
            let text = if escape { text.replace('$', "$$") } else { text.clone() };
            Some(quoted(&text, matches!(node.body, Body::Plain(_))))
        }
        Body::List(items) => items.is_empty().then(|| "[]".to_owned()),
        Body::Map(entries) => entries.is_empty().then(|| "{}".to_owned()),
    }
}

/// Quotes a scalar if any YAML parser could otherwise read it as a different value or type.
pub(crate) fn quoted(text: &str, was_plain: bool) -> String {
    const WORDS: [&str; 9] = ["true", "false", "yes", "no", "on", "off", "y", "n", "null"];
    let is_word = text.starts_with(|first: char| first.is_ascii_alphabetic() || first == '/')
        && !WORDS.contains(&text.to_ascii_lowercase().as_str());
    let is_simple = text
        .chars()
        .all(|character| character.is_ascii_alphanumeric() || "/._-".contains(character))
        && text.contains(|it: char| it.is_ascii_alphanumeric());
    if is_simple && (is_word || was_plain) {
        text.to_owned()
    } else {
        serde_json::Value::from(text).to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_without_quotes_gets_advice() {
        let error = Parser::new_from_str("x-schedule: */5 * * * *")
            .find_map(std::result::Result::err)
            .unwrap();
        assert!(with_advice(error.info()).ends_with("put it in quotes"));
    }
}
