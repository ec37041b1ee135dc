//! One row of the settings table. Flags and `daemon.json` supply values in the same form: as
//! strings, as they would be typed after a flag.

use crate::options::DaemonOptions;
use serde_json::Value;
use std::fmt::Display;
use std::str::FromStr;

/// The result of applying a value.
pub(super) type Outcome = Result<(), ValueError>;
type Apply = fn(&mut DaemonOptions, &str) -> Outcome;
type Spell = fn(&Value) -> Result<Vec<String>, ValueError>;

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
    /// Converts the JSON value from the file into the equivalent flag values.
    pub(super) spell: Spell,
    pub(super) reloads: bool,
}

/// How many values a setting takes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// A boolean setting, written `--flag` or `--flag=false`.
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
    /// The daemon runs safely without the setting, but not as the user expects. Any value other
    /// than those listed causes a warning.
    Warn(&'static [&'static str]),
    /// The setting matters, but can't be honoured. Only the listed values are accepted, because
    /// they match what the daemon does anyway.
    Refuse(&'static [&'static str]),
}

/// Why a value is invalid for a setting.
#[derive(Debug, thiserror::Error)]
pub(super) enum ValueError {
    #[error("expected {0}")]
    Expected(&'static str),
    #[error("expected {no} or {yes}")]
    NeitherWord { no: String, yes: String },
    /// The value failed to parse as the setting's type.
    #[error("{reason}")]
    Invalid { reason: String },
    #[error("not supported: {help}")]
    Unsupported { help: &'static str },
    #[error("invalid logging level: expected error, warn, info, debug or trace")]
    LogLevel,
    #[error("conflict labels for {text} and {old}")]
    LabelConflict { text: String, old: String },
    #[error("could not parse GenericResource: expected KIND=COUNT or KIND=NAME")]
    GenericResource,
    #[error("resource `{kind}` must have either a single count or a list of names")]
    MixedResource { kind: String },
    #[error("at most {max} are allowed")]
    TooManyResources { max: usize },
    #[error("the port is set with --listen")]
    AdvertisedPort,
    #[error("unexpected key `{key}`: expected `base` and `size`")]
    PoolKey { key: String },
    #[error("`size` exceeds the length of an address (32 or 128 bits)")]
    PoolSize,
}

impl ValueError {
    pub(super) fn invalid(err: impl Display) -> Self {
        Self::Invalid { reason: err.to_string() }
    }
}

pub(super) const fn switch(flag: &'static str) -> Setting {
    Setting { shape: Shape::Switch, spell: boolean, ..one(flag) }
}

pub(super) const fn one(flag: &'static str) -> Setting {
    let shape = Shape::One;
    let effect = Effect::None;
    Setting { flag, key: flag, short: None, shape, help: "", effect, spell: scalar, reloads: false }
}

pub(super) const fn many(flag: &'static str, key: &'static str) -> Setting {
    Setting { key, shape: Shape::Many, spell: list, ..one(flag) }
}

/// Creates a setting that is written `--flag KEY=VALUE` on the command line, and as an object in
/// the file.
pub(super) const fn map(flag: &'static str, key: &'static str) -> Setting {
    many(flag, key).spelled(entries)
}

impl Setting {
    /// Returns whether the setting has any effect, and so is listed by `--help`.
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

pub(super) fn parse<T: FromStr<Err: Display>>(text: &str) -> Result<T, ValueError> {
    text.parse().map_err(ValueError::invalid)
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

/// Parses `text` as one of two words, which stand for `false` and `true`.
pub(super) fn either(place: &mut bool, [no, yes]: [&str; 2], text: &str) -> Outcome {
    *place = text == yes;
    if *place || text == no {
        Ok(())
    } else {
        Err(ValueError::NeitherWord { no: no.to_owned(), yes: yes.to_owned() })
    }
}

pub(super) fn pair(text: &str) -> Result<(&str, &str), ValueError> {
    let split = text.split_once('=').filter(|(key, _)| !key.is_empty());
    split.ok_or(ValueError::Expected("KEY=VALUE"))
}

/// Formats a JSON value as it would be typed on the command line.
pub(super) fn word(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn boolean(value: &Value) -> Result<Vec<String>, ValueError> {
    value.is_boolean().then(|| vec![word(value)]).ok_or(ValueError::Expected("true or false"))
}

fn scalar(value: &Value) -> Result<Vec<String>, ValueError> {
    let fits = value.is_string() || value.is_number();
    fits.then(|| vec![word(value)]).ok_or(ValueError::Expected("a string or a number"))
}

pub(super) fn list(value: &Value) -> Result<Vec<String>, ValueError> {
    let items = value.as_array().filter(|items| items.iter().all(Value::is_string));
    Ok(items.ok_or(ValueError::Expected("a list of strings"))?.iter().map(word).collect())
}

/// Converts a JSON object to `KEY=VALUE` strings. Nested objects become `OUTER=INNER=VALUE`.
fn entries(value: &Value) -> Result<Vec<String>, ValueError> {
    let mut all = Vec::new();
    for (key, value) in value.as_object().ok_or(ValueError::Expected("an object"))? {
        let inner = entries(value).unwrap_or_else(|_| vec![word(value)]);
        all.extend(inner.iter().map(|inner| format!("{key}={inner}")));
    }
    Ok(all)
}
