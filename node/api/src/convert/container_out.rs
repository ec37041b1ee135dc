//! Converts containers to their API form, for list and inspect responses.

use super::network_out::text;
use super::{common, endpoint_out, host_out};
use crate::time::{rfc3339, rfc3339_or_never, unix_seconds};
use crate::version::ApiVersion;
use shoal_engine::info::{ExecInfo, Health};
use shoal_engine::{ContainerInfo, ContainerState, ContainerStatus, NetworkMode};
use shoal_model::Timestamp;
use shoal_wire::docker::container as wire;
use shoal_wire::docker::exec::{ExecInspect, ProcessConfig};
use shoal_wire::docker::image::GraphDriver;
use shoal_wire::go::non_empty;

/// Writes one row of `GET /containers/json`.
pub(crate) fn summary(
    info: &ContainerInfo,
    now: Timestamp,
    version: ApiVersion,
) -> wire::ContainerSummary {
    let mut command = info.path.clone();
    for arg in &info.args {
        let quote = if arg.contains(' ') { "'" } else { "" };
        command.extend([" ", quote, arg, quote]);
    }
    let health = info.state.health.as_ref();
    let annotations = version.since(46).then(|| info.config.host.annotations.clone());
    wire::ContainerSummary {
        id: info.id.to_string(),
        names: vec![format!("/{}", info.name)],
        image: info.config.image.clone(),
        image_id: info.image_id.clone(),
        command,
        created: unix_seconds(info.created),
        ports: ports(info),
        labels: info.config.labels.clone(),
        state: info.state.status.as_str().into(),
        status: info.status_text(now),
        host_config: wire::HostSummary {
            network_mode: info.network_mode.to_string(),
            annotations: annotations.unwrap_or_default(),
        },
        health: version.since(52).then(|| wire::Health {
            status: health.map_or("none", |health| health.status.as_str()).into(),
            failing_streak: health.map_or(0, |health| health.failing_streak),
            log: None,
        }),
        network_settings: wire::NetworkSummary { networks: endpoint_out::networks(info, version) },
        mounts: host_out::mount_points(info),
        ..wire::ContainerSummary::default()
    }
}

/// Returns the container's published ports, and the ports that it only exposes.
fn ports(info: &ContainerInfo) -> Vec<wire::PortSummary> {
    let published = &info.network.ports;
    let declared = info.config.exposed_ports.iter().filter(|port| {
        info.state.status.is_running() && !published.iter().any(|known| known.container == **port)
    });
    let published =
        published.iter().map(|port| (&port.container, Some(port.host_ip), Some(port.host_port)));
    let all = published.chain(declared.map(|port| (port, None, None)));
    all.map(|(port, ip, public_port)| wire::PortSummary {
        ip: text(ip),
        private_port: port.port,
        public_port,
        protocol: port.protocol.as_str().into(),
    })
    .collect()
}

/// Writes `GET /containers/{id}/json`.
pub(crate) fn inspect(info: &ContainerInfo, version: ApiVersion) -> wire::ContainerInspect {
    let security = shoal_engine::Security::of(&info.config.host).unwrap_or_default();
    let directories = [
        ("ID".to_owned(), info.id.to_string()),
        ("UpperDir".to_owned(), info.upper_dir.display().to_string()),
        ("WorkDir".to_owned(), info.upper_dir.with_file_name("work").display().to_string()),
    ];
    wire::ContainerInspect {
        id: info.id.to_string(),
        created: rfc3339(info.created),
        path: info.path.clone(),
        args: info.args.clone(),
        state: state(&info.state),
        image: info.image_id.clone(),
        resolv_conf_path: info.resolv_conf_path.display().to_string(),
        hostname_path: info.hostname_path.display().to_string(),
        hosts_path: info.hosts_path.display().to_string(),
        log_path: text(info.log_path.as_ref().map(|path| path.display())),
        name: format!("/{}", info.name),
        restart_count: info.restart_count,
        driver: "overlay2".into(),
        platform: "linux".into(),
        app_armor_profile: security.apparmor_profile().unwrap_or_default().to_owned(),
        exec_ids: non_empty(info.exec_ids.clone()),
        host_config: host_out::host_config(info),
        graph_driver: GraphDriver { name: "overlay2".into(), data: Some(directories.into()) },
        mounts: host_out::mount_points(info),
        config: config(info, version),
        network_settings: endpoint_out::settings(info, version),
        ..wire::ContainerInspect::default()
    }
}

fn state(state: &ContainerState) -> wire::ContainerState {
    wire::ContainerState {
        status: state.status.as_str().into(),
        running: state.status.is_active(),
        paused: state.status == ContainerStatus::Paused,
        restarting: state.status == ContainerStatus::Restarting,
        oom_killed: state.oom_killed,
        dead: state.status == ContainerStatus::Dead,
        pid: state.pid,
        exit_code: state.exit_code,
        error: state.error.clone(),
        started_at: rfc3339_or_never(state.started_at),
        finished_at: rfc3339_or_never(state.finished_at),
        health: state.health.as_ref().map(health),
    }
}

fn health(health: &Health) -> wire::Health {
    let log = health.log.iter().map(|probe| wire::HealthProbe {
        start: rfc3339(probe.start),
        end: rfc3339(probe.end),
        exit_code: probe.exit_code,
        output: probe.output.clone(),
    });
    let status = health.status.as_str().into();
    wire::Health { status, failing_streak: health.failing_streak, log: Some(log.collect()) }
}

/// Returns the host name to show. It is empty for a container that shares its host name, because
/// `create` would reject a host name for such a container.
fn hostname(info: &ContainerInfo) -> String {
    let is_shared = info.config.host.uts_mode == shoal_engine::NamespaceMode::Host
        || matches!(info.network_mode, NetworkMode::Container(_));
    match info.config.hostname.as_str() {
        _ if is_shared => String::new(),
        "" => info.id.short(),
        given => given.to_owned(),
    }
}

/// Writes `Config`.
pub(crate) fn config(info: &ContainerInfo, version: ApiVersion) -> wire::ContainerConfig {
    let config = &info.config;
    let member = |key: String| (key, wire::Empty {});
    let mac = version.before(52).then(|| config.network_requests().first()?.mac).flatten();
    let on_build = non_empty(config.on_build.clone());
    wire::ContainerConfig {
        hostname: hostname(info),
        domainname: config.domainname.clone(),
        user: config.user.clone(),
        attach_stdin: config.attach_stdin,
        attach_stdout: config.attach_stdout,
        attach_stderr: config.attach_stderr,
        exposed_ports: config.exposed_ports.iter().map(ToString::to_string).map(member).collect(),
        tty: config.tty,
        open_stdin: config.open_stdin,
        stdin_once: config.stdin_once,
        env: non_empty(config.env.clone()),
        cmd: config.cmd.clone(),
        healthcheck: config.healthcheck.as_ref().map(common::write_healthcheck),
        image: config.image.clone(),
        volumes: non_empty(config.volumes.iter().cloned().map(member).collect()),
        working_dir: config.working_dir.clone(),
        entrypoint: config.entrypoint.clone(),
        network_disabled: config.network_disabled,
        mac_address: text(mac),
        on_build: (version.before(52) || on_build.is_some()).then_some(on_build),
        labels: config.labels.clone(),
        stop_signal: config.stop_signal.clone(),
        stop_timeout: config.stop_timeout_s,
        shell: non_empty(config.shell.clone()),
        ..wire::ContainerConfig::default()
    }
}

/// Writes `GET /exec/{id}/json`.
pub(crate) fn exec(info: &ExecInfo) -> ExecInspect {
    let mut words = info.config.cmd.iter().cloned();
    ExecInspect {
        id: info.id.clone(),
        running: info.running,
        exit_code: info.exit_code,
        process_config: ProcessConfig {
            tty: info.config.tty,
            entrypoint: words.next().unwrap_or_default(),
            arguments: words.collect(),
            privileged: info.config.privileged,
            user: info.config.user.clone(),
        },
        open_stdin: info.config.attach_stdin,
        open_stderr: info.config.attach_stderr,
        open_stdout: info.config.attach_stdout,
        can_remove: false,
        container_id: info.container_id.to_string(),
        detach_keys: crate::hijack::DetachKeys::base64(&info.config.detach_keys),
        pid: info.pid,
    }
}
