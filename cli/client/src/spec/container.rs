//! From the flags of `run` and `create` to a container's settings.

use super::{mount, network, parse, resources, service};
use crate::args::container::{ContainerFlags, StandardStream, UpdateArgs};
use crate::error::{CliError, Result};
use crate::terminal;
use bollard_stubs::models::{
    ContainerCreateBody, HostConfig, HostConfigLogConfig, NetworkingConfig, PortBinding,
    RestartPolicy, RestartPolicyNameEnum,
};
use std::collections::HashMap;

/// The streams that the client is connected to.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Attach {
    pub(crate) stdin: bool,
    pub(crate) stdout: bool,
    pub(crate) stderr: bool,
}

impl Attach {
    /// The streams that were named; by default the output and, for an interactive container, its input.
    pub(crate) fn of(flags: &ContainerFlags) -> Self {
        let named = |stream| flags.attach.contains(&stream);
        let all = flags.attach.is_empty();
        Self {
            stdin: flags.interactive || named(StandardStream::Stdin),
            stdout: all || named(StandardStream::Stdout),
            stderr: all || named(StandardStream::Stderr),
        }
    }
}

fn some_unless_empty<T>(list: Vec<T>) -> Option<Vec<T>> {
    (!list.is_empty()).then_some(list)
}

fn usage(text: String) -> CliError {
    CliError::Usage(text)
}

/// The body of the create request.
pub(crate) fn body(flags: &ContainerFlags, attach: Attach) -> Result<ContainerCreateBody> {
    let (mut exposed, bindings) = ports(&flags.ports)?;
    for text in &flags.expose {
        let error = || usage(format!("invalid exposed port \"{text}\""));
        let (numbers, protocol) = protocol_of(text).ok_or_else(error)?;
        let numbers = range(numbers).ok_or_else(error)?;
        exposed.extend(numbers.iter().map(|port| format!("{port}/{protocol}")));
    }
    let (binds, anonymous) = volumes(&flags.volumes)?;
    let networks = network::of_container(
        &flags.networks,
        &flags.endpoint,
        &flags.network_aliases,
        flags.mac_address.as_deref(),
    )?;
    // A bare name that has no value here unsets the image's variable.
    let mut env = parse::environment(&[], &flags.env_file)?;
    env.extend(flags.env.iter().map(|text| parse::variable(text).unwrap_or_else(|| text.clone())));
    let mut healthcheck = None;
    service::health(&mut healthcheck, &flags.health)?;
    let healthcheck = retyped(healthcheck)?;
    Ok(ContainerCreateBody {
        hostname: flags.hostname.clone(),
        domainname: flags.domainname.clone(),
        user: flags.user.clone(),
        attach_stdin: Some(attach.stdin),
        attach_stdout: Some(attach.stdout),
        attach_stderr: Some(attach.stderr),
        exposed_ports: some_unless_empty(exposed),
        tty: Some(flags.tty),
        open_stdin: Some(flags.interactive),
        stdin_once: Some(flags.interactive && attach.stdin),
        env: some_unless_empty(env),
        cmd: some_unless_empty(flags.command().to_vec()),
        healthcheck,
        image: Some(flags.image().to_owned()),
        volumes: some_unless_empty(anonymous),
        working_dir: flags.workdir.clone(),
        entrypoint: flags.entrypoint.clone().map(|entrypoint| vec![entrypoint]),
        labels: parse::map(&parse::with_files(&flags.labels, &flags.label_file)?),
        stop_signal: flags.stop_signal.clone(),
        stop_timeout: flags.stop_timeout,
        host_config: Some(HostConfig {
            binds: some_unless_empty(binds),
            network_mode: Some(networks.mode),
            port_bindings: (!bindings.is_empty()).then_some(bindings),
            publish_all_ports: flags.publish_all.then_some(true),
            volumes_from: some_unless_empty(flags.volumes_from.clone()),
            links: parse::list(&flags.endpoint.link),
            ipc_mode: flags.ipc.clone(),
            uts_mode: flags.uts.clone(),
            pid_mode: flags.pid.clone(),
            userns_mode: flags.userns.clone(),
            console_size: terminal::size()
                .filter(|_| flags.tty)
                .map(|(height, width)| vec![height.into(), width.into()]),
            ..host_config(flags)?
        }),
        networking_config: (!networks.endpoints.is_empty()).then(|| NetworkingConfig {
            endpoints_config: Some(networks.endpoints.into_iter().collect()),
        }),
        ..ContainerCreateBody::default()
    })
}

fn host_config(flags: &ContainerFlags) -> Result<HostConfig> {
    // The API has no such option: the client empties the two lists.
    let (unmasked, security): (Vec<_>, Vec<_>) =
        flags.security_opt.iter().cloned().partition(|option| option == "systempaths=unconfined");
    let system_paths = (!unmasked.is_empty()).then(Vec::new);
    let cgroupns =
        flags.cgroupns.as_deref().map(|mode| parse::value("--cgroupns", mode, "host or private"));
    let isolation =
        flags.isolation.as_deref().map(|kind| parse::value("--isolation", kind, "default"));
    let log_config = HostConfigLogConfig {
        typ: flags.log_driver.clone(),
        config: (!flags.log_opts.is_empty()).then(|| parse::pairs(&flags.log_opts)),
    };
    Ok(HostConfig {
        auto_remove: flags.rm.then_some(true),
        restart_policy: Some(restart_policy(&flags.restart)?),
        readonly_rootfs: flags.read_only.then_some(true),
        init: flags.init,
        privileged: flags.privileged.then_some(true),
        cap_add: parse::list(&flags.cap_add),
        cap_drop: parse::list(&flags.cap_drop),
        security_opt: parse::each(&security, parse::security_option)?,
        masked_paths: system_paths.clone(),
        readonly_paths: system_paths,
        memory_swappiness: flags.memory_swappiness,
        oom_kill_disable: flags.oom_kill_disable.then_some(true),
        cgroup_parent: flags.cgroup_parent.clone(),
        cgroupns_mode: cgroupns.transpose()?,
        isolation: isolation.transpose()?,
        runtime: flags.runtime.clone(),
        annotations: parse::map(&flags.annotation),
        storage_opt: parse::map(&flags.storage_opt),
        volume_driver: flags.volume_driver.clone(),
        container_id_file: flags.cidfile.as_ref().map(|path| path.display().to_string()),
        ulimits: retyped(parse::each(&flags.ulimits, parse::ulimit)?)?,
        sysctls: parse::map(&flags.sysctls),
        shm_size: resources::bytes("--shm-size", flags.shm_size.as_deref())?,
        oom_score_adj: flags.oom_score_adj,
        dns: parse::list(&flags.dns),
        dns_search: parse::list(&flags.dns_search),
        dns_options: parse::list(&flags.dns_option),
        extra_hosts: parse::each(&flags.hosts, extra_host)?,
        group_add: parse::list(&flags.group_add),
        mounts: retyped(parse::each(&flags.mounts, mount::mount)?)?,
        tmpfs: (!flags.tmpfs.is_empty()).then(|| tmpfs(&flags.tmpfs)),
        log_config: (log_config != HostConfigLogConfig::default()).then_some(log_config),
        ..resources::with_devices(resources::limits(&flags.limits)?, &flags.devices)?
    })
}

/// The body of the update request, whose fields are some of `HostConfig`.
pub(crate) fn update(args: &UpdateArgs) -> Result<HostConfig> {
    let restart_policy = args.restart.as_deref().map(restart_policy).transpose()?;
    let body = HostConfig { restart_policy, ..resources::limits(&args.limits)? };
    if body == HostConfig::default() {
        return Err(CliError::refused(
            "you must provide one or more flags when using this command",
        ));
    }
    Ok(body)
}

/// `HOST:IP` or `HOST=IP`; the API knows only the first, without brackets.
fn extra_host(text: &str) -> Result<String> {
    let (host, ip) = text
        .split_once(['=', ':'])
        .ok_or_else(|| parse::invalid("--add-host", text, "expected HOST:IP"))?;
    Ok(format!("{host}:{}", ip.trim_matches(['[', ']'])))
}

fn tmpfs(texts: &[String]) -> HashMap<String, String> {
    let split = |text: &String| {
        let (path, options) = text.split_once(':').unwrap_or((text, ""));
        (path.to_owned(), options.to_owned())
    };
    texts.iter().map(split).collect()
}

fn restart_policy(text: &str) -> Result<RestartPolicy> {
    let (name, count) = text.split_once(':').unwrap_or((text, ""));
    let error = || {
        let expected = "expected no, on-failure[:N], always or unless-stopped";
        usage(format!("invalid restart policy \"{text}\": {expected}"))
    };
    let name = match name {
        "" | "no" => RestartPolicyNameEnum::NO,
        "on-failure" => RestartPolicyNameEnum::ON_FAILURE,
        "always" => RestartPolicyNameEnum::ALWAYS,
        "unless-stopped" => RestartPolicyNameEnum::UNLESS_STOPPED,
        _ => return Err(error()),
    };
    let maximum = match count {
        "" => None,
        count => Some(count.parse().map_err(|_| error())?),
    };
    Ok(RestartPolicy { name: Some(name), maximum_retry_count: maximum })
}

type Bindings = HashMap<String, Option<Vec<PortBinding>>>;

/// `[[IP:]HOSTPORT:]PORT[/PROTOCOL]`, ports may be ranges of equal length.
fn ports(texts: &[String]) -> Result<(Vec<String>, Bindings)> {
    let mut exposed = Vec::new();
    let mut bindings = Bindings::new();
    for text in texts {
        let text = &short_port(text)?;
        let error = || usage(format!("invalid published port \"{text}\""));
        let (numbers, protocol) = protocol_of(text).ok_or_else(error)?;
        let (rest, inside) = match numbers.rsplit_once(':') {
            Some((rest, inside)) => (Some(rest), inside),
            None => (None, numbers),
        };
        let (address, outside) = match rest.map(|rest| rest.rsplit_once(':').unwrap_or(("", rest)))
        {
            Some((address, outside)) => (address.trim_matches(['[', ']']), outside),
            None => ("", ""),
        };
        let inside = range(inside).ok_or_else(error)?;
        let outside = match outside {
            "" | "0" => vec![outside.to_owned(); inside.len()],
            // The daemon takes a free port of the range.
            _ if inside.len() == 1 && range(outside).is_some() => vec![outside.to_owned()],
            _ => range(outside).ok_or_else(error)?.iter().map(u16::to_string).collect(),
        };
        if inside.len() != outside.len() {
            return Err(usage(format!("invalid ranges in published port \"{text}\"")));
        }
        for (inside, outside) in inside.into_iter().zip(outside) {
            let key = format!("{inside}/{protocol}");
            exposed.push(key.clone());
            bindings
                .entry(key)
                .or_default()
                .get_or_insert_default()
                .push(PortBinding { host_ip: Some(address.to_owned()), host_port: Some(outside) });
        }
    }
    Ok((exposed, bindings))
}

/// Rewrites `published=8080,target=80,protocol=udp`.
fn short_port(text: &str) -> Result<String> {
    if !text.contains('=') {
        return Ok(text.to_owned());
    }
    let mut fields = parse::pairs(&parse::fields(text));
    let mut take = |key, default: &str| fields.remove(key).unwrap_or_else(|| default.to_owned());
    let short =
        format!("{}:{}/{}", take("published", ""), take("target", ""), take("protocol", "tcp"));
    let error = || parse::invalid("--publish", text, "expected published, target and protocol");
    fields.is_empty().then_some(short).ok_or_else(error)
}

/// `NUMBERS[/PROTOCOL]`.
fn protocol_of(text: &str) -> Option<(&str, &str)> {
    let parts = text.split_once('/').unwrap_or((text, "tcp"));
    let known = ["tcp", "udp", "sctp"].into_iter().find(|name| name.eq_ignore_ascii_case(parts.1));
    Some((parts.0, known?))
}

fn range(text: &str) -> Option<Vec<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last) = (first.parse().ok()?, last.parse().ok()?);
    (first > 0 && first <= last).then(|| (first..=last).collect())
}

/// `SOURCE:TARGET[:OPTIONS]` goes to the binds, a bare path is an anonymous volume.
fn volumes(texts: &[String]) -> Result<(Vec<String>, Vec<String>)> {
    let mut binds = Vec::new();
    let mut anonymous = Vec::new();
    for text in texts {
        match text.split_once(':') {
            None if text.starts_with('/') => anonymous.push(text.clone()),
            None => {
                return Err(usage(format!("invalid volume \"{text}\": the path must be absolute")));
            }
            Some((source, rest)) => binds.push(format!("{}:{rest}", mount::source(source)?)),
        }
    }
    Ok((binds, anonymous))
}

/// A value of the wire crate as the equal one of bollard's types.
fn retyped<T: serde::de::DeserializeOwned>(value: impl serde::Serialize) -> Result<T> {
    let same = serde_json::to_value(value).and_then(serde_json::from_value);
    same.map_err(|err| CliError::Usage(err.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::groups::ContainerAction;
    use clap::Parser as _;

    #[test]
    fn ports_in_every_form() {
        let texts = ["80", "8080:80", "127.0.0.1:53:53/udp", "9000-9001:90-91"];
        let (exposed, bindings) = ports(&texts.map(str::to_owned)).unwrap();
        assert_eq!(exposed, ["80/tcp", "80/tcp", "53/udp", "90/tcp", "91/tcp"]);
        let dns = bindings["53/udp"].as_ref().unwrap();
        assert_eq!(dns[0].host_ip.as_deref(), Some("127.0.0.1"));
        for wrong in ["", "x", "80/icmp", "1-2:3-5", "70000"] {
            assert!(ports(&[wrong.to_owned()]).is_err(), "{wrong}");
        }
    }

    #[test]
    fn flags_are_read_as_docker_reads_them() {
        let line = "shoal run -P --expose 90-91/udp -h web --init=false --sig-proxy=false -a STDERR --volumes-from db:ro \
                    --pid host busybox -h";
        let cli = crate::args::Cli::try_parse_from(line.split_whitespace()).unwrap();
        let crate::args::Command::OnContainer(ContainerAction::Run(args)) = cli.command else {
            panic!()
        };
        let attach = Attach::of(&args.container);
        assert!(attach.stderr && !attach.stdout && !attach.stdin && !args.sig_proxy);
        let body = body(&args.container, attach).unwrap();
        assert_eq!(body.exposed_ports.unwrap(), ["90/udp", "91/udp"]);
        assert_eq!(body.hostname.as_deref(), Some("web"));
        assert_eq!(body.cmd.unwrap(), ["-h"]);
        let host = body.host_config.unwrap();
        assert_eq!((host.publish_all_ports, host.init), (Some(true), Some(false)));
        assert_eq!(host.volumes_from.unwrap(), ["db:ro"]);
        assert_eq!(host.pid_mode.as_deref(), Some("host"));
    }

    #[test]
    fn restart_policies_are_read() {
        assert_eq!(restart_policy("on-failure:3").unwrap().maximum_retry_count, Some(3));
        assert!(restart_policy("sometimes").is_err());
    }
}
