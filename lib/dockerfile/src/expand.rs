//! Replaces variables and removes quotes.

use super::error::{InstructionError, Result, refuse};
use shoal_tree::Glob;
use shoal_tree::budget::{Budget, ENTRY_BYTES};
use std::collections::{BTreeMap, BTreeSet};
use std::iter::Peekable;
use std::str::Chars;

/// The size limit of an expanded text. Without it, `ENV A=$A$A` could double a value with each
/// line.
const RESULT_BYTES_MAX: usize = 4 << 20;
const NESTING_MAX: usize = 32;

/// Values by name.
pub type Variables = BTreeMap<String, String>;

/// The context for expanding an instruction's words.
#[derive(Debug, Clone)]
pub struct Scope {
    pub variables: Variables,
    pub escape: char,
    /// The budget that every expansion is charged to.
    pub budget: Budget,
}

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Word,
    /// Like a word, but escapes are kept for the pattern matcher.
    Pattern,
    DoubleQuoted,
}

impl Scope {
    /// Expands one argument.
    pub fn word(&self, text: &str) -> Result<String> {
        self.expand(self.reader(text), text)
            .map_err(|err| InstructionError(format!("failed to process \"{text:.200}\": {err}")))
    }

    /// Expands a here-document. Quotes are ordinary characters in it, and the escape character is
    /// always a backslash.
    pub fn document(&self, text: &str) -> Result<String> {
        self.expand(Reader { escape: '\\', has_quotes: false, ..self.reader(text) }, text)
    }

    /// Returns the approximate memory size of a copy.
    pub fn bytes(&self) -> usize {
        self.variables.iter().map(|(name, value)| 2 * ENTRY_BYTES + name.len() + value.len()).sum()
    }

    /// Returns the names of the variables that an argument uses, up to its first syntax error.
    pub(crate) fn names_in(&self, text: &str) -> BTreeSet<String> {
        let mut reader = self.reader(text);
        if self.budget.spend(text.len()).is_ok() {
            drop(reader.until("", Mode::Word));
        }
        reader.names
    }

    fn expand(&self, mut reader: Reader<'_>, text: &str) -> Result<String> {
        self.budget.spend(text.len())?;
        reader.until("", Mode::Word)
    }

    fn reader<'a>(&'a self, text: &'a str) -> Reader<'a> {
        let chars = text.chars().peekable();
        let escape = self.escape;
        Reader { scope: self, chars, escape, has_quotes: true, depth: 0, names: BTreeSet::new() }
    }
}

struct Reader<'a> {
    scope: &'a Scope,
    chars: Peekable<Chars<'a>>,
    escape: char,
    has_quotes: bool,
    depth: usize,
    names: BTreeSet<String>,
}

impl Reader<'_> {
    fn until(&mut self, stops: &str, mode: Mode) -> Result<String> {
        let mut out = String::new();
        let escape = self.escape;
        while let Some(c) = self.chars.next_if(|c| !stops.contains(*c)) {
            match (c, mode) {
                ('$', _) => out += &self.variable()?,
                ('\'', Mode::Word | Mode::Pattern) if self.has_quotes => {
                    out.extend(std::iter::from_fn(|| self.chars.next_if(|c| *c != '\'')));
                    self.close('\'', "single-quote")?;
                }
                ('"', Mode::Word | Mode::Pattern) if self.has_quotes => {
                    out += &self.until("\"", Mode::DoubleQuoted)?;
                    self.close('"', "double-quote")?;
                }
                _ if c != escape => out.push(c),
                (_, Mode::Word) => out.extend(self.chars.next()),
                (_, Mode::Pattern) => out.extend(['\\', self.chars.next().unwrap_or(c)]),
                (_, Mode::DoubleQuoted) => {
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
        if self.take(wanted) {
            Ok(())
        } else {
            refuse(format!("unexpected end of statement while looking for matching {name}"))
        }
    }

    /// Reads the name of a variable. As in a shell, a number and each of `@*#?-$!` is a name of its
    /// own.
    fn name(&mut self) -> String {
        if let Some(special) = self.chars.next_if(|c| "@*#?-$!".contains(*c)) {
            return special.into();
        }
        let is_number = self.chars.peek().is_some_and(char::is_ascii_digit);
        let belongs =
            |c: &char| c.is_ascii_digit() || (!is_number && (c.is_alphanumeric() || *c == '_'));
        std::iter::from_fn(|| self.chars.next_if(belongs)).collect()
    }

    /// Reads what follows a `$`.
    fn variable(&mut self) -> Result<String> {
        let braced = self.take('{');
        let name = self.name();
        if name.is_empty() {
            return if braced {
                refuse("syntax error: bad substitution")
            } else {
                Ok("$".to_owned())
            };
        }
        let value = self.scope.variables.get(&name);
        self.scope.budget.keep(value.map_or(0, String::len))?;
        let value = value.cloned();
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
        let budget = &self.scope.budget;
        let glob =
            Glob::for_text(&pattern, budget).map_err(|err| InstructionError(err.to_string()))?;
        let meter = &mut budget.meter();
        let chosen = |lengths: Vec<usize>| {
            if doubled { lengths.last() } else { lengths.first() }.copied().unwrap_or(0)
        };
        match operator {
            '#' => return Ok(value[chosen(glob.ends(value, meter)?)..].to_owned()),
            '%' => {
                return Ok(value[..value.len() - chosen(glob.suffixes(value, meter)?)].to_owned());
            }
            _ => self.take('/'),
        };
        let replacement = self.until("}", Mode::Word)?;
        let mut out = String::new();
        let mut rest = value;
        while let Some(found) = glob.find(rest, meter)? {
            budget.keep(replacement.len())?;
            out.extend([&rest[..found.start], &replacement]);
            rest = &rest[found.end..];
            bounded(&out)?;
            if !doubled {
                break;
            }
        }
        Ok(out + rest)
    }
}

fn bounded(text: &str) -> Result<()> {
    if text.len() > RESULT_BYTES_MAX {
        refuse(format!("the result is longer than {RESULT_BYTES_MAX} bytes"))
    } else {
        Ok(())
    }
}
