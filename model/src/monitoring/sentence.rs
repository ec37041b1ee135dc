//! Messages for people that store object names separately from the surrounding text.
//!
//! Code that produces a message does not know who will read it. So it builds a [`Sentence`], from
//! which a manager later removes the names that the reader may not see. See
//! docs/explanations/access.md.

use crate::primitives::error::printable;
use crate::{Service, Task, Volume};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Like `format!`, but it makes a [`Sentence`], and each placeholder must be listed by its name.
///
/// Each value must implement [`ToSentence`]. `String` does not, because a plain string does not say
/// which objects it names.
#[macro_export]
macro_rules! sentence {
    (@value $name:ident) => { $name };
    (@value $name:ident $value:expr) => { $value };
    ($template:literal $(, $name:ident $(= $value:expr)?)+ $(,)?) => {{
        use $crate::monitoring::sentence::ToSentence as _;
        // This makes the compiler check the placeholders against the values. `concat!` disables
        // implicit captures.
        let _checked = || format!(concat!($template) $(, $name = "")+);
        $crate::monitoring::sentence::Sentence::fill(
            $template,
            &[$((stringify!($name), $crate::sentence!(@value $name $($value)?).to_sentence())),+],
        )
    }};
}

/// A text, or part of one, that can be redacted for each reader. `Display` writes it unredacted.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Sentence {
    phrases: Vec<Phrase>,
}

/// A run of text in a [`Sentence`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Phrase {
    pub text: String,
    pub kind: PhraseKind,
}

/// The kind of information in a phrase, which determines who may read it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PhraseKind {
    /// Shoal's own words, a number, a time, or the name of a node.
    Public,
    /// The name or the id of an object that belongs to this stack, or to none.
    Owned { stack: Option<String> },
    /// The name of an object that has yet to be looked up, such as a name that a spec refers to.
    Name,
    /// Already formatted text that may name unknown objects. Names in it can be found only by
    /// searching the text.
    Unmarked,
}

/// A value that can be inserted into a sentence. An object is represented by its name.
pub trait ToSentence {
    /// The value as a part of a sentence.
    fn to_sentence(&self) -> Sentence;
}

impl Sentence {
    /// Text that names no object of any stack.
    pub fn public(text: impl fmt::Display) -> Self {
        Self::of(text.to_string(), PhraseKind::Public)
    }

    /// The name or the id of an object of `stack`.
    pub fn owned(text: impl fmt::Display, stack: Option<&str>) -> Self {
        Self::of(text.to_string(), PhraseKind::Owned { stack: stack.map(str::to_owned) })
    }

    /// The name of an object that the caller has not looked up.
    pub fn name(text: &str) -> Self {
        Self::of(text.to_owned(), PhraseKind::Name)
    }

    /// Already formatted text that may name unknown objects.
    pub fn unmarked(text: impl fmt::Display) -> Self {
        Self::of(text.to_string(), PhraseKind::Unmarked)
    }

    /// The parts with `separator` between them.
    pub fn join(parts: impl IntoIterator<Item = Self>, separator: &'static str) -> Self {
        let mut whole = Self::default();
        for (index, part) in parts.into_iter().enumerate() {
            whole.push(if index == 0 { "" } else { separator }.to_owned(), PhraseKind::Public);
            whole.phrases.extend(part.phrases);
        }
        whole
    }

    /// Puts each value in the place of its `{name}`. Only the macro calls this.
    #[doc(hidden)]
    pub fn fill(template: &'static str, values: &[(&str, Self)]) -> Self {
        let mut whole = Self::default();
        for part in template.split_inclusive('}') {
            let filled = part.strip_suffix('}').and_then(|part| {
                let (words, wanted) = part.rsplit_once('{')?;
                let (_, value) = values.iter().find(|(name, _)| *name == wanted)?;
                Some((words, value.phrases()))
            });
            let (words, value) = filled.unwrap_or((part, &[]));
            whole.push(words.to_owned(), PhraseKind::Public);
            whole.phrases.extend_from_slice(value);
        }
        whole
    }

    /// The sentence's phrases in order. None of them is empty.
    pub fn phrases(&self) -> &[Phrase] {
        &self.phrases
    }

    /// Whether it has no text.
    pub const fn is_empty(&self) -> bool {
        self.phrases.is_empty()
    }

    /// Applies [`printable`] to the sentence's text.
    #[must_use]
    pub fn printable(&self, chars_max: usize) -> Self {
        let whole = self.to_string();
        let shown = printable(&whole, chars_max);
        let trimmed = whole.chars().take_while(|letter| letter.is_whitespace()).map(|_| None);
        let mut letters = trimmed.chain(shown.chars().map(Some));
        let mut bounded = Self::default();
        for phrase in &self.phrases {
            let length = phrase.text.chars().count();
            let text: String = letters.by_ref().take(length).flatten().collect();
            // A truncated name can't be looked up, so only readers who may see everything get to
            // read it.
            let is_cut = phrase.kind == PhraseKind::Name && text != phrase.text;
            let kind = if is_cut { PhraseKind::Owned { stack: None } } else { phrase.kind.clone() };
            bounded.push(text, kind);
        }
        bounded
    }

    fn of(text: String, kind: PhraseKind) -> Self {
        let mut sentence = Self::default();
        sentence.push(text, kind);
        sentence
    }

    fn push(&mut self, text: String, kind: PhraseKind) {
        if !text.is_empty() {
            self.phrases.push(Phrase { text, kind });
        }
    }
}

impl fmt::Display for Sentence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.phrases.iter().try_for_each(|phrase| f.write_str(&phrase.text))
    }
}

impl ToSentence for Sentence {
    fn to_sentence(&self) -> Sentence {
        self.clone()
    }
}

impl ToSentence for Service {
    fn to_sentence(&self) -> Sentence {
        Sentence::owned(&self.spec.name, self.stack())
    }
}

impl ToSentence for Task {
    fn to_sentence(&self) -> Sentence {
        Sentence::owned(self.name(), self.stack())
    }
}

impl ToSentence for Volume {
    fn to_sentence(&self) -> Sentence {
        Sentence::owned(&self.name, self.stack())
    }
}

macro_rules! public {
    ($($type:ty),*) => {
        $(impl ToSentence for $type {
            fn to_sentence(&self) -> Sentence {
                Sentence::public(self)
            }
        })*
    };
}

// A static text is a part of the program and no user has chosen it, so it is public.
public!(&'static str, u8, u16, u32, u64, i64, usize);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_never_taken_for_a_placeholder() {
        let name = Sentence::name("{count}");
        let made = sentence!("`{name}` has {count} of {count}.", name, count = 2_u8);
        assert_eq!(made.to_string(), "`{count}` has 2 of 2.");
        assert_eq!(made.phrases()[1], name.phrases()[0]);
    }

    #[test]
    fn a_sentence_is_cut_like_its_text_and_half_a_name_stays_closed() {
        let made = sentence!("  é\n{name} x ", name = Sentence::name("vault"));
        for chars_max in 0..12 {
            let text = printable(&made.to_string(), chars_max);
            assert_eq!(made.printable(chars_max).to_string(), text);
        }
        assert_eq!(made.printable(5).phrases()[1], Sentence::owned("vau", None).phrases()[0]);
    }
}
