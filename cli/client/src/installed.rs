//! The paths of a Shoal installation on a server. `shoal install` creates these files, and `shoal
//! machine` looks for them.

/// The path of the binary that `shoal install` installs.
pub const LOCAL_BINARY: &str = "/usr/local/bin/shoal";
/// The path of the binary that a system package installs.
pub const PACKAGE_BINARY: &str = "/usr/bin/shoal";
/// One of these exists if a package has installed Shoal.
pub const PACKAGE_UNITS: [&str; 2] =
    ["/usr/lib/systemd/system/shoal.service", "/lib/systemd/system/shoal.service"];
/// Where `shoal machine` puts [`DOCKER_STAND_IN`] on a manager that has no `docker`.
pub const DOCKER_STAND_IN_PATH: &str = "/usr/local/bin/docker";
/// A stand-in script for `docker`. Docker's client reaches a daemon over ssh by running `docker` on
/// the remote machine. The script serves that call, and defers to a real Docker that is installed
/// later. A file with any other content is not recognized as Shoal's, so this text must never
/// change.
pub const DOCKER_STAND_IN: &str = r#"#!/bin/sh
# Lets Docker's client reach Shoal over ssh. `shoal uninstall` removes this file.
for real in /usr/bin/docker /snap/bin/docker; do
    [ ! -x "$real" ] || exec "$real" "$@"
done
exec shoal "$@"
"#;
