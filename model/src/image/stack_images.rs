//! The images that belong to a stack, and the others that it may use. See
//! docs/reference/deployer-images.md.
//!
//! An image built for a stack is named `stack.invalid/STACK/NAME`. No registry can serve such a
//! name, and no name belongs to two stacks.

use crate::Timestamp;
use crate::codec::Added;
use crate::image::digest::Digest;
use crate::image::reference::{Reference, ReferenceError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The registry part of stack image names. RFC 6761 guarantees that it never resolves.
pub const REGISTRY: &str = "stack.invalid";

/// The image configuration field that records which stack the image was built for. The image's
/// digests cover this field, so another stack that knows a digest still can't tag the image as its
/// own.
pub const STACK_FIELD: &str = "shoal.stack";

/// The path component after the stack in the image names of
/// [uploaded bind mounts](crate::storage::uploaded_mount).
pub(crate) const FILES_DIRECTORY: &str = "project.files/";

/// The prefix of a hex-encoded stack name. It is unambiguous, because stack names never contain a
/// dot.
const ENCODED: &str = "hex.";

/// The stack that a build is confined to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuildScope {
    pub stack: String,
    /// The patterns of the images outside the stack that an admin has allowed it to use. See
    /// [`matches()`].
    pub allowed: Vec<String>,
}

impl BuildScope {
    /// Whether an admin has allowed the repository of `name`.
    pub fn allows(&self, name: &Reference) -> bool {
        self.allowed.iter().any(|pattern| matches(pattern, name))
    }
}

/// An image that was built for a stack, and has no name outside of that stack on the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackImage {
    pub stack: String,
    pub id: Digest,
    /// Every digest of the image that a service could be pinned to.
    pub digests: Vec<Digest>,
    pub tags: Vec<Reference>,
    /// When the image was last tagged, by the node's clock.
    pub tagged: Option<Timestamp>,
}

/// The images and build cache entries that stack builds have left on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackHoldings {
    pub images: Vec<StackImage>,
    /// The stacks that have entries in the build cache.
    pub caches: BTreeSet<String>,
    #[serde(default, with = "Added::<10, 452>")]
    pub releases: Vec<ReleaseImage>,
}

/// An image that a service has used, regardless of who built it or what it is named.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseImage {
    /// The name of the first service that used the image.
    pub service: String,
    /// See [`crate::messages::images::HeldImage::borrowed`].
    pub is_borrowed: bool,
    /// The image. Its `stack` is empty unless it was built for a stack.
    pub image: StackImage,
}

/// The part of [`StackHoldings`] that the cluster does not currently need.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackLeftovers {
    /// The unneeded images, identified by [`StackImage::id`].
    pub images: BTreeSet<Digest>,
    pub caches: BTreeSet<String>,
    /// The ids of the releases that may be deleted when disk space is low, in order of deletion.
    #[serde(default, with = "Added::<10, 453>")]
    pub expendable: Vec<Digest>,
}

/// The error for a string that is not a valid image pattern.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid image `{0:.200}`: specify a repository without a tag, such as `postgres`, or a \
     prefix, such as `registry.example.com/team/*`"
)]
pub struct PatternError(String);

/// The stack that this image name belongs to. `None` for an ordinary image name.
pub fn stack_of(name: &Reference) -> Option<String> {
    let part = name.path().split('/').next().filter(|_| name.registry() == REGISTRY)?;
    let bytes = part.strip_prefix(ENCODED).and_then(|digits| hex::decode(digits).ok());
    let decoded = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
    Some(decoded.filter(|stack| part_for(stack) == part).unwrap_or_else(|| part.to_owned()))
}

/// The path component that represents `stack` in its image names. This is the stack's own name,
/// unless that is not valid in an image name, like `Shop` or `shop_`.
pub fn part_for(stack: &str) -> String {
    let is_stack = stack.starts_with(|first: char| first.is_ascii_alphanumeric())
        && stack.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_".contains(letter));
    if is_stack && Reference::parse(&format!("{REGISTRY}/{stack}/image")).is_err() {
        return format!("{ENCODED}{}", hex::encode(stack));
    }
    stack.to_owned()
}

/// The name that an image gets if it is built for `stack` as `name`. A name that already belongs to
/// that stack is unchanged.
///
/// # Errors
/// The result is not a valid image name.
pub fn name_in(stack: &str, name: &Reference) -> Result<Reference, ReferenceError> {
    if stack_of(name).as_deref() == Some(stack) {
        return Ok(name.clone());
    }
    let repository = name.familiar_name();
    let rest = name.familiar().split_off(repository.len());
    // The name may begin with a registry, which can have a port and capital letters.
    let repository = repository.to_lowercase().replace(':', "-");
    let own = Reference::parse(&format!("{REGISTRY}/{}/{repository}{rest}", part_for(stack)))?;
    if stack_of(&own).as_deref() == Some(stack) { Ok(own) } else { Err(ReferenceError::Format) }
}

/// Parses an image name. Returns `None` if the text is not a valid name, or a node could mistake it
/// for an image id prefix.
pub fn parse_unambiguous(text: &str) -> Option<Reference> {
    let digits = text.strip_prefix("sha256:").unwrap_or(text);
    let is_id = digits.bytes().all(|byte| byte.is_ascii_hexdigit()) || text.starts_with("sha512:");
    Reference::parse(text).ok().filter(|_| !is_id)
}

/// Whether `pattern` matches the repository of `name`. A pattern is a repository, or a prefix
/// followed by `*`. Only a pattern that begins with [`REGISTRY`] matches stack images. No pattern
/// matches the images of uploaded bind mounts, because they may contain passwords and a mount can
/// write to them.
pub fn matches(pattern: &str, name: &Reference) -> bool {
    let is_files = name.path().split_once('/').is_some_and(|it| it.1.starts_with(FILES_DIRECTORY));
    if stack_of(name).is_some() && (is_files || !pattern.starts_with(REGISTRY)) {
        return false;
    }
    match pattern.strip_suffix('*') {
        Some(start) => {
            name.familiar_name().starts_with(start)
                || (start.contains('/') && name.repository().starts_with(start))
        }
        None => {
            Reference::parse_name(pattern).is_ok_and(|own| own.repository() == name.repository())
        }
    }
}

/// Checks a pattern for [`matches()`].
///
/// # Errors
/// The pattern could never match, or has a tag or a digest.
pub fn check_pattern(pattern: &str) -> Result<(), PatternError> {
    let example = pattern.strip_suffix('*').map_or(pattern.to_owned(), |start| format!("{start}x"));
    match Reference::parse_name(&example) {
        Ok(name) if name.tag().is_none() && name.digest().is_none() => Ok(()),
        _ => Err(PatternError(pattern.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> Reference {
        Reference::parse(text).unwrap()
    }

    #[test]
    fn a_name_in_a_stack_belongs_to_that_stack_alone() {
        for (stack, given, expected) in [
            ("shop", "postgres", "stack.invalid/shop/postgres:latest"),
            ("shop", "x_y:1", "stack.invalid/shop/x_y:1"),
            ("Shop", "y:1", "stack.invalid/hex.53686f70/y:1"),
            ("a_", "y:1", "stack.invalid/hex.615f/y:1"),
            ("shop_x", "y:1", "stack.invalid/shop_x/y:1"),
            ("shop", "Hub.example:5000/a/b:V1", "stack.invalid/shop/hub.example-5000/a/b:V1"),
            ("shop", "stack.invalid/shop/web:1", "stack.invalid/shop/web:1"),
            ("shop", "stack.invalid/bank/web:1", "stack.invalid/shop/stack.invalid/bank/web:1"),
        ] {
            let own = name_in(stack, &name(given)).unwrap();
            assert_eq!(
                (own.familiar().as_str(), stack_of(&own).as_deref()),
                (expected, Some(stack))
            );
        }
        for stack in ["", "hex.53686f70", "bank/x", "../bank"] {
            assert!(name_in(stack, &name("web")).is_err(), "{stack}");
        }
        assert_eq!(stack_of(&name("shop/web")), None);
    }

    #[test]
    fn an_id_is_no_name() {
        let id = "ab".repeat(32);
        for text in ["a", "cafe", "sha256:cafe", id.as_str(), format!("sha256:{id}").as_str()] {
            assert_eq!(parse_unambiguous(text), None, "{text}");
        }
        assert!(parse_unambiguous("cafe:1").is_some());
    }

    #[test]
    fn a_pattern_covers_repositories_but_not_by_accident_those_of_stacks() {
        for (pattern, image, expected) in [
            ("postgres", "docker.io/library/postgres:16", true),
            ("docker.io/library/postgres", "postgres", true),
            ("postgres", "postgres2", false),
            ("postgres", "evil.example/postgres", false),
            ("d*", "postgres", false),
            ("docker.io/*", "postgres", true),
            ("hub.example/team/*", "hub.example/team/a/b:1", true),
            ("hub.example/team/*", "hub.example/teams/a", false),
            ("*", "postgres", true),
            ("*", "stack.invalid/bank/web", false),
            ("stack.invalid/base/*", "stack.invalid/base/web", true),
            ("stack.invalid/base/*", "stack.invalid/base/project.files/conf", false),
        ] {
            assert_eq!(check_pattern(pattern), Ok(()));
            assert_eq!(matches(pattern, &name(image)), expected, "{pattern} {image}");
        }
        for pattern in ["", "postgres:16", "postgres:*", "a*b", "Postgres"] {
            assert!(check_pattern(pattern).is_err(), "{pattern}");
        }
    }
}
