//! Compatibility tests between readers and writers of different feature levels.

use super::*;
use crate::messages::session;
use crate::store::command;
use crate::{Service, Task};
use proptest::prelude::*;
use serde::Deserialize;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Level1 {
    id: u8,
    children: Vec<Self>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Level2 {
    id: u8,
    #[serde(with = "Added::<2, 1>")]
    spares: Vec<Self>,
    children: Vec<Self>,
}

/// A recursive test type, which nests newer fields inside older ones and older fields inside newer
/// ones.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Level3 {
    #[serde(with = "Added::<3, 1>")]
    guests: Vec<Self>,
    id: u8,
    #[serde(with = "Added::<2, 1>")]
    spares: Vec<Self>,
    children: Vec<Self>,
    #[serde(with = "Setting::<3, 2>")]
    owner: String,
}

proptest! {
    #[test]
    fn older_readers_see_the_fields_that_they_have(tree in trees()) {
        let bytes = encode(&tree).unwrap();
        prop_assert_eq!(decode::<Level1>(&bytes).unwrap(), level1(&tree));
        prop_assert_eq!(decode::<Level2>(&bytes).unwrap(), level2(&tree));
        prop_assert_eq!(decode::<Level3>(&bytes).unwrap(), tree);
    }

    #[test]
    fn writing_at_a_level_gives_the_bytes_of_that_version(tree in trees()) {
        prop_assert_eq!(encode_at(1, &tree).unwrap(), encode(&level1(&tree)).unwrap());
        prop_assert_eq!(encode_at(2, &tree).unwrap(), encode(&level2(&tree)).unwrap());
    }

    #[test]
    fn newer_readers_fill_in_defaults(tree in trees()) {
        for older in [encode(&level1(&tree)).unwrap(), encode(&level2(&tree)).unwrap()] {
            prop_assert_eq!(encode(&decode::<Level3>(&older).unwrap()).unwrap(), older);
        }
    }

    #[test]
    fn damaged_sections_are_an_error_or_a_value(tree in trees(), at: usize, byte: u8) {
        let mut bytes = encode(&tree).unwrap();
        let at = at % bytes.len();
        bytes[at] = byte;
        drop(decode::<Level3>(&bytes));
    }

    #[test]
    fn hostile_bytes_are_an_error_or_a_value(
        format in FORMAT_PLAIN..=FORMAT_SECTIONS,
        mut bytes in proptest::collection::vec(any::<u8>(), 0..512),
    ) {
        bytes.insert(0, format);
        drop(decode::<Task>(&bytes));
        drop(decode::<Service>(&bytes));
        drop(decode::<command::Command>(&bytes));
        drop(decode::<session::NodeMessage>(&bytes));
    }
}

#[test]
fn a_setting_is_never_dropped() {
    let value = Level3 { id: 7, owner: "x".to_owned(), ..Level3::default() };
    let bytes = encode(&value).unwrap();
    assert_eq!(bytes, [FORMAT_SECTIONS, 1, 3, 2, 1, 3, 1, 1, b'x', 7, 0], "the format is frozen");
    assert!(matches!(decode::<Level2>(&bytes), Err(CodecError::NeedsLevel { level: 3 })));
    assert!(matches!(encode_at(2, &value), Err(CodecError::NeedsLevel { level: 3 })));
    assert_eq!(decode::<Level3>(&bytes).unwrap(), value);
}

#[test]
fn unknown_version_is_named() {
    let error = decode::<u32>(&[200, 1]).unwrap_err();
    assert_eq!(error.to_string(), "format version 200 is not supported by this binary");
    assert!(matches!(decode::<u32>(&[2, 1]), Err(CodecError::Obsolete { found: 2 })));
}

#[test]
fn trailing_bytes_are_refused() {
    assert!(matches!(
        decode::<u32>(&[FORMAT_PLAIN, 7, 0]),
        Err(CodecError::TrailingBytes { count: 1 })
    ));
}

fn trees() -> impl Strategy<Value = Level3> {
    let leaf = any::<u8>().prop_map(|id| Level3 { id, ..Level3::default() });
    leaf.prop_recursive(4, 32, 3, |tree| {
        let some = || proptest::collection::vec(tree.clone(), 0..3);
        (any::<u8>(), some(), some(), some()).prop_map(|(id, guests, spares, children)| Level3 {
            guests,
            id,
            spares,
            children,
            owner: String::new(),
        })
    })
}

fn level1(tree: &Level3) -> Level1 {
    Level1 { id: tree.id, children: tree.children.iter().map(level1).collect() }
}

fn level2(tree: &Level3) -> Level2 {
    let each = |trees: &[Level3]| trees.iter().map(level2).collect();
    Level2 { id: tree.id, spares: each(&tree.spares), children: each(&tree.children) }
}

#[test]
fn a_small_message_does_not_become_a_huge_value() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Lists {
        plain: Vec<String>,
        #[serde(default, with = "Added::<3, 1>")]
        added: Vec<String>,
    }
    let empties = || vec![String::new(); 100_000];
    let least = 100_000 * size_of::<String>();
    for lists in [
        Lists { plain: empties(), added: Vec::new() },
        Lists { plain: Vec::new(), added: empties() },
    ] {
        let bytes = encode(&lists).unwrap();
        assert!(decode_within::<Lists>(least, &bytes).is_err());
        let (_, taken) = decode_within::<Lists>(least * 4, &bytes).unwrap();
        assert!(taken > least);
        decode::<Lists>(&bytes).unwrap();
    }
}

#[test]
fn a_map_that_claims_billions_of_entries_is_an_error() {
    let bytes = encode(&(crate::Version(0), u64::MAX / 2)).unwrap();
    assert!(matches!(
        decode::<crate::messages::netstate::NetState>(&bytes),
        Err(CodecError::Decode(_))
    ));
}
