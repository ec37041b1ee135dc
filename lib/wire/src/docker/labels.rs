//! Moves Shoal's own settings between their fields and `shoal.*` labels.
//!
//! Docker's client drops unknown fields, but preserves labels. So that client writes a setting as a
//! label, and receives settings as labels, which it sends back with an update. The names of the
//! labels are in [`super::settings`].

use super::value::Labels;
use crate::go::is_default;
use ipnet::IpNet;
use std::net::IpAddr;
use std::str::FromStr;

const MS_PER_S: u64 = 1_000;

/// A spec that has Shoal-specific settings.
pub trait HasSettings {
    /// Moves each setting between its field and its label, in the given direction.
    fn transfer(&mut self, direction: Direction) -> Result<(), LabelError>;

    /// Moves the settings out of the labels. A label overrides its field.
    ///
    /// # Errors
    /// A label has a wrong value, or is about a probe setting or a port that does not exist.
    fn labels_to_settings(&mut self) -> Result<(), LabelError> {
        self.transfer(Direction::ToSettings)
    }

    /// Moves the settings into labels, for Docker's client.
    fn settings_to_labels(&mut self) {
        // The result is ignored: only parsing a label can fail, and this direction parses none.
        drop(self.transfer(Direction::ToLabels));
    }
}

/// The direction in which settings are moved: from labels to fields, or from fields to labels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    ToSettings,
    ToLabels,
}

/// The error for an invalid `shoal.*` label.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid `Labels.{label}`: {reason}")]
pub struct LabelError {
    pub label: String,
    pub reason: String,
}

/// The text format of a setting, used in labels and in the values of flags.
pub struct Form<T> {
    /// Completes "expected …" in an error.
    pub expected: &'static str,
    pub parse: fn(&str) -> Option<T>,
    pub(crate) show: fn(&T) -> String,
}

impl<T: FromStr + ToString> Form<T> {
    /// Returns the format of a word or a number, which uses the type's own `FromStr` and
    /// `to_string`.
    pub const fn plain(expected: &'static str) -> Self {
        Self { expected, parse: |text| text.parse().ok(), show: T::to_string }
    }

    /// Returns the format of a number with a custom `parse` function, which accepts other notations
    /// too.
    pub const fn parsed(expected: &'static str, parse: fn(&str) -> Option<T>) -> Self {
        Self { expected, parse, show: T::to_string }
    }
}

/// Any text.
pub const TEXT: Form<String> = Form::plain("a text");

/// A duration of at least a millisecond, in milliseconds.
pub const MILLISECONDS: Form<u64> = Form {
    expected: "a duration such as 3s or 500ms",
    parse: |text| Some(shoal_units::parse_nanos(text)? / 1_000_000).filter(|ms| *ms > 0),
    show: |ms| format!("{ms}ms"),
};

/// Like [`MILLISECONDS`], or zero.
pub const MILLISECONDS_OR_ZERO: Form<u64> = Form {
    parse: |text| {
        shoal_units::parse_nanos(text).filter(|ns| *ns == 0).or((MILLISECONDS.parse)(text))
    },
    ..MILLISECONDS
};

/// A duration of whole seconds, at least one.
pub const SECONDS: Form<u32> = Form {
    expected: "whole seconds, such as 30s or 10m",
    parse: |text| {
        ((MILLISECONDS.parse)(text).filter(|ms| ms % MS_PER_S == 0)? / MS_PER_S).try_into().ok()
    },
    show: |seconds| format!("{seconds}s"),
};

/// A number of 1 or more.
pub const COUNT: Form<u64> = Form {
    parse: |text| text.parse().ok().filter(|count| *count > 0),
    ..Form::plain("a number of 1 or more")
};

/// A size in bytes.
pub const BYTES: Form<i64> = Form {
    parse: |text| shoal_units::parse_size(text)?.try_into().ok(),
    ..Form::plain("a size such as 256m")
};

/// A comma-separated list of strings.
pub const LIST: Form<Vec<String>> = Form {
    expected: "a list",
    parse: |text| Some(text.split_terminator(',').map(|item| item.trim().to_owned()).collect()),
    show: |items| items.join(","),
};

/// A comma-separated list of `VARIABLE=SECRET` pairs, which map variables to the names of secrets.
pub const SECRET_VARIABLES: Form<Labels> = Form {
    expected: "VARIABLE=SECRET, such as DB_PASSWORD=db-password",
    parse: |text| {
        let pair = |item: &str| {
            let (variable, secret) = item.trim().split_once('=')?;
            Some((variable.to_owned(), secret.to_owned()))
        };
        text.split_terminator(',').map(pair).collect()
    },
    show: |pairs| {
        let items = pairs.iter().map(|(variable, secret)| format!("{variable}={secret}"));
        Vec::from_iter(items).join(",")
    },
};

/// A comma-separated list of IP addresses or CIDR blocks.
pub const BLOCKS: Form<Vec<IpNet>> = Form {
    expected: "addresses or blocks such as 10.0.0.0/8",
    parse: |text| {
        let address = |text: &str| text.parse::<IpAddr>().ok().map(IpNet::from);
        text.split(',').map(str::trim).map(|it| it.parse().ok().or_else(|| address(it))).collect()
    },
    show: |blocks| Vec::from_iter(blocks.iter().map(IpNet::to_string)).join(","),
};

/// Like [`BLOCKS`], or `none`.
pub const BLOCKS_OR_NONE: Form<Vec<IpNet>> = Form {
    expected: "addresses or blocks such as 10.0.0.0/8, or none",
    parse: |text| if text == "none" { Some(Vec::new()) } else { (BLOCKS.parse)(text) },
    show: |blocks| if blocks.is_empty() { "none".to_owned() } else { (BLOCKS.show)(blocks) },
};

/// Moves the settings of one spec between their fields and the spec's labels.
pub(crate) struct Transfer<'a> {
    pub(crate) labels: &'a mut Labels,
    pub(crate) direction: Direction,
}

impl Transfer<'_> {
    /// Moves an optional setting between its field and its label. `None` counts as unset.
    pub(crate) fn optional<T>(
        &mut self,
        label: &str,
        field: &mut Option<T>,
        form: Form<T>,
    ) -> Result<(), LabelError> {
        if self.direction == Direction::ToLabels {
            self.labels.extend(field.take().map(|value| (label.to_owned(), (form.show)(&value))));
        } else if let Some(text) = self.labels.remove(label) {
            *field = Some((form.parse)(&text).ok_or_else(|| LabelError {
                label: label.to_owned(),
                reason: format!("`{text}`: expected {}", form.expected),
            })?);
        }
        Ok(())
    }

    /// Moves a setting between its field and its label. The default value counts as unset.
    pub(crate) fn plain<T: Default + PartialEq>(
        &mut self,
        label: &str,
        field: &mut T,
        form: Form<T>,
    ) -> Result<(), LabelError> {
        let mut value = Some(std::mem::take(field)).filter(|value| !is_default(value));
        let moved = self.optional(label, &mut value, form);
        *field = value.unwrap_or_default();
        moved
    }

    /// Rejects any remaining label that begins with `prefix`, that is, one which matched no
    /// setting.
    pub(crate) fn refuse_rest(&self, prefix: &str, reason: &str) -> Result<(), LabelError> {
        match self.labels.keys().find(|label| label.starts_with(prefix)) {
            Some(label) if self.direction == Direction::ToSettings => {
                Err(LabelError { label: label.clone(), reason: reason.to_owned() })
            }
            _ => Ok(()),
        }
    }
}
