//! The cases of `cargo xtask guest` that run the product on Debian's kernels for ARM. Their scripts
//! are in `tests/guest/arm`.

use crate::commands::{quick_build, root, run, sealed, target_dir};
use crate::machine::{install, require_root};
use crate::toolchain::{Target, Toolchain};
use anyhow::Result;
use std::path::Path;
use std::process::Command;

/// The name of each case, and what it shows.
pub(crate) const CASES: [(&str, &str); 3] = [
    ("arm", "64-bit ARM: containers, seccomp, a build, a service, the mesh and the proxy"),
    ("arm-16k", "the same with pages of 16 KiB"),
    (MIXED, "a cluster of an x86-64 host and an ARM machine: images, the mesh, a volume's move"),
];
/// The case that also needs a binary for this machine.
const MIXED: &str = "mixed";

const TOOLS: &[(&str, &str)] = &[
    ("qemu-system-arm", "qemu-system-aarch64"),
    ("debian-archive-keyring", "/usr/share/keyrings/debian-archive-trixie-stable.gpg"),
    ("kmod", "depmod"),
    ("e2fsprogs", "mkfs.ext4"),
    ("xz-utils", "xz"),
    ("busybox-static", "busybox"),
    ("btrfs-progs", "mkfs.btrfs"),
    ("iproute2", "ip"),
    ("curl", "curl"),
];

pub(crate) fn is_case(word: &str) -> bool {
    CASES.iter().any(|(name, _)| *name == word)
}

/// Builds the product for ARM, and runs the cases until one fails.
pub(crate) fn build_and_run(names: &[&str]) -> Result<()> {
    if names.is_empty() {
        return Ok(());
    }
    let binary = Toolchain::install(Target::LinuxArm64)?.build("shoal-cli", "shoal", "dev")?;
    names.iter().try_for_each(|name| run_case(name, &binary))
}

/// Runs one case with `binary`, a `shoal` for ARM.
pub(crate) fn run_case(name: &str, binary: &Path) -> Result<()> {
    require_root()?;
    install(TOOLS)?;
    for part in ["root", "armhf", if name == "arm" { "kernel-4k" } else { "kernel-16k" }] {
        let mut download = Command::new(root().join("tests/guest/arm/debian.sh"));
        run(download.env("CARGO_TARGET_DIR", target_dir()?).arg(part))?;
    }
    let mut script = sealed(root().join("tests/guest/arm/run.sh"));
    script.env("CARGO_TARGET_DIR", target_dir()?).arg(name).arg(binary);
    if name == MIXED {
        script.arg(quick_build()?);
    }
    run(&mut script)
}
