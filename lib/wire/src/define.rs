//! Macros that declare the API's objects and string enums, so that each field takes one line.

/// Declares a JSON object as a struct with public fields. Names are in PascalCase, and an absent
/// field is its default.
///
/// The fields of the first block are always written. Those of the block `omitempty` are left out
/// while they have their default value, as Go does for the tag of that name.
macro_rules! objects {
    ($($objects:tt)*) => { $crate::define::objects_named! { "PascalCase"; $($objects)* } };
}

/// Like `objects!`, for objects whose names follow another of serde's `rename_all` rules.
macro_rules! objects_named {
    ($case:literal; $($objects:tt)*) => {
        $crate::define::objects_named! { $case, derive(); $($objects)* }
    };
    ($case:literal, $for_each:meta; $(
        $(#[$meta:meta])*
        pub struct $name:ident { $($(#[$kept_meta:meta])* $kept:ident: $kept_type:ty),* $(,)? }
        $(omitempty { $($(#[$field_meta:meta])* $field:ident: $field_type:ty),* $(,)? })?
    )*) => {$(
        #[derive(Debug, Clone, Default, PartialEq)]
        #[derive(serde::Serialize, serde::Deserialize)]
        #[$for_each]
        #[serde(default, rename_all = $case)]
        $(#[$meta])*
        pub struct $name {
            $($(#[$kept_meta])* pub $kept: $kept_type,)*
            $($(
                $(#[$field_meta])*
                #[serde(skip_serializing_if = "crate::go::is_default")]
                pub $field: $field_type,
            )*)?
        }
    )*};
}

/// Declares an enum whose variants are written as strings in JSON, on the command line and in
/// messages. The first variant is the default. With `| ""` after it, the empty string also parses
/// as that variant.
macro_rules! words {
    ($($enums:tt)*) => { $crate::define::words_with! { derive(); $($enums)* } };
}

/// Like `words!`, with one more attribute for each enum.
macro_rules! words_with {
    ($for_each:meta; $(
        $(#[$meta:meta])*
        pub enum $name:ident {
            $first:ident = $first_word:literal $(| $alias:literal)?
            $(, $(#[$variant_meta:meta])* $variant:ident = $word:literal)* $(,)?
        }
    )*) => {$(
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(serde::Serialize, serde::Deserialize)]
        #[$for_each]
        $(#[$meta])*
        pub enum $name {
            #[default]
            #[serde(rename = $first_word $(, alias = $alias)?)]
            $first,
            $($(#[$variant_meta])* #[serde(rename = $word)] $variant,)*
        }

        impl $name {
            /// Returns the variant's string in the API.
            pub const fn as_str(self) -> &'static str {
                match self {
                    Self::$first => $first_word,
                    $(Self::$variant => $word,)*
                }
            }
        }

        impl $crate::define::Word for $name {
            const ALL: &[(&str, Self)] = &[($first_word, Self::$first) $(, ($word, Self::$variant))*];
        }

        impl std::str::FromStr for $name {
            type Err = $crate::define::UnknownWord;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                $crate::define::find_word(text)
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.as_str())
            }
        }
    )*};
}

pub(crate) use {objects, objects_named, words, words_with};

/// The same macros for the types of the OpenAPI document, which also get a JSON schema. Schemas are
/// slow to compile, so a type of Docker's API derives one only if `/shoal/v1` uses it.
pub(crate) mod with_schema {
    macro_rules! objects_with_schema {
        ($($objects:tt)*) => {
            $crate::define::objects_named! { "PascalCase", derive(schemars::JsonSchema); $($objects)* }
        };
    }

    macro_rules! words_with_schema {
        ($($enums:tt)*) => { $crate::define::words_with! { derive(schemars::JsonSchema); $($enums)* } };
    }

    pub(crate) use {objects_with_schema as objects, words_with_schema as words};
}

/// An enum whose variants are written as strings.
pub trait Word: Copy + 'static {
    /// All variants, each with its string.
    const ALL: &[(&str, Self)];
}

/// The error for a string that matches no variant of an enum.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("expected one of {}", .0.join(", "))]
pub struct UnknownWord(Vec<&'static str>);

pub(crate) fn find_word<T: Word>(text: &str) -> Result<T, UnknownWord> {
    let found = T::ALL.iter().find(|(word, _)| word.eq_ignore_ascii_case(text));
    found.map(|it| it.1).ok_or_else(|| UnknownWord(T::ALL.iter().map(|it| it.0).collect()))
}

/// For `deserialize_with`: deserializes a string enum, and treats the empty string as `None`.
pub(crate) fn optional_word<'de, D, T>(deserializer: D) -> Result<Option<T>, D::Error>
where
    D: serde::Deserializer<'de>,
    T: Word,
{
    let text: Option<String> = serde::Deserialize::deserialize(deserializer)?;
    let Some(text) = text.filter(|text| !text.is_empty()) else { return Ok(None) };
    find_word(&text).map(Some).map_err(|err| serde::de::Error::custom(format!("`{text}`: {err}")))
}
