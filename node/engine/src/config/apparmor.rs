//! The default AppArmor profile: checking whether this machine supports it, and loading it.

use oci_spec::runtime::Process;
use parking_lot::Mutex;
use std::io::{self, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

/// The name of the default AppArmor profile. It differs from Docker's, so that a Docker on the same
/// machine is not affected.
pub(crate) const DEFAULT_PROFILE: &str = "shoal-default";
const PROFILE_TEXT: &str = include_str!("shoal-default.apparmor");
const LOADED_PROFILES: &str = "/sys/kernel/security/apparmor/profiles";
const PARSERS: [&str; 3] =
    ["/usr/sbin/apparmor_parser", "/sbin/apparmor_parser", "/usr/bin/apparmor_parser"];

/// The program that compiles profiles, if this daemon may load any. It is looked up only once, so
/// that containers and their execs get the same profile.
static PARSER: LazyLock<Option<&str>> = LazyLock::new(|| {
    let may_load = is_enabled() && std::fs::File::open(LOADED_PROFILES).is_ok();
    PARSERS.into_iter().find(|path| may_load && Path::new(path).exists())
});

/// Whether the kernel has AppArmor.
pub(crate) fn is_enabled() -> bool {
    std::fs::read("/sys/module/apparmor/parameters/enabled")
        .is_ok_and(|text| text.starts_with(b"Y"))
}

/// Whether containers get the default profile.
pub(crate) fn has_default() -> bool {
    PARSER.is_some()
}

/// Returns a warning for `info` if the machine could apply the default profile to containers but
/// does not.
pub(crate) fn warning() -> Option<String> {
    let text = "containers run without an AppArmor profile, because the daemon can't load one: install the \
                package `apparmor`, and restart the daemon";
    (is_enabled() && !has_default()).then(|| text.to_owned())
}

/// Loads the default profile if this machine supports it. This function blocks.
///
/// The first call replaces any profile that an earlier version has loaded. Later calls load the
/// profile only if it has been unloaded, as `aa-remove-unknown` does.
pub(crate) fn load_default() -> io::Result<()> {
    static IS_OURS: Mutex<bool> = Mutex::new(false);
    let Some(parser) = *PARSER else { return Ok(()) };
    let mut is_ours = IS_OURS.lock();
    let is_default = |line: &str| line.split(" (").next() == Some(DEFAULT_PROFILE);
    if *is_ours && std::fs::read_to_string(LOADED_PROFILES)?.lines().any(is_default) {
        return Ok(());
    }
    let mut command = Command::new(parser);
    command.args(["--replace", "--skip-cache"]).stdout(Stdio::null());
    let mut child = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let written = child.stdin.take().map_or(Ok(()), |mut stdin| stdin.write_all(text().as_bytes()));
    let output = child.wait_with_output()?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
    }
    *is_ours = written.is_ok();
    written
}

/// Removes the default profile from an exec if the container's first process `pid` is unconfined.
/// That happens if the container is older than the profile, or if the profile was unloaded. With
/// the profile, the exec could not start or could not signal the container's processes, and a
/// health check would fail for a healthy program.
pub(crate) fn follow_container(process: &mut Process, pid: u32) {
    if process.apparmor_profile().as_deref() != Some(DEFAULT_PROFILE) {
        return;
    }
    let label = std::fs::read_to_string(format!("/proc/{pid}/attr/apparmor/current"));
    if label.is_ok_and(|label| label.trim_end() == "unconfined") {
        process.set_apparmor_profile(None);
    }
}

fn text() -> String {
    // Without a policy version, AppArmor 3 and later don't enforce the socket rules. AppArmor 2 has
    // no policy versions.
    let has_versions = Path::new("/etc/apparmor.d/abi/3.0").exists();
    let version = if has_versions { "abi <abi/3.0>,\n" } else { "" };
    // The daemon's own profile, such as `unconfined` or `name (enforce)`.
    let own = std::fs::read_to_string("/proc/self/attr/apparmor/current").unwrap_or_default();
    let own = own.trim_end().split(" (").next().filter(|name| !name.is_empty());
    format!("{version}@{{daemon}}=\"{}\"\n{PROFILE_TEXT}", own.unwrap_or("unconfined"))
}
