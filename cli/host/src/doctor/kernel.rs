//! Checks the kernel's version, its modules and its control groups. Nothing is loaded or mounted.
//!
//! `root` is `/`, except in tests.

use nix::sys::statvfs::{FsFlags, statvfs};
use shoal_client::server::{Check, Finding, quoted};
use std::collections::BTreeSet;
use std::fs::{File, read_to_string};
use std::path::Path;

const VERSION_MIN: (u32, u32) = (5, 12);
const NAMESPACES: [&str; 6] = ["cgroup", "ipc", "mnt", "net", "pid", "uts"];
/// The modules that Shoal needs, each with the option that builds it.
const MODULES: [(&str, &str); 12] = [
    ("overlay", "OVERLAY_FS"),
    ("bridge", "BRIDGE"),
    ("veth", "VETH"),
    ("vxlan", "VXLAN"),
    ("nf_tables", "NF_TABLES"),
    ("nft_chain_nat", "NFT_NAT"),
    ("nft_nat", "NFT_NAT"),
    ("nft_masq", "NFT_MASQ"),
    ("nft_ct", "NFT_CT"),
    ("nft_fib_ipv4", "NFT_FIB_IPV4"),
    ("nft_numgen", "NFT_NUMGEN"),
    ("nft_hash", "NFT_HASH"),
];
/// The cgroup controllers needed for the most common container limits.
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];
const OTHER_KERNEL: &str = "install your distribution's standard kernel, and reboot";

pub(super) fn check(root: &Path) -> Vec<Finding> {
    let release = read_to_string(root.join("proc/sys/kernel/osrelease")).unwrap_or_default();
    let release = release.trim();
    vec![version(root, release), modules(root, release), cgroups(root)]
}

fn version(root: &Path, release: &str) -> Finding {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map_while(|n| n.parse().ok());
    let Some(version) = numbers.next().zip(numbers.next()) else {
        return Check::Kernel.skipped("`/proc` does not report the kernel's version");
    };
    if version < VERSION_MIN {
        let (major, minor) = VERSION_MIN;
        let message = format!("Linux {release} is too old: Shoal needs {major}.{minor} or newer");
        return Check::Kernel.error(message, "upgrade the kernel or the distribution, and reboot");
    }
    let is_missing = |name: &&str| root.join("proc/self/ns").join(name).symlink_metadata().is_err();
    match quoted(NAMESPACES.into_iter().filter(is_missing)).as_str() {
        "" => Check::Kernel.ok(format!("Linux {release}")),
        missing => {
            Check::Kernel.error(format!("the kernel lacks the namespaces {missing}"), OTHER_KERNEL)
        }
    }
}

fn modules(root: &Path, release: &str) -> Finding {
    let listed = listed_modules(root, release);
    let config = kernel_config(root);
    if listed.is_none() && config.is_none() {
        return Check::Modules
            .skipped(format!("neither `/lib/modules/{release}` nor `/proc/config.gz` exists"));
    }
    let is_set = |option: &str, value: &str| {
        let wanted = format!("CONFIG_{option}={value}");
        config.as_ref().is_some_and(|config| config.lines().any(|line| line == wanted))
    };
    let has = |name: &str, option: &str| {
        root.join("sys/module").join(name).exists()
            || listed.as_ref().is_some_and(|listed| listed.contains(name))
            || is_set(option, "y")
    };
    let missing: Vec<_> = MODULES.into_iter().filter(|(name, option)| !has(name, option)).collect();
    let names = quoted(missing.iter().map(|(name, _)| name));
    if missing.is_empty() {
        return wireguard(root, has("wireguard", "WIREGUARD"));
    }
    // If this is a container, its host may still load the missing modules on demand.
    if listed.is_none() && missing.iter().all(|(_, option)| is_set(option, "m")) {
        return Check::Modules.warning(
            format!("{names} are not loaded, and `/lib/modules/{release}` is missing"),
            "if the kernel was upgraded, reboot; in a container, load the modules on the host",
        );
    }
    Check::Modules.error(format!("the kernel lacks {names}"), OTHER_KERNEL)
}

fn wireguard(root: &Path, is_in_kernel: bool) -> Finding {
    if is_in_kernel {
        Check::Modules.ok("all required modules are available, and WireGuard is in the kernel")
    } else if root.join("dev/net/tun").exists() {
        Check::Modules.ok("all required modules are available; WireGuard runs in userspace")
    } else {
        Check::Modules.error(
            "there is neither WireGuard nor `/dev/net/tun`, so containers can't reach other nodes",
            "run `modprobe tun`; in a container, give the container access to `/dev/net/tun`",
        )
    }
}

/// The modules that are built in or can be loaded. Each line of these lists starts with a path such
/// as `fs/a-b.ko.xz`.
fn listed_modules(root: &Path, release: &str) -> Option<BTreeSet<String>> {
    let read = |name| read_to_string(root.join("lib/modules").join(release).join(name)).ok();
    let lists = read("modules.dep")? + &read("modules.builtin")?;
    let paths = lists.lines().filter_map(|line| line.split_once(".ko"));
    Some(paths.filter_map(|(path, _)| Some(path.rsplit('/').next()?.replace('-', "_"))).collect())
}

fn kernel_config(root: &Path) -> Option<String> {
    let file = File::open(root.join("proc/config.gz")).ok()?;
    std::io::read_to_string(flate2::read::GzDecoder::new(file)).ok()
}

fn cgroups(root: &Path) -> Finding {
    let top = root.join("sys/fs/cgroup");
    let unified = read_to_string(top.join("cgroup.controllers")).ok();
    // Returns the mount point of the cgroup hierarchy that has the given controller.
    let mount = |name: &str| match &unified {
        Some(all) => all.split_whitespace().any(|word| word == name).then(|| top.clone()),
        None => Some(top.join(name)).filter(|dir| dir.join("cgroup.procs").exists()),
    };
    let any = unified.as_ref().map(|_| top.clone());
    let Some(any) = any.or_else(|| CONTROLLERS.into_iter().find_map(mount)) else {
        return Check::Cgroups.error(
            "no control groups are mounted on `/sys/fs/cgroup`",
            "run `mount -t cgroup2 none /sys/fs/cgroup`, and add that to `/etc/fstab`",
        );
    };
    if statvfs(&any).is_ok_and(|mount| mount.flags().contains(FsFlags::ST_RDONLY)) {
        return Check::Cgroups.error(
            format!("`{}` is read-only", any.display()),
            "mount it writable; in a container, give the container control groups of its own",
        );
    }
    match quoted(CONTROLLERS.into_iter().filter(|name| mount(name).is_none())).as_str() {
        "" => Check::Cgroups.ok(if unified.is_some() { "version 2" } else { "version 1" }),
        missing => Check::Cgroups.warning(
            format!("limits on {missing} can't be enforced: the controllers are not available"),
            "remove `cgroup_disable` from the kernel's command line (on a Raspberry Pi, add \
             `cgroup_enable=memory`), and reboot",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_client::server::Status;
    use std::io::Write as _;

    const RELEASE: &str = "proc/sys/kernel/osrelease";
    const LOADABLE: &str = "lib/modules/6.1.0-1/modules.dep";
    const BUILT_IN: &str = "lib/modules/6.1.0-1/modules.builtin";
    const UNIFIED: &str = "sys/fs/cgroup/cgroup.controllers";

    /// Runs the checks on a healthy fake machine with these files changed (`None` removes a file).
    /// Returns the findings that are not `ok`.
    fn unusual(changes: &[(&str, Option<&[u8]>)]) -> Vec<(Status, String)> {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, content: &[u8]| {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, content).unwrap();
        };
        let loadable =
            MODULES[1..].iter().map(|(name, _)| format!("net/{name}.ko.xz: a/b.ko.xz\n"));
        write(RELEASE, b"6.1.0-1\n");
        write(LOADABLE, loadable.collect::<String>().as_bytes());
        write(BUILT_IN, b"kernel/fs/overlayfs/overlay.ko\n");
        write(UNIFIED, b"cpuset cpu io memory pids\n");
        write("dev/net/tun", b"");
        NAMESPACES.iter().for_each(|name| write(&format!("proc/self/ns/{name}"), b""));
        for (path, content) in changes {
            match content {
                Some(content) => write(path, content),
                None => std::fs::remove_file(root.path().join(path)).unwrap(),
            }
        }
        let found = check(root.path()).into_iter().filter(|it| it.status != Status::Ok);
        found.map(|it| (it.status, it.message)).collect()
    }

    fn expect(changes: &[(&str, Option<&[u8]>)], status: Status, words: &str) {
        let found = unusual(changes);
        assert!(found.iter().any(|it| it.0 == status && it.1.contains(words)), "{found:?}");
    }

    /// A `config.gz` in which all of our options have this value.
    fn config(value: &str) -> Vec<u8> {
        let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        for (_, option) in MODULES {
            writeln!(packed, "CONFIG_{option}={value}").unwrap();
        }
        packed.finish().unwrap()
    }

    #[test]
    fn healthy_kernels_of_all_kinds_have_no_finding() {
        assert_eq!(unusual(&[]), []);
        assert_eq!(unusual(&[(LOADABLE, None), ("proc/config.gz", Some(&config("y")))]), []);
        assert_eq!(unusual(&[(BUILT_IN, Some(b"")), ("sys/module/overlay/refcnt", Some(b""))]), []);
        assert_eq!(unusual(&[("dev/net/tun", None), ("sys/module/wireguard/x", Some(b""))]), []);
        let first_version = [
            (UNIFIED, None),
            ("sys/fs/cgroup/cpu/cgroup.procs", Some(&b""[..])),
            ("sys/fs/cgroup/memory/cgroup.procs", Some(b"")),
            ("sys/fs/cgroup/pids/cgroup.procs", Some(b"")),
        ];
        assert_eq!(unusual(&first_version), []);
    }

    #[test]
    fn what_a_kernel_lacks_is_named() {
        expect(&[(RELEASE, Some(b"5.4.0-216-generic\n"))], Status::Error, "5.4.0-216-generic");
        expect(&[("proc/self/ns/net", None)], Status::Error, "namespaces `net`");
        expect(&[(BUILT_IN, Some(b""))], Status::Error, "lacks `overlay`");
        expect(&[("dev/net/tun", None)], Status::Error, "neither WireGuard");
        expect(&[(LOADABLE, None)], Status::Skipped, "/lib/modules/6.1.0-1");
        expect(
            &[(LOADABLE, None), ("proc/config.gz", Some(&config("m")))],
            Status::Warning,
            "`veth`",
        );
        expect(&[(UNIFIED, Some(b"cpuset cpu pids"))], Status::Warning, "limits on `memory` can't");
        expect(&[(UNIFIED, None)], Status::Error, "no control groups");
    }
}
