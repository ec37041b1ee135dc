//! Builds the optimised `shoal` for each platform: the whole program for Linux, and the client
//! alone for macOS.

use crate::commands::{root, run, target_dir};
use crate::toolchain::{Target, Toolchain};
use anyhow::{Context, Result, bail};
use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The image for builds in a container. The release is built in it too.
const IMAGE: &str = "rust:1-bookworm";

/// How much a build optimises. These are profiles of `Cargo.toml`.
#[derive(Clone, Copy)]
pub(crate) enum Profile {
    /// Optimises each crate separately, which keeps all cores busy and needs little memory.
    Release,
    /// Optimises the program as a whole, for packages.
    Dist,
}

impl Profile {
    fn name(self) -> &'static str {
        match self {
            Self::Release => "release",
            Self::Dist => "dist",
        }
    }
}

/// Debian's name of the target's architecture.
pub(crate) fn architecture(target: Target) -> &'static str {
    match target {
        Target::LinuxAmd64 | Target::MacAmd64 => "amd64",
        Target::LinuxArm64 | Target::MacArm64 => "arm64",
    }
}

/// Such as `linux-arm64`.
fn platform(target: Target) -> String {
    let system = if target.is_mac() { "macos" } else { "linux" };
    format!("{system}-{}", architecture(target))
}

/// Returns the file name of a binary that is installed next to the client, which is also the name
/// of its archive without `.tar.gz`. The client and `install.sh` rely on it.
pub(crate) fn file_name(version: &str, target: Target) -> String {
    format!("shoal-{version}-{}", platform(target))
}

pub(crate) fn target_named(name: &str) -> Result<Target> {
    Target::ALL.into_iter().find(|target| platform(*target) == name).with_context(|| {
        format!("there is no platform `{name}`: use {}", Target::ALL.map(platform).join(", "))
    })
}

pub(crate) fn native_target() -> Result<Target> {
    let native = Target::ALL.into_iter().find(|target| target.is_native());
    native.context("Shoal is built only on Linux and macOS, on x86-64 or 64-bit ARM")
}

/// Reads the target from the header of an ELF or Mach-O file.
pub(crate) fn target_of(binary: &Path) -> Result<Target> {
    let mut header = [0_u8; 20];
    let read = fs::File::open(binary).and_then(|mut file| file.read_exact(&mut header));
    read.with_context(|| format!("failed to read `{}`", binary.display()))?;
    Ok(match header {
        [0x7f, b'E', b'L', b'F', .., 62, 0] => Target::LinuxAmd64,
        [0x7f, b'E', b'L', b'F', .., 183, 0] => Target::LinuxArm64,
        [0xcf, 0xfa, 0xed, 0xfe, 7, 0, 0, 1, ..] => Target::MacAmd64,
        [0xcf, 0xfa, 0xed, 0xfe, 12, 0, 0, 1, ..] => Target::MacArm64,
        _ => bail!("`{}` is not a program for Linux or macOS on x86-64 or ARM", binary.display()),
    })
}

/// `cargo xtask build PLATFORM [dist|release]`
pub(crate) fn build_named(name: &str, profile: Profile) -> Result<()> {
    let binary = build(target_named(name)?, profile)?;
    println!("\nthe binary is `{}`", binary.display());
    Ok(())
}

/// Builds into `target/binaries`, with the dashboard that is in `web/dist`, and returns the file.
pub(crate) fn build(target: Target, profile: Profile) -> Result<PathBuf> {
    let dir = target_dir()?.join("binaries");
    fs::create_dir_all(&dir)?;
    let name = file_name(env!("CARGO_PKG_VERSION"), target);
    if needs_container(target) {
        build_in_container(target, profile, &dir, &name)?;
    } else {
        let (package, program) = if target.is_mac() {
            ("shoal-portable", "shoal-portable")
        } else {
            ("shoal-cli", "shoal")
        };
        let built = Toolchain::install(target)?.build(package, program, profile.name())?;
        fs::copy(&built, dir.join(&name))
            .with_context(|| format!("failed to copy `{}`", built.display()))?;
    }
    Ok(dir.join(name))
}

/// Whether `target` must be built in a container. That is so on a Mac, which lacks Debian's static
/// C library that a server's binary is linked with.
pub(crate) fn needs_container(target: Target) -> bool {
    cfg!(target_os = "macos") && !target.is_mac()
}

/// Builds in a container of the Mac's own architecture, which cross-compiles for the other one
/// without emulation. Two volumes cache the crates and the build output between runs.
fn build_in_container(target: Target, profile: Profile, dir: &Path, name: &str) -> Result<()> {
    let script = format!(
        "rustup toolchain install; rustup target add {}; cargo xtask build {} {}; cp /build/binaries/{name} /out/",
        target.triple(),
        platform(target),
        profile.name()
    );
    let mounts = [
        format!("type=bind,source={},target=/shoal,readonly", root().canonicalize()?.display()),
        format!("type=bind,source={},target=/out", dir.canonicalize()?.display()),
        "type=volume,source=shoal-build,target=/build".to_owned(),
        "type=volume,source=shoal-crates,target=/usr/local/cargo/registry".to_owned(),
    ];
    let mut docker = Command::new("docker");
    docker.args(["run", "--rm", "--init", "--workdir=/shoal", "--env=CARGO_TARGET_DIR=/build"]);
    docker.args(["--env=SHOAL_RELEASE_KEY", "--env=SHOAL_RELEASE_URL"]);
    docker.args(mounts.map(|mount| format!("--mount={mount}")));
    run(docker.args([IMAGE, "sh", "-ec", script.as_str()])).context(
        "on a Mac, building a server's binary requires Docker to be running on this computer",
    )
}
