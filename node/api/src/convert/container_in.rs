//! Reads a client's container configuration.

use super::common;
use super::common::console_size;
use super::endpoint_in;
use super::host_in::host_config;
use crate::error::ApiResult;
use crate::fields::Fields;
use crate::hijack::DetachKeys;
use shoal_engine::{ContainerConfig, ContainerUpdate, ExecConfig};

/// Reads the body of `POST /containers/create`.
pub(crate) fn container_config(mut body: Fields) -> ApiResult<ContainerConfig> {
    let mut host = body.object_or_empty("HostConfig")?;
    let host_config = host_config(&mut host)?;
    host.done()?;
    let networks = endpoint_in::wishes(&mut body)?;
    let config = ContainerConfig {
        image: body.string("Image")?,
        hostname: body.string("Hostname")?,
        domainname: body.string("Domainname")?,
        user: body.string("User")?,
        attach_stdin: body.bool("AttachStdin")?,
        attach_stdout: body.bool("AttachStdout")?,
        attach_stderr: body.bool("AttachStderr")?,
        tty: body.bool("Tty")?,
        open_stdin: body.bool("OpenStdin")?,
        stdin_once: body.bool("StdinOnce")?,
        env: body.strings("Env")?,
        cmd: not_empty(body.command("Cmd")?),
        entrypoint: body.command("Entrypoint")?,
        shell: body.command("Shell")?.unwrap_or_default(),
        on_build: body.strings("OnBuild")?,
        working_dir: body.string("WorkingDir")?,
        labels: body.labels("Labels")?,
        volumes: body.set("Volumes")?.into_iter().collect(),
        exposed_ports: body
            .set("ExposedPorts")?
            .iter()
            .map(|port| endpoint_in::port(port))
            .collect::<Result<_, _>>()?,
        healthcheck: common::healthcheck(&mut body, "Healthcheck")?,
        stop_signal: body.string("StopSignal")?,
        stop_timeout_s: body.opt_int("StopTimeout")?,
        network_disabled: body.bool("NetworkDisabled")?,
        endpoints: Vec::new(),
        networks,
        off_default_bridge: false,
        off_none: false,
        mac: endpoint_in::mac(&mut body)?,
        host: host_config,
        fencing: None,
        owner: shoal_engine::Owner::User,
    };
    if config.image.is_empty() {
        return Err(body.error(
            "Image",
            "config cannot be empty in order to create a container: no image specified",
        ));
    }
    // It only applies to Windows, but builders set it in images for Linux too.
    body.ignore(&["ArgsEscaped"]);
    body.done()?;
    Ok(config)
}

/// Docker reads an empty list as "the image's own".
fn not_empty(command: Option<Vec<String>>) -> Option<Vec<String>> {
    command.filter(|words| !words.is_empty())
}

/// Reads the body of `POST /containers/{id}/exec`.
pub(crate) fn exec_config(mut body: Fields) -> ApiResult<ExecConfig> {
    let config = ExecConfig {
        cmd: body.command("Cmd")?.unwrap_or_default(),
        user: body.string("User")?,
        working_dir: body.string("WorkingDir")?,
        env: body.strings("Env")?,
        tty: body.bool("Tty")?,
        attach_stdin: body.bool("AttachStdin")?,
        attach_stdout: body.bool("AttachStdout")?,
        attach_stderr: body.bool("AttachStderr")?,
        privileged: body.bool("Privileged")?,
        console_size: console_size(&mut body)?,
        detach_keys: body.string("DetachKeys")?,
    };
    DetachKeys::parse(
        Some(&config.detach_keys).filter(|keys| !keys.is_empty()).map(String::as_str),
    )?;
    if config.cmd.is_empty() {
        return Err(body.error("Cmd", "No exec command specified"));
    }
    // `Detach` is repeated at the start.
    body.ignore(&["Detach", "Container"]);
    body.done()?;
    Ok(config)
}

/// Reads the body of `POST /containers/{id}/update`.
pub(crate) fn container_update(mut body: Fields) -> ApiResult<ContainerUpdate> {
    let restart_policy = match body.object("RestartPolicy")? {
        None => None,
        Some(mut policy) => {
            let name = policy.string("Name")?;
            let read = super::host_in::restart_policy(&name, &mut policy)?;
            policy.done()?;
            (!name.is_empty()).then_some(read)
        }
    };
    if body.version().before(40) {
        // These clients send a zero in every update, which would lift the limit.
        body.ignore(&["PidsLimit"]);
    }
    let resources = super::limits::read(&mut body)?;
    for name in [
        "CgroupParent",
        "Devices",
        "DeviceCgroupRules",
        "DeviceRequests",
        "OomKillDisable",
        "Ulimits",
    ] {
        if body.refuse(&[(name, "")]).is_err() {
            body.warn(format!("{name} can't be updated, and stays as it is."));
        }
    }
    body.done()?;
    let changes_limits = resources != shoal_engine::ResourceLimits::default();
    Ok(ContainerUpdate { resources: changes_limits.then_some(resources), restart_policy })
}
