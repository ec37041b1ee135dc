//! Variable interpolation: `${NAME:-default}` and related forms, and files of `NAME=VALUE` lines.

use crate::error::{Error, Result};
use crate::filled::{Filled, Origin, Variables};
use crate::node::{Body, Files, Node, PathStart};
use crate::report::Report;
use crate::supply::VariableSources;
use shoal_wire::v1::variables::VariableKey;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::rc::Rc;

const NESTING_MAX: usize = 32;

/// Fills in variables, and remembers those that had no value.
pub(crate) struct Interpolation<'a> {
    pub(crate) files: Files<'a>,
    pub(crate) report: Rc<Report>,
    /// The variables without a value in the text that is being filled in.
    unset: Vec<String>,
    /// The variables that were already warned of, so that each is named only once.
    warned: BTreeSet<String>,
    /// Whether an env file, or a variable without a default, was missing.
    pub(crate) lacks_values: bool,
}

type Lookup<'a> = &'a dyn Fn(&str) -> Option<Filled>;
type Outcome = std::result::Result<Filled, Problem>;

/// A file of `NAME=VALUE` lines.
pub(crate) struct EnvFile<'a> {
    /// Its name in messages.
    pub(crate) name: &'a str,
    /// The file name that is used in the keys of this file's variables.
    pub(crate) scope: &'a str,
    pub(crate) text: &'a str,
    pub(crate) origin: Origin,
    /// Whether the file's values are used literally.
    pub(crate) raw: bool,
}

/// An error that has no file and line yet.
#[derive(thiserror::Error, Debug)]
enum Problem {
    #[error("{0}")]
    Syntax(&'static str),
    #[error("{0}")]
    Value(String),
}

/// Whether the path starts with `$PWD`. `$PWD/a` is treated like `./a`, although it expands to an
/// absolute path.
fn begins_in_working_directory(text: &str, variables: &Variables) -> bool {
    let first = text.split(['/', ':', '}', '-']).next();
    matches!(first, Some("$PWD" | "${PWD"))
        && variables.get("PWD").is_some_and(|it| !it.text.is_empty())
}

impl<'a> Interpolation<'a> {
    pub(crate) fn new(files: Files<'a>, report: Rc<Report>) -> Self {
        Self { files, report, unset: Vec::new(), warned: BTreeSet::new(), lacks_values: false }
    }

    /// Fills in all values below `node`. Keys stay as they are. It fails only if the files have
    /// grown too large.
    pub(crate) fn tree(&mut self, node: &mut Node) -> Result<()> {
        if let Some(text) = node.as_text().filter(|text| text.contains('$')) {
            let filled = self.text(text, &|name| node.source.variables.get(name).cloned(), 0);
            if begins_in_working_directory(text, &node.source.variables) {
                node.path_start = PathStart::Directory;
            }
            self.warn_of_unset(&node.source.name, node.line);
            match filled.map_err(|problem| node.error(problem)) {
                Err(error) if self.files.is_spent() => return Err(error),
                filled => {
                    node.filled = node.reported(filled).map(Rc::new);
                    let text = node.filled.as_ref().map(|filled| filled.text.clone());
                    node.body = text.map_or(Body::Wrong, Body::Text);
                }
            }
        }
        node.children_mut().into_iter().try_for_each(|child| self.tree(child))
    }

    fn warn_of_unset(&mut self, file: &str, line: usize) {
        for name in std::mem::take(&mut self.unset) {
            let text = format!("{file}:{line}: the variable {name} is not set, and is left blank");
            if self.warned.insert(name) {
                self.report.warn(file, line, text);
            }
        }
    }

    fn text(&mut self, mut rest: &str, lookup: Lookup<'_>, depth: usize) -> Outcome {
        if depth > NESTING_MAX {
            return Err(Problem::Value(format!(
                "variables are nested more than {NESTING_MAX} levels deep"
            )));
        }
        let mut out = Filled::default();
        while let Some((before, after)) = rest.split_once('$') {
            let (value, length) = if let Some(inner) = after.strip_prefix('{') {
                let end = closing(inner)
                    .ok_or(Problem::Syntax("`${` has no `}`: write `$$` for a dollar sign"))?;
                (self.expression(&inner[..end], lookup, depth)?, end + 2)
            } else {
                match name_of(after) {
                    "" => (Filled::plain("$"), usize::from(after.starts_with('$'))),
                    name => (self.expression(name, lookup, depth)?, name.len()),
                }
            };
            self.files.spend(value.bytes()).map_err(|err| Problem::Value(err.to_string()))?;
            out.text.push_str(before);
            out.push(value);
            rest = &after[length..];
        }
        out.text.push_str(rest);
        Ok(out)
    }

    /// Evaluates the text between `${` and `}`.
    fn expression(&mut self, text: &str, lookup: Lookup<'_>, depth: usize) -> Outcome {
        let name = name_of(text);
        let rest = &text[name.len()..];
        let mut value = lookup(name);
        if rest.is_empty() && !name.is_empty() {
            self.lacks_values |= value.is_none();
            self.unset.extend(value.is_none().then(|| name.to_owned()));
            return Ok(
                value.unwrap_or_else(|| Filled::named(name, "", Origin::Unset).in_place_of(name))
            );
        }
        let empty = value
            .take_if(|it| rest.starts_with(':') && it.text.is_empty() && !it.has(Origin::Hidden));
        let operation = rest.strip_prefix(':').unwrap_or(rest).split_at_checked(1);
        match (operation.filter(|_| !name.is_empty()), value) {
            (Some(("-" | "?", _)), Some(value)) => Ok(value),
            (Some(("-", word)), None) => {
                Ok(self.text(word, lookup, depth + 1)?.after_testing(empty).in_place_of(name))
            }
            (Some(("+", word)), value @ Some(_)) => {
                Ok(self.text(word, lookup, depth + 1)?.after_testing(value))
            }
            (Some(("+", _)), None) => Ok(Filled::default().after_testing(empty)),
            (Some(("?", word)), None) => {
                self.lacks_values = true;
                let why = self.text(word, lookup, depth + 1)?.text;
                let text = format!("required variable {name} is missing a value: {why}");
                Err(Problem::Value(text.trim_end_matches([':', ' ']).to_owned()))
            }
            _ => Err(Problem::Syntax(
                "expected ${NAME}, ${NAME:-default}, ${NAME:?error} or ${NAME:+other}: \
                      write `$$` for a dollar sign",
            )),
        }
    }

    /// Adds the variables of an env file to `found`. Their values may refer to variables in `outer`
    /// or, failing that, in `found`. Returns the names that the file defines.
    pub(crate) fn env_file(
        &mut self,
        &EnvFile { name, scope, text, origin, raw }: &EnvFile<'_>,
        sources: &VariableSources<'_>,
        outer: &Variables,
        found: &mut Variables,
    ) -> Result<BTreeSet<String>> {
        let key_of = |name: &str| VariableKey { file: scope.to_owned(), name: name.to_owned() };
        let mut names = BTreeSet::new();
        let mut lines = text.lines().zip(1..);
        while let Some((line, number)) = lines.next() {
            // Error messages give only the file and line number, because the line may contain a
            // password.
            let placed = |problem: &dyn Display| format!("{name}:{number}: {problem}");
            let report = self.report.clone();
            let line = line.trim_start();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let line = line.strip_prefix("export ").unwrap_or(line);
            let (key, value) = match line.split_once(['=', ':']) {
                Some((key, value)) => (key.trim(), Some(value)),
                None => (line.trim(), None),
            };
            if key.is_empty() || key.contains(char::is_whitespace) {
                report.warn(name, number, placed(&"the line is skipped: expected NAME=VALUE"));
                continue;
            }
            let value = match value {
                None => outer.get(key).cloned(),
                Some(value) if raw => Some(Filled::plain(value)),
                Some(value) => {
                    let mut after = lines.clone();
                    let template = unquoted(value, &mut after.by_ref().map(|(line, _)| line));
                    // An unclosed quote is searched for to the end of the file, and every line
                    // could have one. So that search counts against the budget.
                    let cost = if template.is_ok() { 0 } else { text.len() };
                    self.files.spend(cost).map_err(|err| Error::Invalid(placed(&err)))?;
                    let lookup = |name: &str| {
                        let stored = || sources.stored_value(&key_of(name)).filter(|_| name != key);
                        outer.get(name).or_else(|| found.get(name)).cloned().or_else(stored)
                    };
                    match template.and_then(|template| self.text(&template, &lookup, 0)) {
                        Ok(filled) => {
                            lines = after;
                            Some(filled)
                        }
                        // A syntax error is only a warning, and the value is used literally, as
                        // `docker stack` does with every value.
                        Err(Problem::Syntax(why)) => {
                            let text = format!("the value is used literally: {why}");
                            report.warn(name, number, placed(&text));
                            Some(Filled::plain(value))
                        }
                        Err(problem) => return Err(Error::Invalid(placed(&problem))),
                    }
                }
            };
            self.warn_of_unset(name, number);
            let cost = size_of::<Node>() + value.as_ref().map_or(0, Filled::bytes);
            self.files.spend(cost).map_err(|err| Error::Invalid(placed(&err)))?;
            let value = value.map(|value| sources.choose(key_of(key), value, origin));
            found.extend(value.map(|value| (key.to_owned(), value)));
            names.insert(key.to_owned());
        }
        Ok(names)
    }
}

/// Returns the variable name at the start of `text`.
fn name_of(text: &str) -> &str {
    let end = text.find(|it: char| !it.is_ascii_alphanumeric() && it != '_').unwrap_or(text.len());
    if text.starts_with(|first: char| first.is_ascii_digit()) { "" } else { &text[..end] }
}

/// Returns the position of the `}` that matches a `{` just before `text`.
fn closing(text: &str) -> Option<usize> {
    let mut open = 1;
    text.bytes().position(|byte| {
        open += i32::from(byte == b'{') - i32::from(byte == b'}');
        open == 0
    })
}

/// Returns a value without its quotes and its comment, with each literal `$` doubled. A quoted
/// value may continue in the lines from `more`.
fn unquoted<'a>(
    value: &'a str,
    more: &mut dyn Iterator<Item = &'a str>,
) -> std::result::Result<String, Problem> {
    let mut letters = value.trim_start().chars();
    let Some(quote) = letters.next().filter(|first| matches!(first, '"' | '\'')) else {
        return Ok(value.split(" #").next().unwrap_or_default().trim().to_owned());
    };
    let mut out = String::new();
    loop {
        match (letters.next(), letters.clone().next()) {
            (None, _) => {
                letters = more.next().ok_or(Problem::Syntax("the quote is never closed"))?.chars();
                out.push('\n');
            }
            (Some(letter), _) if letter == quote => break,
            (Some('\\'), Some(next)) if next == quote || quote == '"' => {
                letters.next();
                match next {
                    'n' => out.push('\n'),
                    'r' => out.push('\r'),
                    't' => out.push('\t'),
                    '$' => out.push_str("$$"),
                    _ if next == quote || next == '\\' => out.push(next),
                    _ => out.extend(['\\', next]),
                }
            }
            (Some('$'), _) if quote == '\'' => out.push_str("$$"),
            (Some(letter), _) => out.push(letter),
        }
    }
    match letters.as_str().trim_start().chars().next() {
        None | Some('#') => Ok(out),
        Some(_) => Err(Problem::Syntax("only a comment may follow the closing quote")),
    }
}
