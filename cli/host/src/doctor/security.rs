//! The host's firewall, and the security modules that confine containers.

use super::setup::DaemonSetup;
use shoal_client::server::{Check, Finding};
use shoal_model::primitives::error::chain;
use shoal_overlay_net::Transport;
use shoal_overlay_net::local::firewall::{Firewall, ListenPort};
use std::path::Path;

/// Checks that the firewall allows the cluster's ports. Blocked published ports are reported by the
/// daemon's own warnings instead.
pub(super) fn firewall(setup: &DaemonSetup) -> Vec<Finding> {
    let firewall = match Firewall::read() {
        Ok(firewall) => firewall,
        Err(_) if !nix::unistd::geteuid().is_root() => {
            return vec![Check::Firewall.skipped("only root can read the firewall")];
        }
        Err(err) => return vec![Check::Firewall.skipped(chain(&err))],
    };
    let closed = setup.ports.iter().flat_map(|(_, addr)| {
        let port = addr.port();
        let listen = ListenPort { address: addr.ip(), transport: Transport::Udp, port };
        firewall.closing(listen).into_iter().map(move |program| {
            let command = program.open_command(Transport::Udp, &(port..=port));
            Check::Firewall.warning(
                format!(
                    "UDP port {port}, which cluster nodes use to reach each other, is closed by \
                     {program}"
                ),
                format!("run as root: {command}"),
            )
        })
    });
    let names: Vec<_> = firewall.programs().iter().map(ToString::to_string).collect();
    let well = match names[..] {
        [] => "no firewall in nftables closes ports by default".to_owned(),
        _ => format!("the ports of the cluster are open in {}", names.join(" and ")),
    };
    Check::Firewall.ok_unless(closed.collect(), well)
}

/// Checks the security modules that confine containers. `root` is `/`, except in tests.
pub(super) fn modules(root: &Path) -> Finding {
    let starts = |path: &str, with: u8| {
        std::fs::read(root.join(path)).is_ok_and(|text| text.first() == Some(&with))
    };
    let has_parser = ["usr/sbin", "sbin", "usr/bin"]
        .iter()
        .any(|dir| root.join(dir).join("apparmor_parser").exists());
    if starts("sys/fs/selinux/enforce", b'1') {
        Check::Security.warning(
            "SELinux is enforcing, but does not confine containers: containers, execs and builds \
             run in the daemon's domain; volumes get no labels; and `--security-opt label=…`, \
             `:z` and `:Z` have no effect",
            "namespaces, capabilities and seccomp still apply; for more isolation, set `userns-remap` in \
             /etc/shoal/daemon.json",
        )
    } else if !starts("sys/module/apparmor/parameters/enabled", b'Y') {
        Check::Security.ok(
            "the kernel has no AppArmor; namespaces, capabilities and seccomp confine containers",
        )
    } else if has_parser {
        Check::Security.ok("AppArmor is enabled, and its parser is installed")
    } else {
        Check::Security.warning(
            "the kernel has AppArmor, but containers get no profile without `apparmor_parser`",
            "install the package `apparmor`, and restart the daemon",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::modules;
    use shoal_client::server::Status;

    #[test]
    fn a_security_module_that_leaves_containers_unconfined_is_a_warning() {
        let root = tempfile::tempdir().unwrap();
        for (path, text, status, word) in [
            ("sys/fs/selinux/enforce", "0", Status::Ok, "no AppArmor"),
            ("sys/module/apparmor/parameters/enabled", "Y\n", Status::Warning, "apparmor_parser"),
            ("sbin/apparmor_parser", "", Status::Ok, "is enabled"),
            ("sys/fs/selinux/enforce", "1", Status::Warning, "volumes get no labels"),
        ] {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
            let finding = modules(root.path());
            assert!(finding.status == status && finding.message.contains(word), "{finding}");
        }
    }
}
