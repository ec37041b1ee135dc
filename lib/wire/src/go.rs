//! Reads JSON by the rules of Go's `encoding/json`, which Docker's clients and daemon rely on.
//!
//! Names of fields match without regard to case. A field that is `null` counts as absent, so
//! structs need `#[serde(default)]`. In a list or a map, `null` is the zero value. The names of a
//! unit enum match without regard to case, and with `_` for `-`.
//!
//! `#[serde(flatten)]` and untagged enums buffer their input, so none of these rules holds inside
//! them.

use serde::de::value::StrDeserializer;
use serde::de::{self, DeserializeOwned, DeserializeSeed, Expected, Unexpected, Visitor};
use serde_json::{Map, Value};
use std::cell::RefCell;
use std::fmt;

/// The maximum number of unknown fields that are reported for one document.
const UNKNOWN_MAX: usize = 32;
/// Maximum characters in a reported field path, since the sender controls its length.
const PATH_CHARS_MAX: usize = 200;

/// A decoded value, and the document's unknown fields.
#[derive(Debug)]
pub struct Decoded<T> {
    pub value: T,
    /// The paths of the first 32 fields that `T` does not have and that are not [zero](is_zero).
    pub unknown: Vec<String>,
}

/// The error for a JSON document that does not match the expected type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid `{}`: {reason}", path.as_deref().unwrap_or("body"))]
pub struct DecodeError {
    /// The field, as in `Mounts[0].Source`. `None` is the whole document.
    pub path: Option<String>,
    pub reason: String,
}

/// Reads a `T` from a document.
///
/// # Errors
/// A field has the wrong type or is out of range.
pub fn decode<T: DeserializeOwned>(document: Value) -> Result<Decoded<T>, DecodeError> {
    let unknown = RefCell::default();
    let at = Position { path: &Path::Root, unknown: &unknown };
    let value = T::deserialize(Reader { value: document, at })?;
    Ok(Decoded { value, unknown: unknown.into_inner() })
}

/// Whether `value` is a zero value, which Go writes for a field that is not set.
pub fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(value) => !value,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(map) => map.values().all(is_zero),
    }
}

/// For `skip_serializing_if`: Go's `omitempty`.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Returns `None` for an empty value, to match Go, which writes `null` for a nil list or map.
pub fn non_empty<T: Default + PartialEq>(value: T) -> Option<T> {
    (!is_default(&value)).then_some(value)
}

/// For `deserialize_with`: accepts a list of strings, or a single string, which Docker treats as a
/// one-element list.
pub(crate) fn command<'de, D: de::Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<String>>, D::Error> {
    match de::Deserialize::deserialize(deserializer)? {
        Value::String(word) => Ok(Some(vec![word])),
        words => decode(words).map(|it| it.value).map_err(|err| de::Error::custom(err.reason)),
    }
}

impl de::Error for DecodeError {
    fn custom<T: fmt::Display>(reason: T) -> Self {
        Self { path: None, reason: reason.to_string() }
    }

    fn invalid_value(found: Unexpected, expected: &dyn Expected) -> Self {
        match found {
            Unexpected::Signed(number) => Self::custom(format!("{number} is out of range")),
            Unexpected::Unsigned(number) => Self::custom(format!("{number} is out of range")),
            _ => Self::custom(format!("expected {expected}, found {found}")),
        }
    }

    fn unknown_variant(found: &str, expected: &'static [&'static str]) -> Self {
        let known: Vec<_> = expected.iter().copied().filter(|name| !name.is_empty()).collect();
        Self::custom(format!("`{found}`: expected one of {}", known.join(", ")))
    }
}

/// The path from the document root to a value. It is formatted as text only when a message needs
/// it.
enum Path<'a> {
    Root,
    Field(&'a Path<'a>, &'a str),
    Item(&'a Path<'a>, usize),
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root => Ok(()),
            Self::Field(Self::Root, name) => write!(f, "{name:.PATH_CHARS_MAX$}"),
            Self::Field(parent, name) => write!(f, "{parent}.{name:.PATH_CHARS_MAX$}"),
            Self::Item(parent, index) => write!(f, "{parent}[{index}]"),
        }
    }
}

#[derive(Clone, Copy)]
struct Position<'a> {
    path: &'a Path<'a>,
    unknown: &'a RefCell<Vec<String>>,
}

impl Position<'_> {
    /// Reads the value at `path`. An error keeps the path of the innermost value that failed.
    fn read<'de, S: DeserializeSeed<'de>>(
        self,
        path: &Path,
        value: Value,
        seed: S,
    ) -> Result<S::Value, DecodeError> {
        let reader = Reader { value, at: Position { path, unknown: self.unknown } };
        seed.deserialize(reader).map_err(|err| locate(err, path))
    }

    /// Returns the non-null fields of `object` that match one of `names`, spelled as in `names`.
    /// Unknown fields are reported.
    fn known_fields(self, mut object: Map<String, Value>, names: &[&str]) -> Map<String, Value> {
        object.retain(|_, value| !value.is_null());
        let others: Vec<_> =
            object.keys().filter(|key| !names.contains(&key.as_str())).cloned().collect();
        for key in others {
            let Some(value) = object.remove(&key) else { continue };
            let mut unknown = self.unknown.borrow_mut();
            match names.iter().find(|name| name.eq_ignore_ascii_case(&key)) {
                // The exact spelling wins over any other.
                Some(name) if !object.contains_key(*name) => {
                    object.insert((*name).to_owned(), value);
                }
                _ if is_zero(&value) || unknown.len() >= UNKNOWN_MAX => {}
                _ => unknown.push(Path::Field(self.path, &key).to_string()),
            }
        }
        object
    }
}

fn locate(mut err: DecodeError, path: &Path) -> DecodeError {
    err.path.get_or_insert_with(|| path.to_string());
    err
}

fn wrong_type(expected: &str, found: &Value) -> DecodeError {
    let found = match found {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    };
    de::Error::custom(format!("expected {expected}, found {found}"))
}

fn into_object(value: Value) -> Result<Map<String, Value>, DecodeError> {
    match value {
        Value::Object(object) => Ok(object),
        Value::Null => Ok(Map::new()),
        other => Err(wrong_type("an object", &other)),
    }
}

struct Reader<'a> {
    value: Value,
    at: Position<'a>,
}

impl Reader<'_> {
    fn integer<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        match (self.value.as_u64(), self.value.as_i64()) {
            (Some(number), _) => visitor.visit_u64(number),
            (None, Some(number)) => visitor.visit_i64(number),
            (None, None) if self.value.is_null() => visitor.visit_u64(0),
            (None, None) => Err(wrong_type("a whole number", &self.value)),
        }
    }

    fn float<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        let number = self.value.as_f64().or(self.value.is_null().then_some(0.0));
        visitor.visit_f64(number.ok_or_else(|| wrong_type("a number", &self.value))?)
    }
}

/// Lets several methods of a `Deserializer` share one body.
macro_rules! forward {
    ($target:ident: $($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
            self.$target(visitor)
        }
    )*};
}

impl<'de> de::Deserializer<'de> for Reader<'_> {
    type Error = DecodeError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        match &self.value {
            Value::Null => visitor.visit_unit(),
            Value::Bool(value) => visitor.visit_bool(*value),
            Value::Number(number) if number.is_f64() => self.float(visitor),
            Value::Number(_) => self.integer(visitor),
            Value::String(_) => self.deserialize_string(visitor),
            Value::Array(_) => self.deserialize_seq(visitor),
            Value::Object(_) => self.deserialize_map(visitor),
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        let value = self.value.as_bool().or(self.value.is_null().then_some(false));
        visitor.visit_bool(value.ok_or_else(|| wrong_type("true or false", &self.value))?)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        match self.value {
            Value::String(text) => visitor.visit_string(text),
            Value::Null => visitor.visit_str(""),
            other => Err(wrong_type("a string", &other)),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        if self.value.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        let items = match self.value {
            Value::Array(items) => items,
            Value::Null => Vec::new(),
            other => return Err(wrong_type("a list", &other)),
        };
        visitor.visit_seq(Items { items: items.into_iter().enumerate(), at: self.at })
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        let entries = into_object(self.value)?.into_iter();
        visitor.visit_map(Entries { entries, current: Default::default(), at: self.at })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        let known = self.at.known_fields(into_object(self.value)?, names);
        Reader { value: Value::Object(known), at: self.at }.deserialize_map(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        let text = match &self.value {
            Value::String(text) => text.as_str(),
            Value::Null => "",
            Value::Object(_) => {
                let read = self.value.deserialize_enum(name, variants, visitor);
                return read.map_err(de::Error::custom);
            }
            other => return Err(wrong_type("a string", other)),
        };
        visitor.visit_enum(StrDeserializer::new(variant_named(text, variants)))
    }

    forward!(integer: deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64);
    forward!(integer: deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64);
    forward!(float: deserialize_f32 deserialize_f64);
    forward!(deserialize_string: deserialize_str);

    serde::forward_to_deserialize_any! {
        char bytes byte_buf unit unit_struct tuple tuple_struct identifier ignored_any
    }
}

/// Returns the variant name that matches `text`, or `text` itself if none does.
fn variant_named<'a>(text: &'a str, variants: &[&'a str]) -> &'a str {
    let wanted = text.replace('_', "-");
    let found = variants.iter().find(|name| name.replace('_', "-").eq_ignore_ascii_case(&wanted));
    found.copied().unwrap_or(text)
}

struct Items<'a> {
    items: std::iter::Enumerate<std::vec::IntoIter<Value>>,
    at: Position<'a>,
}

impl<'de> de::SeqAccess<'de> for Items<'_> {
    type Error = DecodeError;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, DecodeError> {
        let Some((index, item)) = self.items.next() else { return Ok(None) };
        self.at.read(&Path::Item(self.at.path, index), item, seed).map(Some)
    }
}

struct Entries<'a> {
    entries: serde_json::map::IntoIter,
    /// The entry whose key was read last.
    current: (String, Value),
    at: Position<'a>,
}

impl<'de> de::MapAccess<'de> for Entries<'_> {
    type Error = DecodeError;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, DecodeError> {
        let Some(entry) = self.entries.next() else { return Ok(None) };
        self.current = entry;
        seed.deserialize(StrDeserializer::new(&self.current.0)).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<S::Value, DecodeError> {
        let (key, value) = std::mem::take(&mut self.current);
        self.at.read(&Path::Field(self.at.path, &key), value, seed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;
    use serde_json::json;

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(default, rename_all = "PascalCase")]
    struct Example {
        name: String,
        port: u16,
        order: Option<Order>,
        args: Vec<String>,
        children: Vec<Example>,
    }

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    enum Order {
        StopFirst,
    }

    #[test]
    fn case_and_null_do_not_matter() {
        let document = json!({"NAME": "a", "Port": null, "order": "Stop_First", "Args": [null]});
        let decoded = decode::<Example>(document).unwrap();
        let name = "a".into();
        let order = Some(Order::StopFirst);
        let args = vec![String::new()];
        assert_eq!(decoded.value, Example { name, order, args, ..Example::default() });
        assert_eq!(decoded.unknown, [""; 0]);
    }

    #[test]
    fn unknown_fields_are_reported_unless_they_are_zero() {
        let document =
            json!({"Children": [{"New": 1, "Unset": {"A": ""}}], "Name": "a", "name": "b"});
        let decoded = decode::<Example>(document).unwrap();
        assert_eq!(decoded.value.name, "a");
        assert_eq!(decoded.unknown, ["name", "Children[0].New"]);
    }

    #[test]
    fn errors_name_the_field() {
        let check = |document, expected: &str| {
            assert_eq!(decode::<Example>(document).unwrap_err().to_string(), expected);
        };
        check(json!([]), "invalid `body`: expected an object, found a list");
        check(json!({"port": -1}), "invalid `Port`: -1 is out of range");
        check(json!({"Order": "x"}), "invalid `Order`: `x`: expected one of stop-first");
        check(
            json!({"Children": [{"Args": [1]}]}),
            "invalid `Children[0].Args[0]`: expected a string, found a number",
        );
    }
}
