//! Platforms, and the different names that kernels, compilers and images have for one architecture.

use crate::spec::Platform;
use std::env::consts::{ARCH, OS};
use std::str::FromStr;

/// Why a text is not a platform.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PlatformError {
    #[error("expected os/architecture")]
    Format,
    #[error("expected a variant such as v6")]
    Variant,
}

impl Platform {
    /// The platform that this program was compiled for, as images name it.
    pub fn of_this_binary() -> Self {
        Self { os: OS.to_owned(), architecture: oci_architecture(ARCH).to_owned() }
    }

    /// Creates a platform. A non-default variant is appended to the architecture, as in `arm/v6`.
    pub fn new(os: &str, architecture: &str, variant: &str) -> Self {
        let name = oci_architecture(architecture);
        let architecture = match (name, variant.trim_start_matches('v')) {
            (_, "") | ("amd64", "1") | ("arm64", "8") | ("arm", "7") => name.to_owned(),
            (_, level) if level.starts_with(char::is_numeric) => format!("{name}/v{level}"),
            _ => format!("{name}/{variant}"),
        };
        Self { os: os.to_owned(), architecture }
    }

    /// The architecture and the variant, as images name them.
    pub fn parts(&self) -> (&str, &str) {
        let name = self.architecture.as_str();
        name.split_once('/').unwrap_or((name, if name == "arm" { "v7" } else { "" }))
    }

    /// Whether `other` is this platform, or a variant of it.
    pub fn admits(&self, other: &Self) -> bool {
        self == other || (self.os == other.os && self.architecture == other.parts().0)
    }
}

impl std::fmt::Display for Platform {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.parts() {
            (architecture, "") => write!(f, "{}/{architecture}", self.os),
            (architecture, variant) => write!(f, "{}/{architecture}/{variant}", self.os),
        }
    }
}

/// Parses `os`, `architecture` or `os/architecture[/variant]`. A missing part defaults to that of
/// the platform this binary was compiled for.
impl FromStr for Platform {
    type Err = PlatformError;

    fn from_str(text: &str) -> Result<Self, PlatformError> {
        let text = text.to_ascii_lowercase();
        let (os, architecture, variant) = match *text.split('/').collect::<Vec<_>>() {
            [os @ ("linux" | "windows")] => (os, ARCH, ""),
            [architecture] => (OS, architecture, ""),
            [os, architecture] => (os, architecture, ""),
            [os, architecture, variant] => (os, architecture, variant),
            _ => return Err(PlatformError::Format),
        };
        if os.is_empty() || architecture.is_empty() {
            return Err(PlatformError::Format);
        }
        if !variant.chars().all(|c| c.is_ascii_alphanumeric() || c == '.') {
            return Err(PlatformError::Variant);
        }
        Ok(Self::new(os, architecture, variant))
    }
}

/// The name that images use, given the name that uname(2), Rust or Debian uses.
pub fn oci_architecture(name: &str) -> &str {
    match name {
        "armv7l" => "arm",
        "i686" | "x86" => "386",
        "powerpc64" => "ppc64le",
        other => placement_architecture(other),
    }
}

/// Like [`oci_architecture`], but with only the aliases that task placement recognizes. The store
/// checks placements when it applies a Raft entry, so adding an alias here would make managers of
/// different versions disagree.
#[inline]
pub fn placement_architecture(name: &str) -> &str {
    match name {
        "x86_64" | "x86-64" => "amd64",
        "aarch64" => "arm64",
        "armhf" | "armel" => "arm",
        other => other,
    }
}

/// The name that uname(2) uses, given the name that images use.
pub fn kernel_architecture(name: &str) -> &str {
    match name {
        "amd64" => "x86_64",
        "arm64" => "aarch64",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn platforms_are_normalised() {
        for (text, expected) in [
            ("Linux/X86_64", Ok("linux/amd64")),
            ("aarch64", Ok("linux/arm64")),
            ("linux/arm64/v8", Ok("linux/arm64")),
            ("linux/armv7l/7", Ok("linux/arm")),
            ("linux/amd64/v3", Ok("linux/amd64/v3")),
            ("linux/arm/6", Ok("linux/arm/v6")),
            ("linux/arm/v 6", Err(PlatformError::Variant)),
            ("linux/", Err(PlatformError::Format)),
            ("a/b/c/d", Err(PlatformError::Format)),
        ] {
            let read = text.parse().map(|p: Platform| format!("{}/{}", p.os, p.architecture));
            assert_eq!(read, expected.map(str::to_owned), "{text}");
        }
        assert_eq!("linux".parse(), Ok(Platform::of_this_binary()));
    }
}
