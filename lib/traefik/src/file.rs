//! A file of Traefik's file provider, in YAML or TOML, as a flat list of keys and values like that
//! of labels.

use saphyr_parser::{Event, Parser};
use toml::de::{DeTable, DeValue};

/// The maximum size of a file, in bytes.
const FILE_BYTES_MAX: usize = 256 << 10;
/// Size limit for the key path of one value. The path is repeated for every value.
const PATH_BYTES_MAX: usize = 512;

/// Each value with its key path. The items of a list are joined by commas.
pub(crate) type Flat = Vec<(Vec<String>, String)>;

/// Why a file of Traefik can't be read. No message quotes a value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    #[error("it has more than {FILE_BYTES_MAX} bytes: split it")]
    TooLarge,
    #[error("it is not UTF-8 text")]
    NotText,
    #[error("it is a template: replace each `{{{{ … }}}}` with its value")]
    Template,
    #[error("its keys are too long or too deep")]
    TooDeep,
    #[error("it is neither valid TOML nor valid YAML (YAML error at line {line})")]
    Syntax { line: usize },
    #[error("line {line}: {why}")]
    Unsupported { line: usize, why: &'static str },
    #[error(
        "it has keys other than `http`, `tcp`, `udp` and `tls`: use the file of Traefik's file \
         provider, not Traefik's static configuration"
    )]
    StaticConfiguration,
    #[error("`{key}`: it is given twice")]
    Repeated { key: String },
}

/// Reads a file.
pub(crate) fn flatten(data: &[u8]) -> Result<Flat, FileError> {
    if data.len() > FILE_BYTES_MAX {
        return Err(FileError::TooLarge);
    }
    let text = str::from_utf8(data).map_err(|_| FileError::NotText)?;
    if text.lines().any(|line| line.contains("{{") && !line.trim_start().starts_with('#')) {
        return Err(FileError::Template);
    }
    let mut flat = Flat::new();
    match DeTable::parse(text) {
        Ok(table) => toml(&DeValue::Table(table.into_inner()), &mut Vec::new(), &mut flat)?,
        Err(_) => yaml(text, &mut flat)?,
    }
    Ok(flat)
}

fn add(flat: &mut Flat, path: &[String], value: &str) {
    match flat.last_mut() {
        Some((last, list)) if last == path => list.extend([",", value]),
        _ => flat.push((path.to_vec(), value.to_owned())),
    }
}

fn descend(path: &mut Vec<String>, name: &str) -> Result<(), FileError> {
    path.push(name.to_owned());
    let bytes: usize = path.iter().map(|name| name.len() + 1).sum();
    if bytes > PATH_BYTES_MAX { Err(FileError::TooDeep) } else { Ok(()) }
}

fn toml(value: &DeValue<'_>, path: &mut Vec<String>, flat: &mut Flat) -> Result<(), FileError> {
    match value {
        DeValue::Table(table) if table.is_empty() => add(flat, path, ""),
        DeValue::Table(table) => {
            for (name, value) in table {
                descend(path, name.get_ref())?;
                toml(value.get_ref(), path, flat)?;
                path.pop();
            }
        }
        DeValue::Array(items) => {
            items.iter().try_for_each(|item| toml(item.get_ref(), path, flat))?;
        }
        DeValue::String(text) => add(flat, path, text),
        DeValue::Integer(number) => add(flat, path, &number.to_string()),
        DeValue::Float(number) => add(flat, path, &number.to_string()),
        DeValue::Boolean(value) => add(flat, path, &value.to_string()),
        DeValue::Datetime(time) => add(flat, path, &time.to_string()),
    }
    Ok(())
}

/// A list or a mapping of YAML that has not ended yet.
enum Open {
    List,
    /// A mapping. If `has_key` is set, its current key is the last name in the path, and the next
    /// node is that key's value.
    Mapping {
        has_key: bool,
        is_empty: bool,
    },
}

fn yaml(text: &str, flat: &mut Flat) -> Result<(), FileError> {
    let mut open = Vec::new();
    let mut path = Vec::new();
    for event in Parser::new_from_str(text) {
        let (event, span) = event.map_err(|err| FileError::Syntax { line: err.marker().line() })?;
        let refused = |why| Err(FileError::Unsupported { line: span.start.line(), why });
        let ends_value = match (event, open.last_mut()) {
            (Event::Alias(_), _) => return refused("replace the YAML alias with its value"),
            (Event::Scalar(name, ..), Some(Open::Mapping { has_key: false, .. }))
                if name == "<<" =>
            {
                return refused("replace `<<` with the keys that it merges");
            }
            (
                Event::Scalar(name, ..),
                Some(Open::Mapping { has_key: has_key @ false, is_empty }),
            ) => {
                *has_key = true;
                *is_empty = false;
                descend(&mut path, &name)?;
                false
            }
            (Event::Scalar(..) | Event::SequenceStart(..), None)
            | (
                Event::SequenceStart(..) | Event::MappingStart(..),
                Some(Open::Mapping { has_key: false, .. }),
            ) => return refused("expected a YAML key such as `http:`, or valid TOML"),
            (Event::Scalar(value, ..), _) => {
                add(flat, &path, if value == "~" { "" } else { &value });
                true
            }
            (Event::SequenceStart(..), _) => {
                open.push(Open::List);
                false
            }
            (Event::MappingStart(..), _) => {
                open.push(Open::Mapping { has_key: false, is_empty: true });
                false
            }
            (Event::SequenceEnd | Event::MappingEnd, _) => {
                if let Some(Open::Mapping { is_empty: true, .. }) = open.pop() {
                    add(flat, &path, "");
                }
                true
            }
            _ => false,
        };
        if ends_value && let Some(Open::Mapping { has_key, .. }) = open.last_mut() {
            *has_key = false;
            path.pop();
        }
    }
    Ok(())
}
