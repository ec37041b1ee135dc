//! Replaces variables and removes quotes.

use super::error::{InstructionError, Result, refuse};
use crate::tree::Glob;
use std::collections::{BTreeMap, BTreeSet};
use std::iter::Peekable;
use std::str::Chars;

/// `ENV A=$A$A` doubles a value with each line.
const RESULT_BYTES_MAX: usize = 4 << 20;
/// Comparisons for all patterns of one word.
const SEARCH_STEPS_MAX: usize = 1 << 26;
const NESTING_MAX: usize = 32;

/// Values by name.
pub type Variables = BTreeMap<String, String>;

/// The context for expanding an instruction's words.
#[derive(Debug, Clone)]
pub struct Scope {
    pub variables: Variables,
    pub escape: char,
}

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Word,
    /// Like a word, but escapes stay for the matcher.
    Pattern,
    DoubleQuoted,
    /// Quotes are ordinary characters.
    Document,
}

impl Scope {
    /// Expands one argument.
    pub fn word(&self, text: &str) -> Result<String> {
        self.expand(text, Mode::Word)
            .map_err(|err| InstructionError(format!("failed to process \"{text}\": {err}")))
    }

    /// Expands a here-document.
    pub fn document(&self, text: &str) -> Result<String> {
        self.expand(text, Mode::Document)
    }

    /// The variables that an argument uses, up to its first mistake.
    pub(super) fn names_in(&self, text: &str) -> BTreeSet<String> {
        let mut reader = self.reader(text);
        drop(reader.until("", Mode::Word));
        reader.names
    }

    fn expand(&self, text: &str, mode: Mode) -> Result<String> {
        self.reader(text).until("", mode)
    }

    fn reader<'a>(&'a self, text: &'a str) -> Reader<'a> {
        Reader {
            scope: self,
            chars: text.chars().peekable(),
            depth: 0,
            steps: 0,
            names: BTreeSet::new(),
        }
    }
}

struct Reader<'a> {
    scope: &'a Scope,
    chars: Peekable<Chars<'a>>,
    depth: usize,
    steps: usize,
    names: BTreeSet<String>,
}

impl Reader<'_> {
    fn until(&mut self, stops: &str, mode: Mode) -> Result<String> {
        let (mut out, escape) = (String::new(), self.scope.escape);
        while let Some(c) = self.chars.next_if(|c| !stops.contains(*c)) {
            match (c, mode) {
                ('$', _) => out += &self.variable()?,
                ('\'', Mode::Word | Mode::Pattern) => {
                    out.extend(std::iter::from_fn(|| self.chars.next_if(|c| *c != '\'')));
                    self.close('\'', "single-quote")?;
                }
                ('"', Mode::Word | Mode::Pattern) => {
                    out += &self.until("\"", Mode::DoubleQuoted)?;
                    self.close('"', "double-quote")?;
                }
                _ if c != escape => out.push(c),
                (_, Mode::Word) => out.extend(self.chars.next()),
                (_, Mode::Pattern) => out.extend(['\\', self.chars.next().unwrap_or(c)]),
                (_, Mode::DoubleQuoted | Mode::Document) => {
                    let is_special =
                        |next: &char| ['$', escape].contains(next) || stops.contains(*next);
                    out.push(self.chars.next_if(is_special).unwrap_or(c));
                }
            }
            bounded(&out)?;
        }
        Ok(out)
    }

    fn take(&mut self, wanted: char) -> bool {
        self.chars.next_if_eq(&wanted).is_some()
    }

    fn close(&mut self, wanted: char, name: &str) -> Result<()> {
        match self.take(wanted) {
            true => Ok(()),
            false => {
                refuse(format!("unexpected end of statement while looking for matching {name}"))
            }
        }
    }

    /// Reads what follows a `$`.
    fn variable(&mut self) -> Result<String> {
        let braced = self.take('{');
        let name: String =
            std::iter::from_fn(|| self.chars.next_if(|c| c.is_alphanumeric() || *c == '_'))
                .collect();
        if name.is_empty() {
            return if braced {
                refuse("syntax error: bad substitution")
            } else {
                Ok("$".to_owned())
            };
        }
        let value = self.scope.variables.get(&name).cloned();
        self.names.insert(name.clone());
        if !braced || self.take('}') {
            return Ok(value.unwrap_or_default());
        }
        self.depth += 1;
        if self.depth > NESTING_MAX {
            return refuse(format!("substitutions are nested more than {NESTING_MAX} deep"));
        }
        let result = self.modified(&name, value)?;
        self.depth -= 1;
        self.close('}', "'}'").map(|()| result)
    }

    fn modified(&mut self, name: &str, value: Option<String>) -> Result<String> {
        let colon = self.take(':');
        let value = value.filter(|value| !(colon && value.is_empty()));
        match self.chars.next() {
            Some('-') => Ok(value.unwrap_or(self.until("}", Mode::Word)?)),
            Some('+') => Ok(value.and(Some(self.until("}", Mode::Word)?)).unwrap_or_default()),
            Some('?') => match (value, self.until("}", Mode::Word)?.as_str()) {
                (Some(value), _) => Ok(value),
                (None, "") if colon => refuse(format!("{name}: is not allowed to be empty")),
                (None, "") => refuse(format!("{name}: is not allowed to be unset")),
                (None, message) => refuse(format!("{name}: {message}")),
            },
            Some(operator @ ('#' | '%' | '/')) if !colon => {
                self.edited(operator, &value.unwrap_or_default())
            }
            Some(other) => refuse(format!("unsupported modifier ({other}) in substitution")),
            None => refuse("syntax error: missing '}'"),
        }
    }

    fn edited(&mut self, operator: char, value: &str) -> Result<String> {
        let doubled = self.take(operator);
        let pattern = self.until(if operator == '/' { "/}" } else { "}" }, Mode::Pattern)?;
        let glob = Glob::parse(&pattern, false).map_err(|err| InstructionError(err.to_string()))?;
        // From each start, a star may run to the end.
        let reach = if operator != '#' && pattern.contains('*') { value.len() } else { 1 };
        let steps = value.len().saturating_mul(reach).saturating_mul(pattern.len() + 1);
        self.steps = self.steps.saturating_add(steps);
        if self.steps > SEARCH_STEPS_MAX {
            return refuse("the value is too long for this pattern");
        }
        if operator == '#' {
            let ends = glob.ends(value);
            let end = if doubled { ends.last() } else { ends.first() };
            return Ok(value[end.map_or(0, |end| *end)..].to_owned());
        }
        if operator == '%' {
            let mut starts = (0..=value.len())
                .filter(|at| value.get(*at..).is_some_and(|end| glob.matches(end)));
            let start = if doubled { starts.next() } else { starts.next_back() };
            return Ok(value[..start.unwrap_or(value.len())].to_owned());
        }
        self.take('/');
        let replacement = self.until("}", Mode::Word)?;
        let (mut out, mut rest) = (String::new(), value);
        while let Some(c) = rest.chars().next() {
            let found = glob.ends(rest).pop().filter(|end| *end > 0);
            let (passed, after) = rest.split_at(found.unwrap_or(c.len_utf8()));
            out += if found.is_some() { &replacement } else { passed };
            rest = after;
            bounded(&out)?;
            if found.is_some() && !doubled {
                break;
            }
        }
        Ok(out + rest)
    }
}

fn bounded(text: &str) -> Result<()> {
    match text.len() > RESULT_BYTES_MAX {
        true => refuse(format!("the result is longer than {RESULT_BYTES_MAX} bytes")),
        false => Ok(()),
    }
}
