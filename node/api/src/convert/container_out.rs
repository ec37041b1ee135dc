//! Writes containers: the list and the inspection.

use super::common;
use super::endpoint_out;
use super::host_out::{self, null_if_empty};
use crate::time::{rfc3339, rfc3339_or_never, unix_seconds};
use crate::version::ApiVersion;
use serde_json::{Map, Value, json};
use shoal_engine::info::{ExecInfo, Health};
use shoal_engine::{
    ContainerConfig, ContainerInfo, ContainerState, ContainerStatus, HostConfig, NetworkMode,
    RestartPolicy,
};
use shoal_model::Timestamp;
use std::path::Path;

/// Writes one row of `GET /containers/json`.
pub(crate) fn summary(info: &ContainerInfo, now: Timestamp, version: ApiVersion) -> Value {
    let mut command = info.path.clone();
    for arg in &info.args {
        let quote = if arg.contains(' ') { "'" } else { "" };
        command.extend([" ", quote, arg, quote]);
    }
    let mut out = json!({
        "Id": info.id.to_string(),
        "Names": [format!("/{}", info.name)],
        "Image": info.config.image,
        "ImageID": info.image_id,
        "Command": command,
        "Created": unix_seconds(info.created),
        "Ports": ports(info),
        "Labels": info.config.labels,
        "State": info.state.status.as_str(),
        "Status": info.status_text(now),
        "HostConfig": { "NetworkMode": info.network_mode.to_string() },
        "NetworkSettings": { "Networks": endpoint_out::networks(info, version) },
        "Mounts": host_out::mount_points(info),
    });
    if version.since(46) && !info.config.host.annotations.is_empty() {
        out["HostConfig"]["Annotations"] = json!(info.config.host.annotations);
    }
    if version.since(52) {
        let health = info.state.health.as_ref();
        let (status, streak) =
            health.map_or(("none", 0), |it| (it.status.as_str(), it.failing_streak));
        out["Health"] = json!({ "Status": status, "FailingStreak": streak });
    }
    out
}

/// The published ports, and those that are only declared.
fn ports(info: &ContainerInfo) -> Value {
    let published = &info.network.ports;
    let mut out: Vec<Value> = published
        .iter()
        .map(|port| {
            json!({
                "IP": port.host_ip.to_string(),
                "PrivatePort": port.container.port,
                "PublicPort": port.host_port,
                "Type": port.container.protocol.as_str(),
            })
        })
        .collect();
    if info.state.status.is_running() {
        for port in &info.config.exposed_ports {
            if !published.iter().any(|known| known.container == *port) {
                out.push(json!({ "PrivatePort": port.port, "Type": port.protocol.as_str() }));
            }
        }
    }
    Value::Array(out)
}

/// Writes `GET /containers/{id}/json`.
pub(crate) fn inspect(info: &ContainerInfo, version: ApiVersion) -> Value {
    let security = shoal_engine::Security::of(&info.config.host).unwrap_or_default();
    json!({
        "Id": info.id.to_string(),
        "Created": rfc3339(info.created),
        "Path": info.path,
        "Args": info.args,
        "State": state(&info.state),
        "Image": info.image_id,
        "ResolvConfPath": info.resolv_conf_path,
        "HostnamePath": info.hostname_path,
        "HostsPath": info.hosts_path,
        "LogPath": info.log_path.as_deref().unwrap_or(Path::new("")),
        "Name": format!("/{}", info.name),
        "RestartCount": info.restart_count,
        "Driver": "overlay2",
        "Platform": "linux",
        "MountLabel": "",
        "ProcessLabel": "",
        "AppArmorProfile": security.apparmor_profile().unwrap_or_default(),
        "ExecIDs": if info.exec_ids.is_empty() { Value::Null } else { json!(info.exec_ids) },
        "HostConfig": host_config(info),
        "GraphDriver": {
            "Name": "overlay2",
            "Data": {
                "ID": info.id.to_string(),
                "UpperDir": info.upper_dir,
                "WorkDir": info.upper_dir.with_file_name("work"),
            },
        },
        "Mounts": host_out::mount_points(info),
        "Config": config(info, version),
        "NetworkSettings": endpoint_out::settings(info, version),
    })
}

fn state(state: &ContainerState) -> Value {
    let mut out = json!({
        "Status": state.status.as_str(),
        "Running": state.status.is_active(),
        "Paused": state.status == ContainerStatus::Paused,
        "Restarting": state.status == ContainerStatus::Restarting,
        "OOMKilled": state.oom_killed,
        "Dead": state.status == ContainerStatus::Dead,
        "Pid": state.pid,
        "ExitCode": state.exit_code,
        "Error": state.error,
        "StartedAt": rfc3339_or_never(state.started_at),
        "FinishedAt": rfc3339_or_never(state.finished_at),
    });
    if let Some(health) = &state.health {
        out["Health"] = health_json(health);
    }
    out
}

fn health_json(health: &Health) -> Value {
    let log: Vec<Value> = health
        .log
        .iter()
        .map(|probe| {
            json!({
                "Start": rfc3339(probe.start),
                "End": rfc3339(probe.end),
                "ExitCode": probe.exit_code,
                "Output": probe.output,
            })
        })
        .collect();
    json!({ "Status": health.status.as_str(), "FailingStreak": health.failing_streak, "Log": log })
}

/// A container that shares its host name shows none, because `create` would refuse one.
fn hostname(info: &ContainerInfo) -> String {
    let is_shared = info.config.host.uts_mode == shoal_engine::NamespaceMode::Host
        || matches!(info.network_mode, NetworkMode::Container(_));
    match info.config.hostname.as_str() {
        _ if is_shared => String::new(),
        "" => info.id.short(),
        given => given.to_owned(),
    }
}

fn config(info: &ContainerInfo, version: ApiVersion) -> Value {
    let config: &ContainerConfig = &info.config;
    let set = |keys: Vec<String>| -> Value {
        if keys.is_empty() {
            Value::Null
        } else {
            keys.into_iter().map(|key| (key, json!({}))).collect::<Map<_, _>>().into()
        }
    };
    let mut out = json!({
        "Hostname": hostname(info),
        "Domainname": config.domainname,
        "User": config.user,
        "AttachStdin": config.attach_stdin,
        "AttachStdout": config.attach_stdout,
        "AttachStderr": config.attach_stderr,
        "Tty": config.tty,
        "OpenStdin": config.open_stdin,
        "StdinOnce": config.stdin_once,
        "Env": null_if_empty(&config.env),
        "Cmd": config.cmd,
        "Image": config.image,
        "Volumes": set(config.volumes.iter().cloned().collect()),
        "WorkingDir": config.working_dir,
        "Entrypoint": config.entrypoint,
        "Labels": config.labels,
    });
    if version.before(52) || !config.on_build.is_empty() {
        out["OnBuild"] = null_if_empty(&config.on_build);
    }
    if !config.shell.is_empty() {
        out["Shell"] = json!(config.shell);
    }
    if version.before(52)
        && let Some(mac) = config.wishes().first().and_then(|wish| wish.mac)
    {
        out["MacAddress"] = json!(mac.to_string());
    }
    if config.network_disabled {
        out["NetworkDisabled"] = json!(true);
    }
    if !config.exposed_ports.is_empty() {
        out["ExposedPorts"] = set(config.exposed_ports.iter().map(ToString::to_string).collect());
    }
    if let Some(check) = &config.healthcheck {
        out["Healthcheck"] = common::healthcheck_json(check);
    }
    if !config.stop_signal.is_empty() {
        out["StopSignal"] = json!(config.stop_signal);
    }
    if let Some(seconds) = config.stop_timeout_s {
        out["StopTimeout"] = json!(seconds);
    }
    out
}

fn restart_policy(policy: RestartPolicy) -> Value {
    let (name, retries) = match policy {
        RestartPolicy::No => ("no", 0),
        RestartPolicy::Always => ("always", 0),
        RestartPolicy::UnlessStopped => ("unless-stopped", 0),
        RestartPolicy::OnFailure { retries_max } => ("on-failure", retries_max),
    };
    json!({ "Name": name, "MaximumRetryCount": retries })
}

fn host_config(info: &ContainerInfo) -> Value {
    let (host, network_mode) = (&info.config.host, &info.network_mode);
    let mut out = json!({
        "LogConfig": { "Type": host.log.driver, "Config": host.log.options },
        "NetworkMode": network_mode.to_string(),
        "PortBindings": port_bindings(host),
        "RestartPolicy": restart_policy(host.restart_policy),
        "AutoRemove": host.auto_remove,
        "Dns": host.dns,
        "DnsOptions": host.dns_options,
        "DnsSearch": host.dns_search,
        "ExtraHosts": null_if_empty(&host.extra_hosts),
        "Links": endpoint_out::links(info),
        "PublishAllPorts": host.publish_all_ports,
    });
    host_out::put_host_config(&mut out, host);
    out
}

fn port_bindings(host: &HostConfig) -> Value {
    let write = |binding: &shoal_engine::PortBinding| {
        let ip = match binding.host_ip {
            _ if !binding.names_address() => String::new(),
            ip => ip.to_string(),
        };
        let port = match binding.host_ports {
            (0, _) => String::new(),
            (first, last) if first == last => first.to_string(),
            (first, last) => format!("{first}-{last}"),
        };
        json!({ "HostIp": ip, "HostPort": port })
    };
    host.port_bindings
        .iter()
        .map(|(port, bindings)| (port.to_string(), bindings.iter().map(write).collect()))
        .collect::<Map<_, _>>()
        .into()
}

/// Writes `GET /exec/{id}/json`.
pub(crate) fn exec(info: &ExecInfo) -> Value {
    let (entrypoint, arguments) = match info.config.cmd.split_first() {
        Some((first, rest)) => (first.as_str(), rest),
        None => ("", &[][..]),
    };
    json!({
        "ID": info.id,
        "Running": info.running,
        "ExitCode": info.exit_code,
        "ProcessConfig": {
            "tty": info.config.tty,
            "entrypoint": entrypoint,
            "arguments": arguments,
            "privileged": info.config.privileged,
            "user": info.config.user,
        },
        "OpenStdin": info.config.attach_stdin,
        "OpenStderr": info.config.attach_stderr,
        "OpenStdout": info.config.attach_stdout,
        "CanRemove": false,
        "ContainerID": info.container_id.to_string(),
        "DetachKeys": crate::hijack::DetachKeys::base64(&info.config.detach_keys),
        "Pid": info.pid,
    })
}
