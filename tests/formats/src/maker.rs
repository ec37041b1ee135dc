//! Generates sample values of any type, by acting as the deserializer for its `Deserialize`
//! implementation.

use crate::layout::{Kind, Layout};
use serde::de::value::{Error, U32Deserializer};
use serde::de::{self, DeserializeOwned, DeserializeSeed, Visitor};
use serde::{Deserializer, Serialize};
use shoal_model::codec::{FORMAT_PLAIN, encode, plain, with_all_fields};
use std::collections::{BTreeMap, BTreeSet};

/// Types that parse a string get the first of these that they accept.
const TEXTS: [&str; 4] = [
    "x",
    "host-port",
    "abababababababababababababababababababababababababababababababab",
    "sha256:abababababababababababababababababababababababababababababababab",
];

/// All variants of a message count as covered once this many consecutive values have added no new
/// variant.
const TRIES_MAX: usize = 500;
/// Below this depth lists and options are empty, so that recursive types end.
const DEPTH_MAX: usize = 24;

/// Returns encoded values that together cover every variant and added field that `maker` has not
/// generated yet.
pub(crate) fn samples<T: Serialize + DeserializeOwned>(maker: &mut Maker) -> Vec<Vec<u8>> {
    let mut samples = Vec::new();
    let mut tries = 0;
    while tries < TRIES_MAX {
        tries += 1;
        maker.used.clear();
        match with_all_fields(|| T::deserialize(&mut *maker)) {
            Ok(value) => {
                let bytes = encode(&value).expect("a sample is small");
                let mut tags = tags(&bytes);
                let is_new = !maker.used.is_subset(&maker.shown) || !tags.is_subset(&maker.tags);
                if samples.is_empty() || is_new {
                    samples.push(bytes);
                    maker.shown.append(&mut maker.used);
                    maker.tags.append(&mut tags);
                    tries = 0;
                }
            }
            Err(err) => {
                let choice = maker.texts.entry(maker.last_text).or_default();
                *choice += 1;
                assert!(*choice < TEXTS.len(), "no text suits {:?}: {err}", maker.last_text);
            }
        }
    }
    samples
}

/// The level and the number of an added field.
type Tag = (u32, u32);

/// The added fields that are set in an encoded value.
fn tags(bytes: &[u8]) -> BTreeSet<Tag> {
    if bytes[0] == FORMAT_PLAIN {
        return BTreeSet::new();
    }
    let sections = plain::decode_prefix::<Vec<(Tag, bool, Vec<u8>)>>(&bytes[1..]);
    sections.expect("sections follow the format").0.into_iter().map(|(tag, ..)| tag).collect()
}

/// A type's name, and the index of one of its fields or variants.
type Site = (&'static str, usize);

/// Generates values in which every option is set and every list has one item. Enums cycle through
/// their variants.
#[derive(Default)]
pub(crate) struct Maker {
    /// The layouts of all types that the maker has met.
    pub(crate) layouts: BTreeSet<Layout>,
    depth: usize,
    number: u8,
    field: Site,
    /// The field that was last given a text, and which of [`TEXTS`] each field gets.
    last_text: Site,
    texts: BTreeMap<Site, usize>,
    turns: BTreeMap<&'static str, usize>,
    /// The variants in the current value, and in the samples so far.
    used: BTreeSet<Site>,
    shown: BTreeSet<Site>,
    /// The added fields that are set in the samples so far.
    tags: BTreeSet<Tag>,
    /// The last value of each field that is a flag.
    flags: BTreeMap<Site, bool>,
}

impl Maker {
    /// The next sample number. Consecutive numbers differ, and all are valid as a network's prefix
    /// length.
    fn number(&mut self) -> u8 {
        self.number = self.number % 30 + 1;
        self.number
    }

    fn fields<'de, V: Visitor<'de>>(
        &mut self,
        of: Option<&'static str>,
        count: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.depth += 1;
        let made = visitor.visit_seq(Items { maker: self, of, left: count });
        self.depth -= 1;
        made
    }

    fn list_length(&self) -> usize {
        usize::from(self.depth < DEPTH_MAX)
    }
}

impl<'de> Deserializer<'de> for &mut Maker {
    type Error = Error;

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u8(self.number())
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let first = self.number().is_multiple_of(2);
        visitor
            .visit_bool(*self.flags.entry(self.field).and_modify(|it| *it = !*it).or_insert(first))
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.last_text = self.field;
        visitor.visit_str(TEXTS[self.texts.get(&self.field).copied().unwrap_or(0)])
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bytes(&[self.number(); 16])
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.list_length() == 0 { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.fields(None, self.list_length(), visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        count: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.fields(None, count, visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        count: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.fields(Some(name), count, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(Items { left: self.list_length(), of: None, maker: self })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.layouts.insert(Layout::new(Kind::Struct, name, fields));
        self.fields(Some(name), fields.len(), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.layouts.insert(Layout::new(Kind::Enum, name, variants));
        // Two enums may have the same name, so the type of serde's `Visitor` identifies the enum
        // instead.
        let name = std::any::type_name::<V>();
        let turn = self.turns.entry(name).or_default();
        *turn += 1;
        self.field = (name, *turn % variants.len());
        self.used.insert(self.field);
        visitor.visit_enum(self)
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char identifier ignored_any
    }
}

impl<'de> de::EnumAccess<'de> for &mut Maker {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let number =
            U32Deserializer::<Error>::new(u32::try_from(self.field.1).expect("few variants"));
        Ok((seed.deserialize(number)?, self))
    }
}

impl<'de> de::VariantAccess<'de> for &mut Maker {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, count: usize, visitor: V) -> Result<V::Value, Error> {
        self.fields(Some(std::any::type_name::<V>()), count, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.layouts.insert(Layout::new(Kind::Struct, "variant", fields));
        self.tuple_variant(fields.len(), visitor)
    }
}

struct Items<'a> {
    maker: &'a mut Maker,
    /// The type whose fields these are. The items of a list belong to the field that holds it.
    of: Option<&'static str>,
    left: usize,
}

impl<'de> de::SeqAccess<'de> for Items<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        if let Some(name) = self.of {
            self.maker.field = (name, left);
        }
        seed.deserialize(&mut *self.maker).map(Some)
    }
}

impl<'de> de::MapAccess<'de> for Items<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.maker)
    }
}
