//! Exceptions (`allowance` in the API): permissions that an admin grants to stacks, beyond the
//! settings that every deployer may use. See docs/reference/deployers.md.

use super::pattern::StackPattern;
use super::rights::Access;
use crate::Meta;
use crate::primitives::id::AllowanceId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

/// The usual paths of the daemon's socket.
const SOCKETS: [&str; 4] = [
    "/run/shoal/shoal.sock",
    "/var/run/shoal/shoal.sock",
    "/run/docker.sock",
    "/var/run/docker.sock",
];

/// The paths that contain a node's keys, disks and processes, and the sockets of programs that run
/// as root.
const KEYS: [&str; 14] = [
    "/dev",
    "/etc/shadow",
    "/etc/shoal",
    "/etc/ssh",
    "/proc",
    "/root",
    "/run/containerd",
    "/run/dbus",
    "/run/shoal",
    "/run/systemd",
    "/sys",
    "/var/lib/docker",
    "/var/lib/shoal",
    "/var/run/shoal",
];

/// The paths that contain programs that root runs, and their configuration.
const PROGRAMS: [&str; 9] =
    ["/bin", "/boot", "/etc", "/home", "/lib", "/lib64", "/sbin", "/usr", "/var/spool/cron"];

/// An exception: resources that the deployers of some stacks may use, although those stacks don't
/// own them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allowance {
    pub id: AllowanceId,
    pub meta: Meta,
    /// The stacks that the exception applies to. The pattern is unique in the cluster, and the
    /// stacks need not exist.
    pub stacks: StackPattern,
    /// Never empty.
    pub allowed: BTreeSet<Allowed>,
}

/// One resource that a stack may use. Objects are identified by name, so an entry still applies to
/// an object that is recreated.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Allowed {
    /// Exactly this host path. Subdirectories are not included, because one could be a symlink to
    /// anywhere.
    Bind {
        /// The path, normalized by [`bind_path`].
        path: String,
        read_only: bool,
    },
    Network(String),
    Secret(String),
    Config(String),
    /// The volumes of this name, with whatever driver and options they have.
    Volume(String),
    /// A service that the stack's routes may call to authenticate their requests.
    ForwardAuth(String),
    /// A pattern for [`crate::image::stack_images::matches()`].
    Image(String),
    /// Exactly this repository, for the backups of the stack's own volumes.
    Backup {
        location: String,
        /// A secret that the stack may refer to for this repository, but can't read.
        secret: Option<String>,
    },
}

/// Why bind-mounting a path gives a container root access to its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WayToRoot {
    Socket,
    Keys,
    Programs,
}

impl Allowance {
    /// Whether the caller has a role in some stack that this exception could apply to.
    pub fn concerns(&self, access: &Access) -> bool {
        let meets = |one: &StackPattern, other: &StackPattern| {
            one.matches(other.as_str().trim_end_matches('*'))
        };
        let mut granted = access.grants().iter().flat_map(|grant| &grant.stacks);
        access.is_admin() || granted.any(|own| meets(own, &self.stacks) || meets(&self.stacks, own))
    }
}

impl Allowed {
    /// Returns the entry's key: the flag of `shoal stack allow` without its dashes, and the path,
    /// name or location. An exception has at most one entry for each key.
    pub fn subject(&self) -> (&'static str, &str) {
        match self {
            Self::Bind { path, .. } => ("bind", path),
            Self::Network(name) => ("network", name),
            Self::Secret(name) => ("secret", name),
            Self::Config(name) => ("config", name),
            Self::Volume(name) => ("volume", name),
            Self::ForwardAuth(name) => ("forward-auth", name),
            Self::Image(pattern) => ("image", pattern),
            Self::Backup { location, .. } => ("backup", location),
        }
    }
}

/// Formats the entry as flags of `shoal stack allow`. The output is safe for an admin to paste into
/// a shell, no matter who chose the values.
impl fmt::Display for Allowed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (flag, name) = self.subject();
        let mode = if matches!(self, Self::Bind { read_only: true, .. }) { ":ro" } else { "" };
        write!(f, "--{flag} {}", shell_word(&format!("{name}{mode}")))?;
        if let Self::Backup { secret: Some(secret), .. } = self {
            write!(f, " --backup-secret {}", shell_word(secret))?;
        }
        Ok(())
    }
}

fn shell_word(text: &str) -> String {
    let text = crate::primitives::error::printable(text, 1_024);
    shlex::try_quote(&text).unwrap_or_default().into_owned()
}

impl WayToRoot {
    /// Returns the known way in which a bind mount of `path` gives root access, if any. Symlinks
    /// and non-default data roots are not detected.
    pub fn of_bind(path: &Path, read_only: bool) -> Option<Self> {
        let holds = |place: &&str| Path::new(place).starts_with(path);
        let touches = |place: &&str| holds(place) || path.starts_with(place);
        if !path.is_absolute() {
            None
        } else if SOCKETS.iter().any(holds) {
            Some(Self::Socket)
        } else if KEYS.iter().any(touches) {
            Some(Self::Keys)
        } else {
            (!read_only && PROGRAMS.iter().any(touches)).then_some(Self::Programs)
        }
    }
}

impl fmt::Display for WayToRoot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Socket => "the daemon's socket gives root access to that node",
            Self::Keys => {
                "the keys, devices or processes under that path can give root access to that node"
            }
            Self::Programs => "writing to that path can give root access to that node",
        })
    }
}

/// Normalizes a bind source by removing repeated slashes, `.` and a trailing slash. Returns `None`
/// if the text alone does not identify the file: it is not absolute, or contains `..` or a
/// placeholder.
pub fn bind_path(source: &str) -> Option<String> {
    let parts: Vec<_> = source.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    let is_plain = source.starts_with('/')
        && !parts.contains(&"..")
        && !source.contains("{{")
        && !source.contains(char::is_control);
    is_plain.then(|| format!("/{}", parts.join("/")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{Grant, Role};

    #[test]
    fn a_bind_has_one_spelling() {
        assert_eq!(bind_path("//srv/./shop/").as_deref(), Some("/srv/shop"));
        for unclear in ["srv", "/srv/link/../shop", "/srv/{{.Node.Hostname}}", "/a\nb"] {
            assert_eq!(bind_path(unclear), None, "{unclear}");
        }
    }

    #[test]
    fn the_usual_ways_to_root_are_known() {
        for (path, read_only, way) in [
            ("/", true, Some(WayToRoot::Socket)),
            ("/var/run/docker.sock", true, Some(WayToRoot::Socket)),
            ("/var/lib/shoal/certs", true, Some(WayToRoot::Keys)),
            ("/etc", true, Some(WayToRoot::Keys)),
            ("/etc/cron.d", false, Some(WayToRoot::Programs)),
            ("/etc/localtime", true, None),
            ("/srv/shop", false, None),
        ] {
            assert_eq!(WayToRoot::of_bind(Path::new(path), read_only), way, "{path}");
        }
    }

    #[test]
    fn a_hint_runs_nothing_in_the_shell_of_an_admin() {
        let bind =
            |path: &str| Allowed::Bind { path: path.to_owned(), read_only: true }.to_string();
        assert_eq!(bind("/srv/shop"), "--bind /srv/shop:ro");
        assert_eq!(bind("/a;reboot"), "--bind '/a;reboot:ro'");
    }

    #[test]
    fn an_allowance_concerns_those_who_share_a_stack_with_it() {
        for (stacks, granted, concerns) in [
            ("shop", "shop*", true),
            ("shop-pr-*", "shop*", true),
            ("*", "shop", true),
            ("shop-pr-*", "shop", false),
            ("bank", "shop*", false),
        ] {
            let allowance = Allowance {
                id: AllowanceId::MIN,
                meta: Meta::default(),
                stacks: stacks.parse().unwrap(),
                allowed: BTreeSet::new(),
            };
            let grant = Grant::new(Role::Viewer, vec![granted.parse().unwrap()]);
            assert_eq!(allowance.concerns(&Access::new("anna", [grant])), concerns, "{stacks}");
        }
    }
}
