//! Compiles for a different architecture or operating system.
//!
//! Rust's own target is used if it is installed (`rustup target add`). Otherwise conda-forge's Rust
//! of the same version compiles the standard library too. Debian's cross compiler links for Linux.
//! Zig links for macOS, without Apple's SDK.

use crate::commands::{cargo, output, root, run, target_dir, without_package};
use crate::machine::{install, is_installed};
use crate::tools;
use anyhow::{Context as _, Result, bail};
use std::env::consts::{ARCH, OS};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The workspace's version of Rust. conda-forge takes it as a prefix, and picks the latest patch.
const RUST_VERSION: &str = env!("CARGO_PKG_RUST_VERSION");
/// The version of cargo-zigbuild, whose package brings Zig with it.
const ZIGBUILD_VERSION: &str = "0.24.0";

/// What a program is built for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    LinuxAmd64,
    LinuxArm64,
    MacAmd64,
    MacArm64,
}

impl Target {
    pub(crate) const ALL: [Self; 4] =
        [Self::LinuxAmd64, Self::LinuxArm64, Self::MacAmd64, Self::MacArm64];

    /// Rust's name for the target.
    pub(crate) fn triple(self) -> &'static str {
        match self {
            Self::LinuxAmd64 => "x86_64-unknown-linux-gnu",
            Self::LinuxArm64 => "aarch64-unknown-linux-gnu",
            Self::MacAmd64 => "x86_64-apple-darwin",
            Self::MacArm64 => "aarch64-apple-darwin",
        }
    }

    pub(crate) fn is_mac(self) -> bool {
        matches!(self, Self::MacAmd64 | Self::MacArm64)
    }

    /// Whether this machine can run programs that are built for the target.
    pub(crate) fn is_native(self) -> bool {
        self.triple().starts_with(ARCH) && self.is_mac() == (OS == "macos")
    }
}

/// Compiles and links for one target.
#[derive(Debug)]
pub(crate) struct Toolchain {
    target: Target,
    /// The directory of conda-forge's `cargo` and `rustc`, if the usual ones lack the target.
    other_rust: Option<PathBuf>,
    linker: Linker,
}

#[derive(Debug)]
enum Linker {
    /// This machine's `cc`. On a Mac it links for both amd64 and arm64.
    Usual,
    /// The name of Debian's cross compiler.
    Gcc(&'static str),
    /// The path of cargo-zigbuild.
    Zig(PathBuf),
}

impl Toolchain {
    /// Installs what is missing. The error says what to install by hand.
    pub(crate) fn install(target: Target) -> Result<Self> {
        let other_rust = if has_library(target)? { None } else { Some(rust_with_source(target)?) };
        Ok(Self { target, other_rust, linker: Linker::install(target)? })
    }

    /// Cargo's `subcommand` (`build`, `check` or `clippy`) for the target. The caller adds packages
    /// and a profile.
    pub(crate) fn cargo(&self, subcommand: &str) -> Result<Command> {
        let mut first_in_path = Vec::new();
        let mut command = match (&self.linker, &self.other_rust) {
            (Linker::Zig(zigbuild), _) => {
                first_in_path.push(zigbuild.clone());
                let mut command = Command::new(zigbuild);
                command.arg(if subcommand == "build" { "zigbuild" } else { subcommand });
                command
            }
            (_, Some(dir)) => {
                let mut command = Command::new(dir.join("cargo"));
                command.arg(subcommand);
                command
            }
            (_, None) => cargo(&[subcommand]),
        };
        without_package(&mut command).current_dir(root());
        command.args(["--locked", "--target", self.target.triple()]);
        if let Some(dir) = &self.other_rust {
            first_in_path.push(dir.join("cargo"));
            command.env("CARGO", dir.join("cargo")).env("RUSTC", dir.join("rustc"));
            // Unset the library path, because with rustup's libraries in it the compiler would look
            // for the standard library's source in rustup's directory.
            command.env_remove("LD_LIBRARY_PATH");
            command.env("RUSTC_BOOTSTRAP", "1").arg("-Zbuild-std=std,panic_abort");
            command.env("CARGO_TARGET_DIR", self.target_dir()?);
        }
        if let Linker::Gcc(gcc) = self.linker {
            let triple = self.target.triple().to_uppercase().replace('-', "_");
            command.env(format!("CARGO_TARGET_{triple}_LINKER"), gcc);
        }
        command.env("PATH", tools::path_with(&first_in_path)?);
        Ok(command)
    }

    /// Builds the program `name` of `package` with a profile of `Cargo.toml`, and returns its path.
    pub(crate) fn build(&self, package: &str, name: &str, profile: &str) -> Result<PathBuf> {
        let mut build = self.cargo("build")?;
        run(build.args(["--profile", profile, "--package", package, "--bin", name]))?;
        let directory = if matches!(profile, "dev" | "test") { "debug" } else { profile };
        Ok(self.target_dir()?.join(self.target.triple()).join(directory).join(name))
    }

    /// Cargo's target directory, which is a separate one for conda-forge's Rust. Build scripts
    /// watch `RUSTC_BOOTSTRAP`, so in one directory that compiler and the usual one would undo each
    /// other's work.
    fn target_dir(&self) -> Result<PathBuf> {
        let usual = target_dir()?;
        Ok(if self.other_rust.is_some() { usual.join("cross") } else { usual })
    }
}

impl Linker {
    fn install(target: Target) -> Result<Self> {
        match target {
            _ if target.is_native() => Ok(Self::Usual),
            Target::MacAmd64 | Target::MacArm64 if OS == "macos" => Ok(Self::Usual),
            Target::MacAmd64 | Target::MacArm64 => zigbuild().map(Self::Zig),
            Target::LinuxAmd64 => Self::gcc("x86_64-linux-gnu-gcc", "amd64"),
            Target::LinuxArm64 => Self::gcc("aarch64-linux-gnu-gcc", "arm64"),
        }
    }

    /// Installs Debian's cross compiler `program` and its C library. `architecture` is Debian's
    /// name for the target's architecture.
    fn gcc(program: &'static str, architecture: &str) -> Result<Self> {
        let system = program.trim_end_matches("-gcc");
        let compiler = format!("gcc-{}", system.replace('_', "-"));
        let libc = format!("libc6-dev-{architecture}-cross");
        let libc_file = format!("/usr/{system}/lib/libc.a");
        install(&[(compiler.as_str(), program), (libc.as_str(), libc_file.as_str())])?;
        Ok(Self::Gcc(program))
    }
}

/// Whether the usual `rustc` has a standard library for the target.
fn has_library(target: Target) -> Result<bool> {
    let mut rustc = Command::new("rustc");
    rustc.current_dir(root()).args(["--print", "target-libdir", "--target", target.triple()]);
    Ok(Path::new(&output(&mut rustc)?).exists())
}

/// The directory of the programs of conda-forge's Rust, which has the source of the standard
/// library.
fn rust_with_source(target: Target) -> Result<PathBuf> {
    let dir = root().canonicalize()?.join(format!("target/rust-{RUST_VERSION}"));
    if !dir.join("lib/rustlib/src").exists() {
        let advice = format!("Rust lacks a target: run `rustup target add {}`", target.triple());
        if !is_installed("micromamba") {
            bail!(advice);
        }
        let mut create = Command::new("micromamba");
        create.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]);
        create.arg(&dir);
        run(create.args(["rust", "rust-src"].map(|name| format!("{name}={RUST_VERSION}"))))
            .context(advice)?;
    }
    Ok(dir.join("bin"))
}

/// The path of cargo-zigbuild. It finds Zig through the Python beside it.
fn zigbuild() -> Result<PathBuf> {
    let dir = root().canonicalize()?.join(format!("target/cargo-zigbuild-{ZIGBUILD_VERSION}"));
    let program = dir.join("bin/cargo-zigbuild");
    if !program.exists() {
        install(&[("virtualenv", "virtualenv")])?;
        run(Command::new("virtualenv").arg(&dir))?;
        let mut pip = Command::new(dir.join("bin/pip"));
        pip.args(["install", "--quiet", "--no-compile"]);
        run(pip.arg(format!("cargo-zigbuild=={ZIGBUILD_VERSION}")))?;
    }
    Ok(program)
}
