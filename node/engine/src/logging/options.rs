//! Parses `--log-opt` values. Any option that the driver's parser has not read counts as unknown.

use crate::config::security::parse_bool;
use crate::error::{EngineError, Result};
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) struct Options(pub(super) BTreeMap<String, String>);

impl Options {
    /// Reads a string option. An empty value counts as unset.
    pub(super) fn text(&mut self, key: &str) -> Option<String> {
        self.0.remove(key).filter(|value| !value.is_empty())
    }

    pub(super) fn read<T>(
        &mut self,
        key: &str,
        expected: &str,
        parse: &dyn Fn(&str) -> Option<T>,
    ) -> Result<Option<T>> {
        let Some(value) = self.text(key) else { return Ok(None) };
        parse(&value)
            .map(Some)
            .ok_or_else(|| invalid(key, &format!("`{value}`: expected {expected}")))
    }

    /// Reads an option whose value must be one of `words`, and returns the value's index in
    /// `words`.
    pub(super) fn choice(&mut self, key: &str, words: &[&str]) -> Result<Option<usize>> {
        self.read(key, &words.join(" or "), &|text| words.iter().position(|word| *word == text))
    }

    pub(super) fn switch(&mut self, key: &str) -> Result<Option<bool>> {
        self.read(key, "true or false", &|text| parse_bool(&text.to_lowercase()))
    }

    pub(super) fn number(&mut self, key: &str) -> Result<Option<u32>> {
        self.read(key, "a number", &|text| text.parse().ok())
    }

    /// Reads a size option. The value `-1` is returned as `u64::MAX`.
    pub(super) fn size(&mut self, key: &str) -> Result<Option<u64>> {
        self.read(key, "a size such as 10m", &|text| match text {
            "-1" => Some(u64::MAX),
            _ => shoal_units::parse_size(text).filter(|bytes| *bytes > 0),
        })
    }

    /// Reads a duration option. Zero counts as unset.
    pub(super) fn duration(&mut self, key: &str) -> Result<Option<Duration>> {
        let read = self.read(
            key,
            "a duration such as 1s",
            &shoal_model::primitives::time::parse_go_duration,
        )?;
        Ok(read.filter(|duration| !duration.is_zero()))
    }
}

pub(super) fn invalid(key: &str, reason: &str) -> EngineError {
    EngineError::invalid(format!("log option {key}"), reason)
}
