//! Checks this machine's disk, clock, ports and certificate, and looks for Docker. No daemon is
//! needed.

use super::setup::DaemonSetup;
use nix::sys::statfs::{FUSE_SUPER_MAGIC, NFS_SUPER_MAGIC, OVERLAYFS_SUPER_MAGIC, statfs};
use nix::sys::statvfs::FsFlags;
use shoal_client::server::{Check, Finding, absolute_time, human_size};
use shoal_model::Timestamp;
use shoal_model::primitives::error::chain;
use shoal_overlay_net::probe::PROBE_PORT;
use shoal_transport::files::IdentityFiles;
use shoal_transport::{Identity, renewal};
use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

/// The value at which the kernel's estimate of the clock's error saturates while nothing adjusts
/// the clock. `timedatectl` uses the same threshold.
const UNSYNCHRONISED_ERROR_US: libc::c_long = 16_000_000;
/// How far the clocks of two nodes may differ.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(3_600);
/// How long a certificate renewal may take once it is due.
const RENEWAL_TIME_MAX: Duration = Duration::from_secs(60);
const SET_CLOCK: &str =
    "run `timedatectl set-ntp true`; if that is refused, install `systemd-timesyncd` or `chrony`";

pub(super) fn disk(setup: &DaemonSetup) -> Finding {
    let root = setup.data_root.display();
    let elsewhere =
        "set `data-root` in /etc/shoal/daemon.json to a directory on ext4, XFS or Btrfs";
    let Some(disk) = setup.data_root.ancestors().find_map(|dir| statfs(dir).ok()) else {
        return Check::Disk.skipped(format!("the file system of `{root}` can't be read"));
    };
    if disk.flags().contains(FsFlags::ST_RDONLY) {
        let fix = format!("look for disk errors in `dmesg`, or {elsewhere}");
        return Check::Disk.error(format!("`{root}` is on a read-only file system"), fix);
    }
    let unfit = [
        (OVERLAYFS_SUPER_MAGIC, "overlayfs"),
        (NFS_SUPER_MAGIC, "NFS"),
        (FUSE_SUPER_MAGIC, "FUSE"),
    ];
    if let Some((_, kind)) = unfit.iter().find(|(magic, _)| *magic == disk.filesystem_type()) {
        let message = format!("`{root}` is on {kind}, which can't store container layers");
        return Check::Disk.error(message, elsewhere);
    }
    let blocks = i64::try_from(disk.blocks_available()).unwrap_or(i64::MAX);
    let free = human_size(blocks.saturating_mul(disk.block_size()));
    match setup.disk_shortage {
        None => Check::Disk.ok(format!("{free} free for `{root}`")),
        Some(shortage) => Check::Disk.error(
            format!("`{root}` is {shortage} ({free} free), so this machine accepts no new tasks"),
            "delete files or enlarge the disk; `shoal system df` shows what Shoal uses, and \
             `shoal system prune` frees some of it",
        ),
    }
}

pub(super) fn clock() -> Finding {
    // SAFETY: the struct has only integers, for which zero is valid.
    let mut state: libc::timex = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer is valid. With `modes` at zero, the call only reads the clock's state.
    if unsafe { libc::adjtimex(&mut state) } < 0 {
        return Check::Clock
            .skipped("the kernel does not report whether the clock is synchronised");
    }
    if state.maxerror < UNSYNCHRONISED_ERROR_US {
        return Check::Clock.ok("synchronised");
    }
    let message = "the clock is not synchronised; schedules, certificates and logins depend on it";
    Check::Clock.warning(message, SET_CLOCK)
}

/// Checks that the ports which a node needs are free. On a cluster member, only the probe port is
/// checked, because Shoal keeps the configurable ports bound, even while the daemon is stopped.
pub(super) fn ports(setup: &DaemonSetup) -> Vec<Finding> {
    let of_probes = probe_port(setup);
    if setup.is_member {
        return Vec::from_iter(of_probes);
    }
    let taken = setup.ports.iter().filter(|(_, addr)| is_taken(*addr));
    let taken = taken.map(|(setting, addr)| {
        let port = addr.port();
        Check::Ports.warning(
            format!("UDP port {port}, which a cluster node needs, is already in use"),
            format!(
                "stop the program that `ss -lunp sport = :{port}` shows, or set `{setting}` in \
                 /etc/shoal/daemon.json"
            ),
        )
    });
    let all = setup.ports.map(|(_, addr)| addr.port().to_string()).join(", ");
    Check::Ports.ok_unless(taken.chain(of_probes).collect(), format!("UDP {all} are free"))
}

/// Checks whether another program has bound the probe port on all addresses, as a second WireGuard
/// interface often does.
fn probe_port(setup: &DaemonSetup) -> Option<Finding> {
    // Try the port at a loopback address. A node binds it only at its mesh address, so Shoal's own
    // socket does not conflict there.
    if !is_taken(SocketAddr::from(([127, 0, 0, 254], PROBE_PORT))) {
        return None;
    }
    let message = format!(
        "UDP port {PROBE_PORT} is already in use; a cluster node needs it to report to the other \
         nodes that it is alive"
    );
    let fix = format!(
        "change the port of the program that `ss -lunp sport = :{PROBE_PORT}` shows, or of the \
         interface in `wg show`"
    );
    Some(match setup.is_member {
        true => Check::Ports.error(message, fix),
        false => Check::Ports.warning(message, fix),
    })
}

fn is_taken(addr: SocketAddr) -> bool {
    UdpSocket::bind(addr).is_err_and(|err| err.kind() == ErrorKind::AddrInUse)
}

pub(super) fn docker(setup: &DaemonSetup) -> Finding {
    if setup.docker_is_in_swarm && !setup.is_member {
        let [.., (_, mesh)] = setup.ports;
        let port = mesh.port();
        Check::Docker.warning(
            format!(
                "Docker on this machine is in a swarm, so other Shoal nodes reach this node at \
                 UDP {port}"
            ),
            format!("open UDP {port} in your provider's firewall"),
        )
    } else if shoal_overlay_net::local::docker_may_run() {
        Check::Docker.ok("Docker runs beside Shoal, with containers and images of its own")
    } else {
        Check::Docker.ok("Docker is not running on this machine")
    }
}

/// Checks for the programs that only some volume features need. A missing program is not a problem
/// until such a feature is used, and the feature then reports it.
pub(super) fn programs() -> Finding {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let state = |program: &str, package: &str, purpose: &str| {
        if std::env::split_paths(&path).any(|dir| dir.join(program).is_file()) {
            format!("{package} is installed for {purpose}")
        } else {
            format!("{purpose} would need `apt install {package}`")
        }
    };
    let states =
        [state("restic", "restic", "backups"), state("btrfs", "btrfs-progs", "standby copies")];
    Check::Programs.ok(states.join("; "))
}

/// Checks the node certificate, if this machine is a node.
pub(super) fn certificate(setup: &DaemonSetup, now: Timestamp) -> Option<Finding> {
    let files = IdentityFiles::new(setup.data_root.join("certs"));
    if !setup.is_member {
        return None;
    } else if !nix::unistd::geteuid().is_root() {
        return Some(Check::Certificates.skipped("only root can read this node's certificate"));
    } else if files.lacks_key() {
        return Some(Check::Certificates.skipped("this node's identity is sealed by autolock"));
    }
    Some(match files.load().transpose()? {
        Ok(identity) => validity(&identity, now),
        Err(err) => Check::Certificates
            .error(chain(&err), "restore the file, or run `shoal leave --force` and join again"),
    })
}

fn validity(identity: &Identity, now: Timestamp) -> Finding {
    let issued = identity.issued_at();
    let end = absolute_time(identity.not_after());
    let renew = "start the daemon, make sure that it can reach a manager at UDP 2377, and check \
         the clock; the daemon then renews the certificate automatically";
    if issued.since(now) > CLOCK_SKEW_MAX {
        let issued = absolute_time(issued);
        let message = format!(
            "this node's certificate was issued in the future ({issued}): a clock is wrong"
        );
        Check::Certificates.error(message, format!("on this node and on the managers, {SET_CLOCK}"))
    } else if identity.is_expired(now) {
        Check::Certificates.error(format!("this node's certificate expired on {end}"), renew)
    } else if now > renewal::due(identity, 1.0).plus(RENEWAL_TIME_MAX) {
        let message = format!("this node's certificate was not renewed, and expires on {end}");
        Check::Certificates.warning(message, renew)
    } else {
        Check::Certificates.ok(format!(
            "this node's certificate is valid until {end}, and is renewed automatically"
        ))
    }
}
