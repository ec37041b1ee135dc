//! Where Shoal is installed on a server. `shoal install` puts it there, and `shoal machine` looks there.

/// The binary after `shoal install`.
pub const LOCAL_BINARY: &str = "/usr/local/bin/shoal";
/// The binary of a package.
pub const PACKAGE_BINARY: &str = "/usr/bin/shoal";
/// One of these exists if a package has installed Shoal.
pub const PACKAGE_UNITS: [&str; 2] =
    ["/usr/lib/systemd/system/shoal.service", "/lib/systemd/system/shoal.service"];
