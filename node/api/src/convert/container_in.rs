//! Reads a client's container configuration.

use super::{common, endpoint_in, host_in, limits};
use crate::body::BodyPath;
use crate::error::ApiResult;
use crate::hijack::DetachKeys;
use shoal_engine::{ContainerConfig, ContainerUpdate, ExecConfig};
use shoal_wire::docker::{container, exec, host};
use shoal_wire::go::{self, non_empty};

/// Reads the body of `POST /containers/create`.
pub(crate) fn container_config(
    body: container::ContainerConfig,
    at: &BodyPath,
) -> ApiResult<ContainerConfig> {
    let host =
        host_in::host_config(*body.host_config.unwrap_or_default(), &at.field("HostConfig"))?;
    let networks = endpoint_in::endpoints(body.networking_config, &at.field("NetworkingConfig"))?;
    let ports = body.exposed_ports.keys().map(|port| endpoint_in::port(port));
    let check = body
        .healthcheck
        .map(|healthcheck| common::read_healthcheck(healthcheck, &at.field("Healthcheck")));
    let config = ContainerConfig {
        image: body.image,
        hostname: body.hostname,
        domainname: body.domainname,
        user: body.user,
        attach_stdin: body.attach_stdin,
        attach_stdout: body.attach_stdout,
        attach_stderr: body.attach_stderr,
        tty: body.tty,
        open_stdin: body.open_stdin,
        stdin_once: body.stdin_once,
        env: body.env.unwrap_or_default(),
        // As in Docker, an empty command means the image's default command.
        cmd: body.cmd.and_then(non_empty),
        entrypoint: body.entrypoint,
        shell: body.shell.unwrap_or_default(),
        on_build: body.on_build.flatten().unwrap_or_default(),
        working_dir: body.working_dir,
        labels: body.labels,
        volumes: body.volumes.unwrap_or_default().into_keys().collect(),
        exposed_ports: ports.collect::<Result<_, _>>()?,
        healthcheck: check.transpose()?,
        stop_signal: body.stop_signal,
        stop_timeout_s: body.stop_timeout,
        network_disabled: body.network_disabled,
        endpoints: Vec::new(),
        own_names: Vec::new(),
        unlisted_network: None,
        kept_volumes: Default::default(),
        networks,
        off_default_bridge: false,
        off_none: false,
        mac: endpoint_in::mac(&body.mac_address, at)?,
        host,
        fencing: None,
        owner: shoal_engine::Owner::User,
        secret_env: Vec::new(),
        ends_with_client: false,
        runs_once: false,
        is_build_step: false,
    };
    if config.image.is_empty() {
        let reason = "config cannot be empty in order to create a container: no image specified";
        return Err(at.error("Image", reason));
    }
    Ok(config)
}

/// Reads the body of `POST /containers/{id}/exec`.
pub(crate) fn exec_config(body: exec::ExecCreate, at: &BodyPath) -> ApiResult<ExecConfig> {
    DetachKeys::parse(non_empty(body.detach_keys.as_str()))?;
    let cmd = body.cmd.and_then(non_empty);
    Ok(ExecConfig {
        cmd: cmd.ok_or_else(|| at.error("Cmd", "No exec command specified"))?,
        user: body.user,
        working_dir: body.working_dir,
        env: body.env,
        tty: body.tty,
        attach_stdin: body.attach_stdin,
        attach_stdout: body.attach_stdout,
        attach_stderr: body.attach_stderr,
        privileged: body.privileged,
        console_size: host_in::console_size(body.console_size, at)?,
        detach_keys: body.detach_keys,
    })
}

/// Reads the body of `POST /containers/{id}/update`.
pub(crate) fn container_update(
    mut body: host::HostConfig,
    at: &BodyPath,
) -> ApiResult<ContainerUpdate> {
    let policy = std::mem::take(&mut body.restart_policy);
    let restart_policy = host_in::restart_policy(&policy, &at.field("RestartPolicy"))?;
    if at.version().before(40) {
        // Clients before API 1.40 send a `PidsLimit` of zero in every update. That would lift the
        // limit, so the field is ignored.
        body.pids_limit = None;
    }
    let resources = non_empty(limits::take(&mut body, at)?);
    let rest = serde_json::to_value(body).unwrap_or_default();
    for (name, _) in rest.as_object().into_iter().flatten().filter(|(_, it)| !go::is_zero(it)) {
        at.warn(format!("{name} can't be updated, and stays as it is."));
    }
    let restart_policy = (!policy.name.is_empty()).then_some(restart_policy);
    Ok(ContainerUpdate { resources, restart_policy })
}
