//! The bytes that each release wrote, and the check that this version still reads and writes them.
//!
//! Each release has a directory beside `src`. `SHOAL_UPDATE_GOLDEN=1` adds the files that the
//! workspace's version lacks, and never changes one. See docs/explanations/formats.md.

mod layout;
mod maker;
#[cfg(test)]
mod model;

use layout::Layout;
use maker::Maker;
use serde::Serialize;
use serde::de::DeserializeOwned;
use shoal_model::codec::{decode, encode};
use std::path::{Path, PathBuf};

const ADVICE: &str = "see docs/explanations/formats.md";

/// A type that is written to disk or sent to another node.
pub struct Message {
    name: &'static str,
    /// Decodes the bytes and encodes the value again.
    again: fn(&[u8]) -> Option<Vec<u8>>,
    samples: fn(&mut Maker) -> Vec<Vec<u8>>,
}

/// Describes the type `T`. `name` labels its samples in the golden files.
pub const fn message<T: Serialize + DeserializeOwned>(name: &'static str) -> Message {
    let again = |bytes: &[u8]| encode(&decode::<T>(bytes).ok()?).ok();
    Message { name, again, samples: maker::samples::<T> }
}

/// Returns sample values that together cover every variant of `T` and of its nested types.
///
/// # Panics
/// If `T` does not read what it writes.
pub fn samples<T: Serialize + DeserializeOwned>() -> Vec<T> {
    let all = maker::samples::<T>(&mut Maker::default());
    all.iter().map(|bytes| decode(bytes).expect("a sample can be read")).collect()
}

/// Compares `messages` with the file `GROUP.txt` of every release that has one.
///
/// # Panics
/// If a released sample is not read and written unchanged, or a field or variant has moved.
pub fn check(group: &str, messages: &[Message]) {
    // Variants that several messages share are shown once.
    let mut maker = Maker::default();
    let mut today = String::new();
    for message in messages {
        for bytes in (message.samples)(&mut maker) {
            today += &format!("{} {}\n", message.name, hex::encode(bytes));
        }
    }
    today.extend(maker.layouts.iter().map(|layout| format!("{layout}\n")));
    let name = format!("{group}.txt");
    if let Some(path) = missing(&name) {
        std::fs::write(path, today).expect("the release's directory is writable");
    }
    for path in released(&name) {
        let text = std::fs::read_to_string(&path).expect("samples are text");
        for line in text.lines() {
            let is_kept = match Layout::parse(line) {
                Some(released) => maker.layouts.iter().any(|layout| layout.extends(&released)),
                None => is_unchanged(line, messages).unwrap_or(false),
            };
            assert!(is_kept, "`{line:.200}` of `{}` no longer holds: {ADVICE}", path.display());
        }
    }
}

fn is_unchanged(sample: &str, messages: &[Message]) -> Option<bool> {
    let (name, bytes) = sample.split_once(' ')?;
    let message = messages.iter().find(|message| message.name == name)?;
    let bytes = hex::decode(bytes).ok()?;
    Some((message.again)(&bytes)? == bytes)
}

/// Returns the path of this version's golden file `name`, if that file has yet to be written.
///
/// # Panics
/// If the file is missing, and `SHOAL_UPDATE_GOLDEN` is not set.
pub fn missing(name: &str) -> Option<PathBuf> {
    let release = Path::new(env!("CARGO_MANIFEST_DIR")).join(env!("CARGO_PKG_VERSION"));
    let path = release.join(name);
    if path.exists() {
        return None;
    }
    let is_asked = std::env::var_os("SHOAL_UPDATE_GOLDEN").is_some();
    assert!(is_asked, "`{}` is missing; SHOAL_UPDATE_GOLDEN=1 writes it", path.display());
    std::fs::create_dir_all(release).expect("the checkout is writable");
    Some(path)
}

/// Returns the path of the golden file `name` in each release that has one.
pub fn released(name: &str) -> Vec<PathBuf> {
    let directories =
        std::fs::read_dir(env!("CARGO_MANIFEST_DIR")).expect("the checkout is readable");
    directories
        .flatten()
        .map(|directory| directory.path().join(name))
        .filter(|path| path.exists())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;
    use shoal_model::codec::Added;

    #[derive(Serialize, Deserialize)]
    struct Record<const NUMBER: u32> {
        old: u8,
        #[serde(default, with = "Added::<9, NUMBER>")]
        added: bool,
    }

    #[test]
    fn samples_notice_that_an_added_field_has_changed_its_tag() {
        let released = maker::samples::<Record<1>>(&mut Maker::default());
        let keeps = |now: Message| released.iter().all(|it| (now.again)(it).as_ref() == Some(it));
        assert!(keeps(message::<Record<1>>("Record")));
        assert!(!keeps(message::<Record<2>>("Record")));
    }
}
