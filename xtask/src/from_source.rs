//! The two commands for new users: `install` puts an optimised `shoal` on the `PATH`, and `demo`
//! runs the demo with a quick build.

use crate::binaries::{self, Profile, file_name, native_target, needs_container, target_named};
use crate::commands::{quick_build, root};
use crate::machine::{is_installed, require_namespaces};
use crate::toolchain::Target;
use crate::web;
use anyhow::{Context, Result, bail};
use std::fs;
use std::io::IsTerminal as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

const SERVERS: [Target; 2] = [Target::LinuxAmd64, Target::LinuxArm64];
const NO_DOCKER: &str = "a Mac needs Docker to build a server's binary. Alternatively, run `cargo \
     xtask build linux-amd64` (or `linux-arm64`) on a Linux computer, and pass the binary to \
     `shoal machine` with `--binary`";

/// Installs `shoal` into `dir`, and beside it the binaries for servers with these `architectures`.
pub(crate) fn install(dir: Option<&str>, architectures: &[&str]) -> Result<()> {
    let native = native_target()?;
    let servers = servers(native, architectures)?;
    let dir = dir.map_or_else(usual_dir, |dir| Ok(std::path::absolute(dir)?))?;
    fs::create_dir_all(&dir).with_context(|| format!("failed to make `{}`", dir.display()))?;
    let has_page = web::build_if_possible();
    // Build everything before replacing anything, so that a failed build leaves a consistent set of
    // programs installed.
    let client = binaries::build(native, Profile::Release)?;
    let built =
        servers.iter().map(|server| Ok((*server, binaries::build(*server, Profile::Release)?)));
    let built: Vec<(Target, PathBuf)> = built.collect::<Result<_>>()?;

    println!();
    for server in SERVERS {
        let place = dir.join(file_name(env!("CARGO_PKG_VERSION"), server));
        if let Some((_, binary)) = built.iter().find(|(target, _)| *target == server) {
            put(binary, &place, 0o644)?;
        } else if place.exists() {
            // The version does not change with each commit, so the new client would take this stale
            // server binary for one of its own build.
            fs::remove_file(&place)?;
            println!("removed `{}`, which is from an earlier build", place.display());
        }
    }
    put(&client, &dir.join("shoal"), 0o755)?;
    advise_on_path(&dir);
    if !has_page {
        println!(
            "WARNING: this build has no dashboard: install Node.js and npm, and run this command \
             again"
        );
    }
    if native.is_mac() && servers.is_empty() {
        println!("WARNING: this build has no binary to send to servers: {NO_DOCKER}");
    }
    Ok(())
}

/// Returns the server targets to build in addition to the native one. A client on a Mac needs a
/// Linux binary to set up a server.
fn servers(native: Target, architectures: &[&str]) -> Result<Vec<Target>> {
    if native.is_mac() && architectures.is_empty() {
        if !is_installed("docker") {
            return Ok(Vec::new());
        }
        println!("This builds for servers with x86-64. For ARM, run `cargo xtask install arm64`.");
        return Ok(vec![Target::LinuxAmd64]);
    }
    let mut servers = Vec::new();
    for name in architectures {
        let Ok(server) = target_named(&format!("linux-{name}")) else {
            bail!("there is no architecture `{name}`: use amd64 or arm64");
        };
        if needs_container(server) && !is_installed("docker") {
            bail!("{NO_DOCKER}");
        }
        if server != native {
            servers.push(server);
        }
    }
    Ok(servers)
}

/// Returns the default install directory. It belongs to the user, so that root is not needed and
/// the binary of this machine's daemon is not replaced.
fn usual_dir() -> Result<PathBuf> {
    let home = std::env::home_dir().context("you have no home directory: specify `--dir DIR`")?;
    let cargo_home = std::env::var_os("CARGO_HOME").map_or(home.join(".cargo"), PathBuf::from);
    let cargo_dir = cargo_home.join("bin");
    let candidates = [cargo_dir.clone(), home.join(".local/bin"), home.join("bin")];
    let path = path();
    Ok(candidates.into_iter().find(|dir| path.contains(dir)).unwrap_or(cargo_dir))
}

fn path() -> Vec<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).collect()
}

/// Installs a binary by renaming a copy into place. Linux refuses to overwrite a running program,
/// and macOS kills one that was overwritten.
fn put(binary: &Path, place: &Path, mode: u32) -> Result<()> {
    let staged = place.with_file_name(".shoal.new");
    fs::copy(binary, &staged)
        .and_then(|_| fs::set_permissions(&staged, fs::Permissions::from_mode(mode)))
        .and_then(|()| fs::rename(&staged, place))
        .with_context(|| format!("failed to write `{}`: try `--dir DIR`", place.display()))?;
    println!("installed `{}`", place.display());
    Ok(())
}

fn advise_on_path(dir: &Path) {
    let first = path().into_iter().map(|entry| entry.join("shoal")).find(|file| file.is_file());
    let advice = format!("export PATH=\"{}:$PATH\"", dir.display());
    match first {
        Some(first) if first.canonicalize().ok() == dir.join("shoal").canonicalize().ok() => {}
        Some(first) => {
            println!(
                "WARNING: `{}` comes first in your PATH. Remove it, or run: {advice}",
                first.display()
            );
        }
        None => {
            println!("WARNING: the installation directory is not in your PATH. Add it: {advice}")
        }
    }
}

/// Replaces this process with `shoal playground demo`, so that the demo receives Ctrl-C and cleans
/// up before the shell prompt returns.
pub(crate) fn demo(flags: &[&str]) -> Result<()> {
    if cfg!(not(target_os = "linux")) {
        bail!(
            "the demo needs Linux. Run `cargo xtask install` to build the client for this computer"
        );
    }
    require_namespaces()?;
    let has_page = web::build_if_possible();
    let mut demo = Command::new(quick_build()?);
    demo.args(["playground", "demo"]).current_dir(root());
    // Add the dashboard only when run from a terminal, because the demo then keeps running until
    // someone stops it.
    if has_page && std::io::stdin().is_terminal() && !flags.contains(&"--ui") {
        demo.arg("--ui");
    }
    Err(demo.args(flags).exec()).context("failed to run `shoal`")
}
