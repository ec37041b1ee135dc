//! The local driver's options: a file system to mount on the volume's directory, or a size limit.

use crate::error::{EngineError, ErrorKind, Result};
use nix::mount::{MsFlags, mount};
use std::collections::BTreeMap;
use std::io;
use std::net::ToSocketAddrs as _;
use std::path::Path;

type Options = BTreeMap<String, String>;

/// The mount(8) options that set and clear each flag.
const FLAGS: [(&str, &str, MsFlags); 15] = [
    ("ro", "rw", MsFlags::MS_RDONLY),
    ("nosuid", "suid", MsFlags::MS_NOSUID),
    ("nodev", "dev", MsFlags::MS_NODEV),
    ("noexec", "exec", MsFlags::MS_NOEXEC),
    ("sync", "async", MsFlags::MS_SYNCHRONOUS),
    ("dirsync", "", MsFlags::MS_DIRSYNC),
    ("mand", "nomand", MsFlags::MS_MANDLOCK),
    ("noatime", "atime", MsFlags::MS_NOATIME),
    ("nodiratime", "diratime", MsFlags::MS_NODIRATIME),
    ("relatime", "norelatime", MsFlags::MS_RELATIME),
    ("strictatime", "nostrictatime", MsFlags::MS_STRICTATIME),
    ("bind", "", MsFlags::MS_BIND),
    ("rbind", "", MsFlags::MS_BIND.union(MsFlags::MS_REC)),
    ("private", "rprivate", MsFlags::empty()),
    ("defaults", "", MsFlags::empty()),
];

pub(super) fn check(options: &Options) -> Result<()> {
    for key in options.keys() {
        let needed: &[&str] = match key.as_str() {
            "type" | "device" | "o" => &["device", "type"],
            "size" => &[],
            _ => {
                return Err(EngineError::invalid(
                    "option",
                    format!("{key:?}; use type, device, o or size"),
                ));
            }
        };
        if let Some(missing) = needed.iter().find(|name| !options.contains_key(**name)) {
            return Err(EngineError::bad_setting(format!("missing required option: {missing:?}")));
        }
    }
    Ok(())
}

/// Mounts a volume's device on `target`. This blocks for as long as a file server takes to respond.
/// The error omits the option `o`, which may contain a password.
pub(crate) fn mount_device(options: &Options, target: &Path) -> Result<()> {
    let [kind, device, words] =
        ["type", "device", "o"].map(|key| options.get(key).map_or("", String::as_str));
    let mounted = arguments(kind, device, words).and_then(|(flags, data)| {
        mount(Some(device), target, Some(kind), flags, Some(data.as_str()))?;
        let none = None::<&str>;
        let bind = MsFlags::MS_BIND;
        // A new bind mount ignores all other flags, so a remount applies them.
        if flags.contains(bind) && !flags.difference(bind | MsFlags::MS_REC).is_empty() {
            let source = nix::sys::statvfs::statvfs(target)?.flags().bits();
            let kept =
                MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
            let flags = flags | (MsFlags::from_bits_truncate(source) & kept);
            mount(none, target, none, flags | MsFlags::MS_REMOUNT, none)?;
        }
        Ok(())
    });
    mounted.map_err(|err| EngineError::Setting {
        kind: ErrorKind::Internal,
        message: format!(
            "failed to mount local volume: mount {device}:{} of type `{kind}`: {}",
            target.display(),
            err.to_string().to_lowercase()
        ),
    })
}

/// Returns the flags and data for mount(2). The kernel does not resolve host names, so server names
/// are resolved to addresses here.
fn arguments(kind: &str, device: &str, words: &str) -> io::Result<(MsFlags, String)> {
    let mut flags = MsFlags::empty();
    let mut data = Vec::new();
    let mut server = match kind {
        "nfs" | "nfs4" => Some(device.split_once(":/").map_or("", |(host, _)| host)),
        "cifs" | "smb3" => device.trim_start_matches('/').split('/').next(),
        _ => None,
    };
    for word in words.split(',') {
        let flag =
            FLAGS.iter().find(|(on, off, _)| !word.is_empty() && [*on, *off].contains(&word));
        match (flag, word.split_once('=')) {
            (Some((on, _, flag)), _) => flags.set(*flag, *on == word),
            (_, Some(("addr" | "ip", name))) if server.is_some() => server = Some(name),
            // Empty options are kept too, because CIFS escapes a comma in a password as two commas.
            _ if !words.is_empty() => data.push(word.to_owned()),
            _ => {}
        }
    }
    if let Some(name) = server.filter(|name| !name.is_empty()) {
        let found = (name.trim_matches(['[', ']']), 0).to_socket_addrs()?;
        let address =
            found.min_by_key(std::net::SocketAddr::is_ipv6).ok_or(io::ErrorKind::NotFound)?;
        data.push(format!("addr={}", address.ip()));
    }
    Ok((flags, data.join(",")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_get_addresses_and_flags_leave_the_data() {
        let check = |kind, device, words, flags, data: &str| {
            assert_eq!(arguments(kind, device, words).unwrap(), (flags, data.to_owned()));
        };
        check(
            "nfs",
            ":/x",
            "addr=localhost,ro,vers=4",
            MsFlags::MS_RDONLY,
            "vers=4,addr=127.0.0.1",
        );
        check("nfs4", "[::1]:/x", "", MsFlags::empty(), "addr=::1");
        check(
            "cifs",
            "//10.0.0.1/x",
            "password=a,,b",
            MsFlags::empty(),
            "password=a,,b,addr=10.0.0.1",
        );
        check("none", "/x", "ro,bind,rw", MsFlags::MS_BIND, "");
    }
}
