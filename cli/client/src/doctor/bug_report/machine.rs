//! Selects the information about the client, the daemon and its machine that goes into the bug
//! report. Does no I/O.

use super::text::Line;
use crate::doctor::report::{Check, Finding, Report, Status};
use shoal_wire::docker::container::ContainerSummary;
use shoal_wire::docker::labels::HasSettings as _;
use shoal_wire::docker::swarm::Swarm;
use shoal_wire::docker::system::{Info, SwarmInfo, Version};
use shoal_wire::v1::word;
use std::env::consts::{ARCH, OS};

pub(super) fn client(now: jiff::Timestamp) -> Vec<Line> {
    let line = Line::new(concat!("Shoal ", env!("CARGO_PKG_VERSION")));
    vec![line.with("os", OS).with("architecture", ARCH).with("time", now)]
}

pub(super) fn checks(report: &Report) -> Vec<Line> {
    let mut findings = Vec::from_iter(&report.findings);
    findings.sort_by_key(|finding| finding.check);
    let line = |finding: &Finding| {
        let message = if may_quote(finding) {
            "the text is left out, because it may quote a password; `shoal doctor` shows it"
        } else {
            finding.message.as_str()
        };
        Line::new(format!("{:<9}{:<14}{message}", word(&finding.status), word(&finding.check)))
    };
    findings.into_iter().map(line).collect()
}

/// Whether the message may contain the user's configuration, or another program's output about that
/// configuration.
fn may_quote(finding: &Finding) -> bool {
    match finding.check {
        // This check's problems quote the configuration file and the daemon's warnings, such as
        // restic's errors about a repository.
        Check::Daemon => finding.status >= Status::Warning,
        Check::Other => true,
        Check::Kernel
        | Check::Modules
        | Check::Cgroups
        | Check::Disk
        | Check::Clock
        | Check::Firewall
        | Check::Ports
        | Check::Security
        | Check::Docker
        | Check::Programs
        | Check::Quorum
        | Check::Nodes
        | Check::Versions
        | Check::Certificates
        | Check::Paths
        | Check::Metadata => false,
    }
}

pub(super) fn version(version: &Version) -> Vec<Line> {
    let levels = version.components.iter().filter_map(|part| part.details.get("FeatureLevel"));
    let line = Line::new(format!("Shoal {}", version.shoal_version))
        .with("commit", &version.git_commit)
        .with_all("feature-level", levels)
        .with("docker-api", &version.api_version);
    vec![line]
}

pub(super) fn daemon(info: &Info) -> Vec<Line> {
    let machine = Line::new("machine")
        .with("name", &info.name)
        .with("os", &info.operating_system)
        .with("kernel", &info.kernel_version)
        .with("architecture", &info.architecture)
        .with("cpus", info.cpus)
        .with("memory-bytes", info.mem_total)
        .with("cgroup-version", &info.cgroup_version)
        .with("time", &info.system_time);
    let load = Line::new("load")
        .with("containers", info.containers)
        .with("running", info.containers_running)
        .with("images", info.images)
        .with("open-files", info.n_fd)
        .with("async-tasks", info.n_goroutines);
    let settings = Line::new("settings")
        .with("data-root", &info.docker_root_dir)
        .with("storage-driver", &info.driver)
        .with("log-driver", &info.logging_driver)
        .with("live-restore", info.live_restore_enabled)
        .with("debug", info.debug)
        .with("ip-forward", info.ipv4_forwarding)
        .with_all("security", &info.security_options)
        .with("registry-mirrors", info.registry_config.mirrors.len())
        .flag("has-http-proxy", !info.http_proxy.is_empty())
        .flag("has-https-proxy", !info.https_proxy.is_empty());
    let mut lines = vec![machine, load, settings, membership(&info.swarm)];
    lines.extend(info.swarm.cluster.as_ref().map(cluster_settings));
    lines
}

fn membership(swarm: &SwarmInfo) -> Line {
    let managers = swarm.remote_managers.iter().flatten().map(|manager| &manager.addr);
    Line::new("membership")
        .with("state", &swarm.local_node_state)
        .with("is-manager", swarm.control_available)
        .with("node-id", &swarm.node_id)
        .with("address", &swarm.node_addr)
        .with_all("known-managers", managers)
        .with_all("feature-level", swarm.feature_level)
        .with_all("last-backup", &swarm.last_backup)
        .flag("has-error", !swarm.error.is_empty())
}

fn cluster_settings(cluster: &Swarm) -> Line {
    let mut spec = cluster.spec.clone();
    let are_unreadable = spec.labels_to_settings().is_err();
    Line::new("cluster")
        .with("created", &cluster.created_at)
        .with_all("address-pools", &cluster.default_addr_pool)
        .with("data-path-port", cluster.data_path_port)
        .with("heartbeat-ns", spec.dispatcher.heartbeat_period)
        .with("election-tick", spec.raft.election_tick)
        .with("heartbeat-tick", spec.raft.heartbeat_tick)
        .with("snapshot-interval", spec.raft.snapshot_interval)
        .with_all("autolock", spec.encryption_config.auto_lock_managers)
        .with_all("lease-ms", spec.shoal.lease_ms)
        .with_all("down-limit-ms", spec.shoal.down_limit_ms)
        .with_all("fence-timeout-ms", spec.shoal.fence_timeout_ms)
        .with_all("mesh-pool", spec.shoal.mesh_pool)
        .with_all("proxy-protocol", spec.shoal.proxy_protocol)
        .with_all("traefik-labels", spec.shoal.traefik_labels)
        .flag("rotates-root", cluster.root_rotation_in_progress)
        .flag("has-unreadable-settings", are_unreadable)
}

pub(super) fn containers(all: &[ContainerSummary]) -> Vec<Line> {
    let line = |container: &ContainerSummary| {
        let name = container.names.first().unwrap_or(&container.id);
        Line::new(name.trim_start_matches('/'))
            .with("status", &container.status)
            .with("image", &container.image)
    };
    all.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::bug_report::text::section;

    #[test]
    fn a_refused_configuration_and_a_check_of_a_later_version_lose_their_texts() {
        let findings = vec![
            Check::Daemon.error("the daemon can't start: `http://me:hunter2@proxy`", "correct it"),
            Check::Other.ok("hunter2"),
            Check::Kernel.ok("Linux 6.1"),
        ];
        let text = section("Checks", &Ok(Report { findings }), checks);
        assert!(text.contains("Linux 6.1") && text.contains("error    daemon"), "{text}");
        assert!(!text.contains("hunter2"), "{text}");
    }
}
