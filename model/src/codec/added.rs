//! Fields that were added to a type after [the baseline](crate::cluster::level::BASELINE).
//!
//! bincode is positional, so an added field is not encoded inline. Instead, all its occurrences in
//! a value are written, in order, to a *section* with the field's tag. A reader that knows the
//! field visits the same occurrences in the same order. A reader that does not know it leaves the
//! section unread. A section is omitted when every occurrence has its default.
//!
//! serde can't pass state to a field, so the sections of the value in progress are thread-local.

use super::bytes;
use serde::de::{DeserializeOwned, Error as _};
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::cell::RefCell;

/// For `#[serde(default, with = "Added::<LEVEL, NUMBER>")]`: a field that an older reader may
/// ignore. It is not stored until the cluster has reached `LEVEL`.
///
/// `NUMBER` numbers the fields added in `LEVEL`, across all types. A new tag must be higher than
/// all others. The field's default must match how older versions behave without the field.
pub type Added<const LEVEL: u32, const NUMBER: u32> = Field<LEVEL, NUMBER, false>;

/// As [`Added`], for a user's setting, which must never be ignored. Any value but the default is an
/// error below `LEVEL`.
pub type Setting<const LEVEL: u32, const NUMBER: u32> = Field<LEVEL, NUMBER, true>;

/// The implementation of [`Added`] and [`Setting`].
#[derive(Debug)]
pub struct Field<const LEVEL: u32, const NUMBER: u32, const CRITICAL: bool>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Tag {
    level: u32,
    number: u32,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Section {
    tag: Tag,
    /// As in X.509: a reader that does not know the tag must refuse the value.
    critical: bool,
    /// One `Option` for each occurrence; `None` is the default.
    bytes: Vec<u8>,
    #[serde(skip)]
    bytes_read: usize,
    /// Whether any occurrence of the field differs from the default.
    #[serde(skip)]
    filled: bool,
}

/// The state of one encode or decode call.
#[derive(Debug, Default)]
pub(super) struct Pass {
    pub(super) sections: Vec<Section>,
    /// Fields above this level are not written.
    level_max: u32,
    /// The highest level of a setting that could not be written.
    pub(super) level_needed: Option<u32>,
    /// The added field that is being encoded or decoded. Older fields inside it are positional,
    /// because a reader that skips the outer field must not find their occurrences in their
    /// sections.
    inside: Option<Tag>,
}

enum Route {
    Absent,
    Positional,
    Section { outer: Option<Tag> },
}

thread_local! {
    static PASS: RefCell<Option<Pass>> = const { RefCell::new(None) };
}

impl Pass {
    /// Starts a pass (one encode or decode call) on this thread, and returns the outer pass that it
    /// interrupts, if any.
    pub(super) fn begin(sections: Vec<Section>, level_max: u32) -> Option<Self> {
        PASS.replace(Some(Self { sections, level_max, level_needed: None, inside: None }))
    }

    pub(super) fn end(interrupted: Option<Self>) -> Self {
        PASS.replace(interrupted).unwrap_or_default()
    }

    /// The sections that have to be written.
    pub(super) fn into_filled(mut self) -> Vec<Section> {
        self.sections.retain(|section| section.filled);
        self.sections
    }

    /// The highest level of a setting that the reader does not know.
    pub(super) fn unread_setting(&self) -> Option<u32> {
        let unread =
            self.sections.iter().filter(|section| section.critical && section.bytes_read == 0);
        unread.map(|section| section.tag.level).max()
    }

    /// The number of unread bytes in the sections that the reader knows.
    pub(super) fn bytes_left(&self) -> usize {
        let known = self.sections.iter().filter(|section| section.bytes_read > 0);
        known.map(|section| section.bytes.len() - section.bytes_read).sum()
    }

    fn enter(&mut self, tag: Tag, is_setting: bool) -> Route {
        if tag.level > self.level_max {
            self.level_needed = self.level_needed.max(is_setting.then_some(tag.level));
            Route::Absent
        } else if Some(tag) <= self.inside {
            Route::Positional
        } else {
            Route::Section { outer: self.inside.replace(tag) }
        }
    }

    fn section(&mut self, tag: Tag) -> Option<&mut Section> {
        self.sections.iter_mut().find(|section| section.tag == tag)
    }

    fn append(&mut self, occurrence: Section) {
        match self.section(occurrence.tag) {
            Some(section) => {
                section.bytes.extend(occurrence.bytes);
                section.filled |= occurrence.filled;
            }
            None => self.sections.push(occurrence),
        }
    }
}

/// Runs `body` with added fields treated as ordinary positional fields. This lets a deserializer
/// that generates sample values fill them in.
pub fn with_all_fields<T>(body: impl FnOnce() -> T) -> T {
    let interrupted = Pass::begin(Vec::new(), u32::MAX);
    with_pass(|pass| pass.inside = Some(Tag { level: u32::MAX, number: u32::MAX }));
    let value = body();
    Pass::end(interrupted);
    value
}

/// Runs `body` on the current pass. Returns `None` outside of a pass, as in the frozen protocols,
/// which have no added fields.
fn with_pass<T>(body: impl FnOnce(&mut Pass) -> T) -> Option<T> {
    PASS.with_borrow_mut(|pass| pass.as_mut().map(body))
}

impl<const LEVEL: u32, const NUMBER: u32, const CRITICAL: bool> Field<LEVEL, NUMBER, CRITICAL> {
    const TAG: Tag = Tag { level: LEVEL, number: NUMBER };

    /// Called by serde. In JSON the field is an ordinary one.
    ///
    /// # Errors
    /// Any error from serializing the field's type.
    pub fn serialize<T, S>(value: &T, serializer: S) -> Result<S::Ok, S::Error>
    where
        T: Serialize + Default + PartialEq,
        S: Serializer,
    {
        if serializer.is_human_readable() {
            return value.serialize(serializer);
        }
        let tag = Self::TAG;
        let filled = *value != T::default();
        match with_pass(|pass| pass.enter(tag, CRITICAL && filled)).unwrap_or(Route::Absent) {
            Route::Absent => serializer.serialize_unit(),
            Route::Positional => value.serialize(serializer),
            Route::Section { outer } => {
                let mut bytes = Vec::new();
                bytes::write(&filled.then_some(value), &mut bytes).map_err(S::Error::custom)?;
                with_pass(|pass| {
                    pass.inside = outer;
                    pass.append(Section { tag, critical: CRITICAL, bytes, bytes_read: 0, filled });
                });
                serializer.serialize_unit()
            }
        }
    }

    /// Called by serde.
    ///
    /// # Errors
    /// The section does not hold a value of the field's type.
    pub fn deserialize<'de, T, D>(deserializer: D) -> Result<T, D::Error>
    where
        T: DeserializeOwned + Default,
        D: Deserializer<'de>,
    {
        if deserializer.is_human_readable() {
            return T::deserialize(deserializer);
        }
        match with_pass(|pass| pass.enter(Self::TAG, false)).unwrap_or(Route::Absent) {
            Route::Absent => <()>::deserialize(deserializer).map(|()| T::default()),
            Route::Positional => T::deserialize(deserializer),
            Route::Section { outer } => {
                let value = read_occurrence(Self::TAG).map_err(D::Error::custom)?;
                with_pass(|pass| pass.inside = outer);
                <()>::deserialize(deserializer).map(|()| value.unwrap_or_default())
            }
        }
    }
}

fn read_occurrence<T: DeserializeOwned>(tag: Tag) -> Result<Option<T>, bytes::CodecError> {
    // The section is taken out of the pass while it is decoded, because the value may have added
    // fields of its own.
    let taken = with_pass(|pass| {
        let place = pass.sections.iter().position(|section| section.tag == tag)?;
        Some(pass.sections.swap_remove(place))
    });
    let Some(mut section) = taken.flatten() else {
        return Ok(None);
    };
    let (value, rest) = bytes::read(&section.bytes[section.bytes_read..])?;
    section.bytes_read = section.bytes.len() - rest.len();
    with_pass(|pass| pass.sections.push(section));
    Ok(value)
}
