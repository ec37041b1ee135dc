//! Stores the commands of one entry in a single buffer. The log, the messages to other members and
//! the disk then handle one object, however many commands there are.

use bytes::Bytes;
use serde::de::{DeserializeSeed, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::sync::Arc;

/// Encoded [`shoal_model::store::command::Command`]s, applied in order. Clones share them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Commands {
    /// The encoded commands, one after the other.
    bytes: Bytes,
    /// The offset in `bytes` at which each command ends.
    ends: Arc<[usize]>,
}

impl Commands {
    /// Copies commands into a single buffer.
    pub(crate) fn gather<'a>(commands: impl Iterator<Item = &'a [u8]> + Clone) -> Self {
        let mut gathered = CommandBuffer {
            bytes: Vec::with_capacity(commands.clone().map(<[u8]>::len).sum()),
            ends: Vec::new(),
        };
        commands.for_each(|command| gathered.push(command));
        gathered.finish()
    }

    /// Iterates over the commands.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        let mut start = 0;
        self.ends.iter().map(move |&end| {
            let command = &self.bytes[start..end];
            start = end;
            command
        })
    }

    /// Returns the number of commands.
    pub(crate) fn count(&self) -> usize {
        self.ends.len()
    }

    /// Returns the total size of the commands in bytes.
    pub(crate) fn bytes_len(&self) -> usize {
        self.bytes.len()
    }

    /// The command, if there is just one.
    pub(crate) fn single(&self) -> Option<&Bytes> {
        (self.ends.len() == 1).then_some(&self.bytes)
    }
}

impl From<Bytes> for Commands {
    fn from(command: Bytes) -> Self {
        Self { ends: Arc::new([command.len()]), bytes: command }
    }
}

#[derive(Default)]
struct CommandBuffer {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl CommandBuffer {
    fn push(&mut self, command: &[u8]) {
        self.bytes.extend_from_slice(command);
        self.ends.push(self.bytes.len());
    }

    fn finish(self) -> Commands {
        Commands {
            // The log keeps commands for a long time, so the spare capacity is freed.
            bytes: self.bytes.into_boxed_slice().into(),
            ends: self.ends.into(),
        }
    }
}

/// The commands are serialised as a sequence of byte strings.
impl Serialize for Commands {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        /// Serialises as a byte string. A plain slice would be serialised as a sequence of numbers.
        struct ByteString<'a>(&'a [u8]);

        impl Serialize for ByteString<'_> {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_bytes(self.0)
            }
        }

        serializer.collect_seq(self.iter().map(ByteString))
    }
}

impl<'de> Deserialize<'de> for Commands {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Sequence;

        impl<'de> Visitor<'de> for Sequence {
            type Value = Commands;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a sequence of commands")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Commands, A::Error> {
                let mut gathered = CommandBuffer::default();
                while let Some(()) = seq.next_element_seed(Next(&mut gathered))? {}
                Ok(gathered.finish())
            }
        }

        deserializer.deserialize_seq(Sequence)
    }
}

/// Deserialises one command and appends it to the buffer.
struct Next<'a>(&'a mut CommandBuffer);

impl<'de> DeserializeSeed<'de> for Next<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_bytes(self)
    }
}

impl Visitor<'_> for Next<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the bytes of a command")
    }

    fn visit_bytes<E: serde::de::Error>(self, command: &[u8]) -> Result<(), E> {
        self.0.push(command);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use shoal_model::codec;

    proptest! {
        #[test]
        fn commands_are_written_as_a_sequence_of_byte_strings(
            commands in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..40), 0..20)
        ) {
            let gathered = Commands::gather(commands.iter().map(Vec::as_slice));
            prop_assert_eq!(gathered.iter().collect::<Vec<_>>(), commands.iter().collect::<Vec<_>>());
            let plain: Vec<Bytes> = commands.into_iter().map(Bytes::from).collect();
            let encoded = codec::encode(&gathered).unwrap();
            prop_assert_eq!(&encoded, &codec::encode(&plain).unwrap());
            prop_assert_eq!(codec::decode::<Commands>(&encoded).unwrap(), gathered);
        }
    }
}
