//! Names by Docker's rules.

use super::{Invalid, ensure};
use shoal_model::image::reference::check_name_or_id;

/// Maximum length of a service's name: it is a DNS label.
const SERVICE_NAME_CHARS_MAX: usize = 63;

/// Maximum length of a network's name, which appears in containers' DNS search domains.
const NETWORK_NAME_CHARS_MAX: usize = 63;

/// Maximum length of a volume's name, which is used as a directory name.
const VOLUME_NAME_CHARS_MAX: usize = 255;

/// Maximum length of an image reference.
const IMAGE_CHARS_MAX: usize = 4_096;

/// A service's name: letters, digits, `-` and `_`, the first and the last a letter or digit, at
/// most 63.
///
/// # Errors
/// [`Invalid`] naming `Name`.
pub(crate) fn service_name(name: &str) -> Result<(), Invalid> {
    ensure(!name.is_empty(), "Name", || "the name is empty: set one with `--name`".to_owned())?;
    let inner = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let edges = [name.bytes().next(), name.bytes().last()];
    let well_formed = name.bytes().all(inner)
        && edges.iter().flatten().all(u8::is_ascii_alphanumeric)
        && name.len() <= SERVICE_NAME_CHARS_MAX;
    ensure(well_formed, "Name", || {
        format!(
            "`{}` is not a valid service name: use at most {SERVICE_NAME_CHARS_MAX} letters, \
             digits, `-` and `_`, beginning and ending with a letter or digit",
            name.escape_debug()
        )
    })
}

/// A network's name: letters, digits, `-`, `_` and `.`, the first and the last a letter or digit,
/// at most 63.
///
/// # Errors
/// [`Invalid`] naming `Name`.
pub(crate) fn network_name(name: &str) -> Result<(), Invalid> {
    ensure(!name.is_empty(), "Name", || "the name is empty: specify one".to_owned())?;
    let inner = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    let edges = [name.bytes().next(), name.bytes().last()];
    let well_formed = name.bytes().all(inner)
        && edges.iter().flatten().all(u8::is_ascii_alphanumeric)
        && name.len() <= NETWORK_NAME_CHARS_MAX;
    ensure(well_formed, "Name", || {
        format!(
            "`{}` is not a valid network name: use at most {NETWORK_NAME_CHARS_MAX} letters, \
             digits, `-`, `_` and `.`, beginning and ending with a letter or digit",
            name.escape_debug()
        )
    })
}

/// A volume's name: letters, digits, `_`, `.` and `-`, the first a letter or digit, at least two.
///
/// # Errors
/// [`Invalid`] naming `field`.
pub(crate) fn volume_name(field: &str, name: &str) -> Result<(), Invalid> {
    let inner = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    let well_formed = name.bytes().all(inner)
        && name.bytes().next().is_some_and(|first| first.is_ascii_alphanumeric())
        && (2..=VOLUME_NAME_CHARS_MAX).contains(&name.len());
    ensure(well_formed, field, || {
        format!(
            "`{}` is not a valid volume name: use 2 to {VOLUME_NAME_CHARS_MAX} letters, digits, \
             `_`, `.` and `-`, beginning with a letter or digit; for a host directory, use a \
             mount of type bind",
            name.escape_debug()
        )
    })
}

/// The name or id of an image.
///
/// # Errors
/// [`Invalid`] naming `TaskTemplate.ContainerSpec.Image`.
pub(crate) fn image_reference(image: &str) -> Result<(), Invalid> {
    const FIELD: &str = "TaskTemplate.ContainerSpec.Image";
    ensure(!image.is_empty(), FIELD, || "an image is required, such as `nginx:1.29`".to_owned())?;
    ensure(image.len() <= IMAGE_CHARS_MAX, FIELD, || {
        format!("the reference is longer than {IMAGE_CHARS_MAX} characters")
    })?;
    check_name_or_id(image).map_err(|err| {
        let shown: String = image.chars().take(80).collect();
        let problem = format!("`{shown}`: {err}: use [REGISTRY/]NAME[:TAG][@DIGEST]");
        Invalid::new(FIELD, problem.escape_debug().to_string())
    })
}
