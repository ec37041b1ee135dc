//! Protocol buffers without a schema: callers name fields by their numbers in BuildKit's `.proto` files.
//!
//! A message is read one level at a time, so no input causes recursion.

use bytes::{Buf as _, Bytes};
use shoal_model::Timestamp;
use std::collections::BTreeMap;

/// Fields on one level of a message.
const FIELDS_MAX: usize = 1 << 16;
const NUMBER: u64 = 0;
const FIXED_64: u64 = 1;
const BYTES: u64 = 2;
const FIXED_32: u64 = 5;

/// A `map<string, string>`.
pub type Attributes = BTreeMap<String, String>;

/// The bytes are not a valid message.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("a protobuf message is malformed, or has more than {FIELDS_MAX} fields")]
pub struct Malformed;

/// A message that was received. An absent field is zero or empty.
#[derive(Debug, Clone, Default)]
pub struct Message {
    numbers: Vec<(u64, u64)>,
    strings: Vec<(u64, Bytes)>,
}

impl Message {
    /// Splits one level into its fields.
    pub fn parse(mut input: Bytes) -> Result<Self, Malformed> {
        let mut message = Self::default();
        for _ in 0..=FIELDS_MAX {
            if input.is_empty() {
                return Ok(message);
            }
            let key = varint(&mut input)?;
            let length = match key & 7 {
                NUMBER => {
                    message.numbers.push((key >> 3, varint(&mut input)?));
                    continue;
                }
                BYTES => usize::try_from(varint(&mut input)?).map_err(|_| Malformed)?,
                FIXED_64 => 8,
                FIXED_32 => 4,
                _ => return Err(Malformed),
            };
            if length > input.len() {
                return Err(Malformed);
            }
            message.strings.push((key >> 3, input.split_to(length)));
        }
        Err(Malformed)
    }

    /// The last value of a varint field.
    pub fn number(&self, field: u64) -> u64 {
        self.numbers.iter().rfind(|(own, _)| *own == field).map_or(0, |(_, value)| *value)
    }

    /// A `bool` field.
    pub fn flag(&self, field: u64) -> bool {
        self.number(field) != 0
    }

    /// The values of a repeated field.
    pub fn all(&self, field: u64) -> impl DoubleEndedIterator<Item = &Bytes> {
        self.strings.iter().filter(move |(own, _)| *own == field).map(|(_, value)| value)
    }

    /// Whether a field of bytes, a string or a message is present, even if empty.
    pub fn has(&self, field: u64) -> bool {
        self.all(field).next().is_some()
    }

    /// The last value of a field of bytes.
    pub fn bytes(&self, field: u64) -> Bytes {
        self.all(field).next_back().cloned().unwrap_or_default()
    }

    /// A `string` field. Invalid UTF-8 is replaced.
    pub fn text(&self, field: u64) -> String {
        String::from_utf8_lossy(&self.bytes(field)).into_owned()
    }

    /// A repeated `string` field.
    pub fn texts(&self, field: u64) -> Vec<String> {
        self.all(field).map(|bytes| String::from_utf8_lossy(bytes).into_owned()).collect()
    }

    /// Parses a nested message.
    pub fn message(&self, field: u64) -> Result<Self, Malformed> {
        Self::parse(self.bytes(field))
    }

    /// Parses a repeated nested message.
    pub fn messages(&self, field: u64) -> Result<Vec<Self>, Malformed> {
        self.all(field).cloned().map(Self::parse).collect()
    }

    /// A `map<string, string>` field.
    pub fn map(&self, field: u64) -> Result<Attributes, Malformed> {
        Ok(self.messages(field)?.iter().map(|pair| (pair.text(1), pair.text(2))).collect())
    }
}

fn varint(input: &mut Bytes) -> Result<u64, Malformed> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = input.try_get_u8().map_err(|_| Malformed)?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(Malformed)
}

/// A message to send.
#[derive(Debug, Clone, Default)]
pub struct Encoded(pub Vec<u8>);

/// An empty message, to add fields to.
pub fn message() -> Encoded {
    Encoded::default()
}

impl Encoded {
    /// Adds a varint, unless it is zero.
    pub fn number(mut self, field: u64, value: u64) -> Self {
        if value != 0 {
            self.varint(field << 3 | NUMBER);
            self.varint(value);
        }
        self
    }

    /// Adds a `bool`, unless it is false.
    pub fn flag(self, field: u64, value: bool) -> Self {
        self.number(field, value.into())
    }

    /// Adds bytes, a string or a message.
    pub fn put(mut self, field: u64, value: impl AsRef<[u8]>) -> Self {
        self.append(field, value.as_ref());
        self
    }

    /// Adds a repeated field.
    pub fn each(self, field: u64, values: impl IntoIterator<Item: AsRef<[u8]>>) -> Self {
        values.into_iter().fold(self, |all, value| all.put(field, value))
    }

    /// Adds a map of strings or bytes.
    pub fn map(
        self,
        field: u64,
        pairs: impl IntoIterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>,
    ) -> Self {
        self.each(field, pairs.into_iter().map(|(key, value)| message().put(1, key).put(2, value)))
    }

    /// Adds a `google.protobuf.Timestamp`, if there is one.
    pub fn time(self, field: u64, time: Option<Timestamp>) -> Self {
        let parts = time.map(|Timestamp(nanos)| {
            let [seconds, rest] =
                [nanos.div_euclid(1_000_000_000), nanos.rem_euclid(1_000_000_000)];
            message().number(1, seconds.cast_unsigned()).number(2, rest.cast_unsigned())
        });
        self.each(field, parts)
    }

    fn append(&mut self, field: u64, value: &[u8]) {
        self.varint(field << 3 | BYTES);
        self.varint(value.len() as u64);
        self.0.extend_from_slice(value);
    }

    fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
    }
}

impl AsRef<[u8]> for Encoded {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_examples_of_the_encoding_guide_are_written_and_read() {
        let written = message().number(1, 150).put(2, "testing").put(3, message().number(1, !0));
        assert!(written.0.starts_with(b"\x08\x96\x01\x12\x07testing\x1a\x0b\x08\xff"));
        let read = Message::parse(written.0.into()).unwrap();
        assert_eq!((read.number(1), read.text(2), read.number(9)), (150, "testing".to_owned(), 0));
        assert_eq!(read.message(3).unwrap().number(1), u64::MAX);
    }

    #[test]
    fn damaged_and_endless_messages_are_refused() {
        let huge = b"\x12\xff\xff\xff\xff\xff\xff\xff\xff\x7f";
        let many = b"\x08\x01".repeat(FIELDS_MAX + 1);
        for input in [&b"\x08"[..], b"\x12\x02a", b"\x0b", b"\x0d123", &[0x88; 12], huge, &many] {
            assert_eq!(Message::parse(input.to_vec().into()).err(), Some(Malformed), "{input:.9?}");
        }
    }
}
