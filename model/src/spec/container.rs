//! Signals, capabilities, sysctls and ulimits, as users write them.
//!
//! Managers and nodes both call these parsers, so a node never refuses a spelling that the managers
//! accepted. Specs keep the user's text and are parsed again at every start: a parser must not
//! become stricter.

use crate::spec::Ulimit;
use std::str::FromStr;

/// The names in signal(7) without `SIG`, in the order of their numbers on x86 and ARM, from 1.
const SIGNALS: [&str; 31] = [
    "HUP", "INT", "QUIT", "ILL", "TRAP", "ABRT", "BUS", "FPE", "KILL", "USR1", "SEGV", "USR2",
    "PIPE", "ALRM", "TERM", "STKFLT", "CHLD", "CONT", "STOP", "TSTP", "TTIN", "TTOU", "URG",
    "XCPU", "XFSZ", "VTALRM", "PROF", "WINCH", "IO", "PWR", "SYS",
];

/// The first and last real-time signal numbers, as programs see them.
const RTMIN: i32 = 34;
const RTMAX: i32 = 64;

/// The names in capabilities(7) without `CAP_`, in the order of their numbers.
pub const CAPABILITIES: [&str; 41] = [
    "CHOWN",
    "DAC_OVERRIDE",
    "DAC_READ_SEARCH",
    "FOWNER",
    "FSETID",
    "KILL",
    "SETGID",
    "SETUID",
    "SETPCAP",
    "LINUX_IMMUTABLE",
    "NET_BIND_SERVICE",
    "NET_BROADCAST",
    "NET_ADMIN",
    "NET_RAW",
    "IPC_LOCK",
    "IPC_OWNER",
    "SYS_MODULE",
    "SYS_RAWIO",
    "SYS_CHROOT",
    "SYS_PTRACE",
    "SYS_PACCT",
    "SYS_ADMIN",
    "SYS_BOOT",
    "SYS_NICE",
    "SYS_RESOURCE",
    "SYS_TIME",
    "SYS_TTY_CONFIG",
    "MKNOD",
    "LEASE",
    "AUDIT_WRITE",
    "AUDIT_CONTROL",
    "SETFCAP",
    "MAC_OVERRIDE",
    "MAC_ADMIN",
    "SYSLOG",
    "WAKE_ALARM",
    "BLOCK_SUSPEND",
    "AUDIT_READ",
    "PERFMON",
    "BPF",
    "CHECKPOINT_RESTORE",
];

/// The sysctls under `kernel.` that belong to an IPC namespace.
const IPC_SYSCTLS: [&str; 8] =
    ["msgmax", "msgmnb", "msgmni", "sem", "shmall", "shmmax", "shmmni", "shm_rmid_forced"];

/// The names in getrlimit(2) without `RLIMIT_`.
pub const ULIMITS: [&str; 16] = [
    "as",
    "core",
    "cpu",
    "data",
    "fsize",
    "locks",
    "memlock",
    "msgqueue",
    "nice",
    "nofile",
    "nproc",
    "rss",
    "rtprio",
    "rttime",
    "sigpending",
    "stack",
];

/// Why a container setting is invalid. The caller adds the field's name to the message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    #[error("`{}` is not a valid signal: use a name such as SIGTERM or a number from 1 to {RTMAX}", .0.escape_debug())]
    Signal(String),
    #[error("unknown capability: {0:?}: use a name such as CAP_NET_ADMIN, or ALL")]
    Capability(String),
    #[error("`{}` is not a valid key: use a name such as net.core.somaxconn", .0.escape_debug())]
    SysctlKey(String),
    #[error(
        "`{}` is not namespaced and would change the whole host: use net.*, fs.mqueue.*, kernel.{}",
        .0.escape_debug(),
        IPC_SYSCTLS.join(", kernel.")
    )]
    HostSysctl(String),
    #[error("`{}` is not a known ulimit: use {}", .0.escape_debug(), ULIMITS.join(", "))]
    UlimitName(String),
    #[error("{name}={soft}:{hard}: the soft limit must not exceed the hard one; -1 is unlimited")]
    UlimitOrder { name: &'static str, soft: i64, hard: i64 },
}

/// A special address in an extra /etc/hosts line that stands for the address of the container's
/// host.
pub const HOST_GATEWAY: &str = "host-gateway";

/// Whether an extra line of /etc/hosts may have this as its address.
pub fn is_host_address(text: &str) -> bool {
    text == HOST_GATEWAY || text.parse::<std::net::IpAddr>().is_ok()
}

/// Parsed from `KILL`, `SIGKILL`, `9` or `RTMIN+3`, in any case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Signal(i32);

impl Signal {
    /// The argument for kill(2).
    pub fn number(self) -> i32 {
        self.0
    }
}

impl FromStr for Signal {
    type Err = SettingError;

    fn from_str(text: &str) -> Result<Self, SettingError> {
        let number = text.parse().ok().or_else(|| named_signal(&text.to_ascii_uppercase()));
        let number = number.filter(|number| (1..=RTMAX).contains(number));
        number.map(Self).ok_or_else(|| SettingError::Signal(text.to_owned()))
    }
}

fn named_signal(name: &str) -> Option<i32> {
    let name = match name.strip_prefix("SIG").unwrap_or(name) {
        "CLD" => "CHLD",
        "IOT" => "ABRT",
        "POLL" => "IO",
        name => name,
    };
    for (prefix, base) in [("RTMIN", RTMIN), ("RTMAX", RTMAX)] {
        if let Some(offset) = name.strip_prefix(prefix) {
            let offset = if offset.is_empty() { 0 } else { offset.parse().ok()? };
            return base.checked_add(offset).filter(|number| *number >= RTMIN);
        }
    }
    SIGNALS.into_iter().zip(1..).find_map(|(known, number)| (known == name).then_some(number))
}

/// An entry of `--cap-add` or `--cap-drop`, parsed with or without `CAP_`, in any case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Capability {
    All,
    /// The kernel's number, an index into [`CAPABILITIES`].
    Number(usize),
}

impl FromStr for Capability {
    type Err = SettingError;

    fn from_str(text: &str) -> Result<Self, SettingError> {
        let upper = text.to_ascii_uppercase();
        let found = match upper.strip_prefix("CAP_").unwrap_or(&upper) {
            "ALL" => Some(Self::All),
            name => CAPABILITIES.iter().position(|known| *known == name).map(Self::Number),
        };
        found.ok_or_else(|| SettingError::Capability(text.to_owned()))
    }
}

/// The namespace that confines a sysctl.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SysctlNamespace {
    Network,
    Ipc,
}

impl SysctlNamespace {
    /// Returns the namespace that the sysctl `key` belongs to, based on the file that
    /// [`sysctl_path`] returns for it.
    ///
    /// # Errors
    /// The key is malformed, or would change the whole host.
    pub fn of(key: &str) -> Result<Self, SettingError> {
        match *sysctl_path(key)?.split('/').collect::<Vec<_>>() {
            ["net", _, ..] => Ok(Self::Network),
            ["fs", "mqueue", _, ..] => Ok(Self::Ipc),
            ["kernel", name] if IPC_SYSCTLS.contains(&name) => Ok(Self::Ipc),
            _ => Err(SettingError::HostSysctl(key.to_owned())),
        }
    }
}

/// The file of a sysctl, relative to `/proc/sys` and never outside it.
///
/// # Errors
/// The key is malformed.
pub fn sysctl_path(key: &str) -> Result<String, SettingError> {
    if key.split(['.', '/']).any(str::is_empty) || key.contains('\0') {
        return Err(SettingError::SysctlKey(key.to_owned()));
    }
    // As in sysctl(8): if the first separator is a slash, dots are not separators, but part of
    // interface names.
    Ok(match key.matches(['.', '/']).next() {
        Some("/") => key.to_owned(),
        _ => key.replace('.', "/"),
    })
}

/// A valid [`Ulimit`], with values as setrlimit(2) takes them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rlimit {
    /// One of [`ULIMITS`].
    pub name: &'static str,
    pub soft: u64,
    pub hard: u64,
}

impl TryFrom<&Ulimit> for Rlimit {
    type Error = SettingError;

    fn try_from(limit: &Ulimit) -> Result<Self, SettingError> {
        let name = ULIMITS.into_iter().find(|known| known.eq_ignore_ascii_case(&limit.name));
        let name = name.ok_or_else(|| SettingError::UlimitName(limit.name.clone()))?;
        let [soft, hard] = [limit.soft, limit.hard].map(|n| u64::try_from(n).unwrap_or(u64::MAX));
        if soft > hard {
            return Err(SettingError::UlimitOrder { name, soft: limit.soft, hard: limit.hard });
        }
        Ok(Self { name, soft, hard })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_extra_host_has_an_address_or_the_gateway() {
        assert!(["host-gateway", "10.0.0.1", "::1"].into_iter().all(is_host_address));
        assert!(!["", "host-gateway2", "10.0.0", "[::1]"].into_iter().any(is_host_address));
    }

    #[test]
    fn signals_have_names_and_numbers() {
        for (text, number) in [
            ("KILL", 9),
            ("SIGTERM", 15),
            ("sigint", 2),
            ("cld", 17),
            ("10", 10),
            ("RTMIN", 34),
            ("SIGRTMIN+3", 37),
            ("RTMAX-1", 63),
        ] {
            assert_eq!(text.parse(), Ok(Signal(number)), "{text}");
        }
        for text in ["", "0", "65", "-1", "SIG", "SIG9", "FOO", "RTMIN-1", "RTMAX+1", "RTMIN+31"] {
            assert!(text.parse::<Signal>().is_err(), "{text}");
        }
    }

    #[test]
    fn capabilities_are_read_in_any_case_with_or_without_prefix() {
        for (text, expected) in [
            ("CAP_NET_ADMIN", Some(Capability::Number(12))),
            ("net_admin", Some(Capability::Number(12))),
            ("all", Some(Capability::All)),
            ("CAP_ALL", Some(Capability::All)),
            ("NET", None),
            ("CAP_", None),
        ] {
            assert_eq!(text.parse().ok(), expected, "{text}");
        }
    }

    #[test]
    fn only_namespaced_sysctls_are_accepted() {
        use SysctlNamespace::{Ipc, Network};
        for (key, namespace, path) in [
            ("net.core.somaxconn", Network, "net/core/somaxconn"),
            ("net/ipv4/conf/eth0.1/tag", Network, "net/ipv4/conf/eth0.1/tag"),
            ("kernel/sem", Ipc, "kernel/sem"),
            ("fs.mqueue.msg_max", Ipc, "fs/mqueue/msg_max"),
        ] {
            assert_eq!(SysctlNamespace::of(key), Ok(namespace), "{key}");
            assert_eq!(sysctl_path(key).unwrap(), path);
        }
        for key in ["kernel.shmfoo", "kernel.sem.x", "vm.swappiness", "net", "fs.mqueue"] {
            assert_eq!(SysctlNamespace::of(key), Err(SettingError::HostSysctl(key.to_owned())));
        }
        for key in ["", "net.", "/net/x", "net/../kernel/core_pattern", "net.//.vm", "net.\0"] {
            assert_eq!(SysctlNamespace::of(key), Err(SettingError::SysctlKey(key.to_owned())));
        }
    }

    #[test]
    fn ulimits_need_a_known_name_and_ordered_values() {
        for (name, soft, hard, expected) in [
            ("nofile", 1, 2, Some(("nofile", 1, 2))),
            ("CORE", 0, -1, Some(("core", 0, u64::MAX))),
            ("nofile", 2, 1, None),
            ("nofile", -1, 1, None),
            ("files", 1, 1, None),
        ] {
            let limit = Ulimit { name: name.to_owned(), soft, hard };
            let read = Rlimit::try_from(&limit).map(|read| (read.name, read.soft, read.hard));
            assert_eq!(read.ok(), expected, "{limit:?}");
        }
    }
}
