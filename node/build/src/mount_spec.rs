//! The value of `RUN --mount`, read as BuildKit reads it. Nothing here does I/O.

use crate::error::{Result, invalid};
use shoal_dockerfile::Scope;
use shoal_engine::parse_bool;
use shoal_units::parse_size;

#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum MountType {
    #[default]
    Bind,
    Cache,
    Tmpfs,
    Secret,
    Ssh,
}

/// The options of one mount. An empty string means that the option was not given. Options that
/// don't apply to the mount's type are ignored.
#[derive(Default)]
pub(crate) struct MountSpec {
    pub(crate) kind: MountType,
    pub(crate) from: String,
    pub(crate) source: String,
    pub(crate) target: String,
    pub(crate) id: String,
    /// The environment variable that receives the secret.
    pub(crate) env: String,
    pub(crate) writable: Option<bool>,
    /// Only one step at a time may use the cache.
    pub(crate) exclusive: bool,
    pub(crate) required: bool,
    /// The size of a tmpfs. Zero selects the kernel's default.
    pub(crate) bytes: u64,
    pub(crate) owner: (u32, u32),
    pub(crate) mode: Option<u32>,
}

impl MountSpec {
    /// Parses a `--mount` value. Each option value is expanded separately, so that a variable can't
    /// inject options. If an option is repeated, the last value wins.
    pub(crate) fn parse(text: &str, scope: &Scope) -> Result<Self> {
        let mut spec = Self::default();
        for (key, value) in options(text) {
            let value = scope.word(&value)?;
            spec.set(&key, &value).ok_or_else(|| {
                invalid(format!(
                    "invalid mount option `{key}={value}`: use type=bind|cache|tmpfs|secret|ssh, from, source, target, \
                     id, env, ro, rw, required, sharing=shared|private|locked, size, mode, uid or gid"
                ))
            })?;
        }
        Ok(spec)
    }

    /// Sets one option. Returns `None` if the key is unknown, or the value is invalid for that key.
    fn set(&mut self, key: &str, value: &str) -> Option<()> {
        let word = value.to_ascii_lowercase();
        match (key, word.as_str()) {
            ("type", "bind") => self.kind = MountType::Bind,
            ("type", "cache") => self.kind = MountType::Cache,
            ("type", "tmpfs") => self.kind = MountType::Tmpfs,
            ("type", "secret") => self.kind = MountType::Secret,
            ("type", "ssh") => self.kind = MountType::Ssh,
            ("from", _) => value.clone_into(&mut self.from),
            ("source" | "src", _) => value.clone_into(&mut self.source),
            ("target" | "dst" | "destination", _) => value.clone_into(&mut self.target),
            ("id", _) => value.clone_into(&mut self.id),
            ("env", _) => value.clone_into(&mut self.env),
            ("ro" | "readonly", _) => self.writable = Some(!parse_bool(&word)?),
            ("rw" | "readwrite", _) => self.writable = Some(parse_bool(&word)?),
            ("required", _) => self.required = parse_bool(&word)?,
            ("sharing", "shared") => self.exclusive = false,
            ("sharing", "private" | "locked") => self.exclusive = true,
            ("size", _) => self.bytes = parse_size(value)?,
            ("mode", _) => self.mode = Some(u32::from_str_radix(value, 8).ok()?),
            ("uid", _) => self.owner.0 = value.parse().ok()?,
            ("gid", _) => self.owner.1 = value.parse().ok()?,
            _ => return None,
        }
        Some(())
    }
}

/// Returns the value of an option with one of these keys, without expanding its variables.
pub(crate) fn written(text: &str, keys: &[&str]) -> Option<String> {
    let found = options(text).filter(|(key, _)| keys.contains(&key.as_str())).last();
    found.map(|(_, value)| value).filter(|value| !value.is_empty())
}

/// Splits a CSV line into pairs of a lowercase key and a value. A field without `=` has the value
/// `true`.
fn options(text: &str) -> impl Iterator<Item = (String, String)> {
    let mut quoted = false;
    let is_gap = move |letter| {
        quoted ^= letter == '"';
        letter == ',' && !quoted
    };
    text.split(is_gap).map(|field| {
        let inside = field.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        let field = inside.map_or_else(|| field.to_owned(), |inside| inside.replace("\"\"", "\""));
        let (key, value) = field.split_once('=').unwrap_or((&field, "true"));
        (key.to_ascii_lowercase(), value.to_owned())
    })
}
