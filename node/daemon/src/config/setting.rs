//! One row of the table of settings. Flags and the file give it the same thing: values as they are typed after a flag.

use crate::options::DaemonOptions;
use serde_json::Value;
use std::fmt::Display;
use std::str::FromStr;

/// The result of applying a value. The error is a reason for the user.
pub(super) type Outcome = Result<(), String>;
type Apply = fn(&mut DaemonOptions, &str) -> Outcome;
type Spell = fn(&Value) -> Result<Vec<String>, &'static str>;

/// A flag of the daemon and its key in `daemon.json`.
#[derive(Clone, Copy)]
pub struct Setting {
    /// The flag's name without dashes. It is empty if only the file has this setting.
    pub flag: &'static str,
    pub short: Option<char>,
    pub shape: Shape,
    /// The help text, or the reason why the setting has no effect.
    pub help: &'static str,
    pub(super) key: &'static str,
    pub(super) effect: Effect,
    /// Turns the file's value into the flag's values.
    pub(super) spell: Spell,
    pub(super) reloads: bool,
}

/// How many values a setting takes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// `--flag` or `--flag=false`.
    Switch,
    /// The setting takes one value. If several are given, the last one counts.
    One,
    Many,
}

#[derive(Clone, Copy)]
pub(super) enum Effect {
    Apply(Apply),
    /// The setting makes no difference to this daemon, and is only logged.
    None,
    /// The daemon runs safely without the setting, but not as the user expects. Any value but these causes a warning.
    Warn(&'static [&'static str]),
    /// The setting matters, but can't be honoured. Only these values, which ask for what happens anyway, are accepted.
    Refuse(&'static [&'static str]),
}

pub(super) const fn switch(flag: &'static str) -> Setting {
    Setting { shape: Shape::Switch, spell: boolean, ..one(flag) }
}

pub(super) const fn one(flag: &'static str) -> Setting {
    let (shape, effect) = (Shape::One, Effect::None);
    Setting { flag, key: flag, short: None, shape, help: "", effect, spell: scalar, reloads: false }
}

pub(super) const fn many(flag: &'static str, key: &'static str) -> Setting {
    Setting { key, shape: Shape::Many, spell: list, ..one(flag) }
}

/// `--flag KEY=VALUE`, and an object in the file.
pub(super) const fn map(flag: &'static str, key: &'static str) -> Setting {
    many(flag, key).spelled(entries)
}

impl Setting {
    /// Whether `--help` lists it.
    pub fn has_effect(&self) -> bool {
        matches!(self.effect, Effect::Apply(_))
    }

    pub(super) const fn does(self, help: &'static str, apply: Apply) -> Self {
        Self { help, effect: Effect::Apply(apply), ..self }
    }

    pub(super) const fn needless(self, help: &'static str) -> Self {
        Self { help, effect: Effect::None, ..self }
    }

    pub(super) const fn warns_unless(
        self,
        values: &'static [&'static str],
        help: &'static str,
    ) -> Self {
        Self { help, effect: Effect::Warn(values), ..self }
    }

    pub(super) const fn only(self, values: &'static [&'static str], help: &'static str) -> Self {
        Self { help, effect: Effect::Refuse(values), ..self }
    }

    pub(super) const fn refused(self, help: &'static str) -> Self {
        self.only(&["false", "0"], help)
    }

    pub(super) const fn short(self, letter: char) -> Self {
        Self { short: Some(letter), ..self }
    }

    pub(super) const fn key(self, key: &'static str) -> Self {
        Self { key, ..self }
    }

    pub(super) const fn spelled(self, spell: Spell) -> Self {
        Self { spell, ..self }
    }

    pub(super) const fn reloads(self) -> Self {
        Self { reloads: true, ..self }
    }
}

pub(super) fn parse<T: FromStr<Err: Display>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|err: T::Err| err.to_string())
}

pub(super) fn set<T: FromStr<Err: Display>>(place: &mut T, text: &str) -> Outcome {
    parse(text).map(|value| *place = value)
}

pub(super) fn some<T: FromStr<Err: Display>>(place: &mut Option<T>, text: &str) -> Outcome {
    parse(text).map(|value| *place = Some(value))
}

pub(super) fn push<T: FromStr<Err: Display>>(place: &mut Vec<T>, text: &str) -> Outcome {
    parse(text).map(|value| place.push(value))
}

/// One of two words, which stand for `false` and `true`.
pub(super) fn either(place: &mut bool, [no, yes]: [&str; 2], text: &str) -> Outcome {
    *place = text == yes;
    if *place || text == no { Ok(()) } else { Err(format!("expected {no} or {yes}")) }
}

pub(super) fn pair(text: &str) -> Result<(&str, &str), String> {
    let split = text.split_once('=').filter(|(key, _)| !key.is_empty());
    split.ok_or_else(|| "expected KEY=VALUE".to_owned())
}

/// A JSON value as it would be typed.
pub(super) fn word(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn boolean(value: &Value) -> Result<Vec<String>, &'static str> {
    value.is_boolean().then(|| vec![word(value)]).ok_or("expected true or false")
}

fn scalar(value: &Value) -> Result<Vec<String>, &'static str> {
    let fits = value.is_string() || value.is_number();
    fits.then(|| vec![word(value)]).ok_or("expected a string or a number")
}

pub(super) fn list(value: &Value) -> Result<Vec<String>, &'static str> {
    let items = value.as_array().filter(|items| items.iter().all(Value::is_string));
    Ok(items.ok_or("expected a list of strings")?.iter().map(word).collect())
}

/// Nested objects become `OUTER=INNER=VALUE`.
fn entries(value: &Value) -> Result<Vec<String>, &'static str> {
    let mut all = Vec::new();
    for (key, value) in value.as_object().ok_or("expected an object")? {
        let inner = entries(value).unwrap_or_else(|_| vec![word(value)]);
        all.extend(inner.iter().map(|inner| format!("{key}={inner}")));
    }
    Ok(all)
}
