//! The platform of this machine.

use shoal_model::spec::Platform;

/// The platform whose images this node runs and builds.
///
/// This is the platform of the daemon's binary, unless the daemon has a 32-bit personality
/// (`linux32`). Its containers inherit that personality, so their programs see a 32-bit machine.
pub fn machine_platform() -> Platform {
    let names = nix::sys::utsname::uname().ok();
    match names.as_ref().and_then(|names| names.machine().to_str()) {
        Some("i686") => Platform::new("linux", "386", ""),
        Some("armv8l") => Platform::new("linux", "arm", ""),
        _ => Platform::of_this_binary(),
    }
}
