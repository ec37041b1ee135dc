//! Embeds the dashboard, and sets linker flags that make optimised builds smaller. They are set
//! here because a Cargo profile can't contain linker flags.
//!
//! `cli/portable` has this script too.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={}", root().join("cli/build.rs").display());
    let is = |name, value| env::var(name).is_ok_and(|found| found == value);
    // Only this target links with lld by default, and GNU ld lacks the option.
    if is("PROFILE", "release") && is("TARGET", "x86_64-unknown-linux-gnu") {
        println!("cargo::rustc-link-arg-bins=-Wl,--icf=all");
        // A static program registers its unwind tables itself, so backtraces work without their
        // index.
        println!("cargo::rustc-link-arg-bins=-Wl,--no-eh-frame-hdr");
    }
    let files = page_files()?;
    if is("PROFILE", "release") {
        if files.is_empty() {
            println!("cargo::warning=this build has no dashboard: run `cargo xtask web` first");
        }
        let features = env::var("CARGO_CFG_TARGET_FEATURE").unwrap_or_default();
        let is_server = env!("CARGO_PKG_NAME") == "shoal-cli" && is("CARGO_CFG_TARGET_OS", "linux");
        if is_server && !features.contains("crt-static") {
            println!(
                "cargo::warning=this build is not static, so it may not run on other machines: \
                 unset RUSTFLAGS, and use `cargo xtask install`"
            );
        }
    }
    let out = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    fs::write(out.join("page_files.rs"), format!("&[{}]", files.concat()))
}

/// Returns the path of the workspace's root, relative to the package's directory.
fn root() -> &'static Path {
    Path::new(if env!("CARGO_PKG_NAME") == "shoal-portable" { "../.." } else { ".." })
}

/// Returns Rust source for a (name, content) pair for each file that `cargo xtask web` has built.
/// There may be no files. They are embedded in this crate because no other crate depends on it, so
/// a change to the dashboard costs little more than linking.
fn page_files() -> io::Result<Vec<String>> {
    let dist = root().join("web/dist");
    if !dist.is_dir() {
        // Cargo treats a missing path as changed, and would rebuild this crate every time.
        println!("cargo::rerun-if-changed={}", root().join("web").display());
        return Ok(Vec::new());
    }
    println!("cargo::rerun-if-changed={}", dist.display());
    let mut files = Vec::new();
    for entry in fs::read_dir(dist.canonicalize()?)? {
        let entry = entry?;
        if let Some(name) = entry.file_name().to_str().and_then(|text| text.strip_suffix(".gz")) {
            files.push(format!("({name:?}, include_bytes!({:?})),", entry.path()));
        }
    }
    files.sort();
    Ok(files)
}
