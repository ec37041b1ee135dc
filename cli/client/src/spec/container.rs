//! Turns the flags of `run` and `create` into a container's settings.

use super::{mount, network, parse, resources, service};
use crate::args::container::{ContainerFlags, StandardStream, UpdateArgs};
use crate::error::{CliError, Result};
use crate::terminal;
use shoal_wire::docker::container::{ContainerConfig, Empty, NetworkingConfig};
use shoal_wire::docker::host::{HostConfig, LogConfig, PortBinding, RestartPolicy};
use shoal_wire::go::non_empty;
use std::collections::BTreeMap;

/// The streams that the client is connected to.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Attach {
    pub(crate) stdin: bool,
    pub(crate) stdout: bool,
    pub(crate) stderr: bool,
}

impl Attach {
    /// Returns the streams that `--attach` names. The default is stdout and stderr. An interactive
    /// container also gets stdin.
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

fn usage(text: String) -> CliError {
    CliError::Usage(text)
}

/// The body of the create request.
pub(crate) fn body(flags: &ContainerFlags, attach: Attach) -> Result<ContainerConfig> {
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
    // A variable without `=VALUE` that is not set in this process's environment unsets the image's
    // variable.
    let mut env = parse::environment(&[], &flags.env_file)?;
    env.extend(flags.env.iter().map(|text| parse::variable(text).unwrap_or_else(|| text.clone())));
    let member = |key| (key, Empty {});
    let mut healthcheck = None;
    service::health(&mut healthcheck, &flags.health)?;
    Ok(ContainerConfig {
        hostname: flags.hostname.clone().unwrap_or_default(),
        domainname: flags.domainname.clone().unwrap_or_default(),
        user: flags.user.clone().unwrap_or_default(),
        attach_stdin: attach.stdin,
        attach_stdout: attach.stdout,
        attach_stderr: attach.stderr,
        exposed_ports: exposed.into_iter().map(member).collect(),
        tty: flags.tty,
        open_stdin: flags.interactive,
        stdin_once: flags.interactive && attach.stdin,
        env: non_empty(env),
        cmd: non_empty(flags.command().to_vec()),
        healthcheck,
        image: flags.image().to_owned(),
        volumes: non_empty(anonymous.into_iter().map(member).collect()),
        working_dir: flags.workdir.clone().unwrap_or_default(),
        entrypoint: flags.entrypoint.clone().map(|entrypoint| vec![entrypoint]),
        labels: parse::pairs(&parse::with_files(&flags.labels, &flags.label_file)?),
        stop_signal: flags.stop_signal.clone().unwrap_or_default(),
        stop_timeout: flags.stop_timeout,
        host_config: Some(Box::new(HostConfig {
            binds: non_empty(binds),
            network_mode: networks.mode,
            port_bindings: bindings,
            publish_all_ports: flags.publish_all,
            volumes_from: non_empty(flags.volumes_from.clone()),
            links: non_empty(flags.endpoint.link.clone()),
            ipc_mode: flags.ipc.clone().unwrap_or_default(),
            uts_mode: flags.uts.clone().unwrap_or_default(),
            pid_mode: flags.pid.clone().unwrap_or_default(),
            userns_mode: flags.userns.clone().unwrap_or_default(),
            console_size: terminal::size()
                .filter(|_| flags.tty)
                .map(|(height, width)| vec![height, width]),
            ..host_config(flags)?
        })),
        networking_config: NetworkingConfig {
            endpoints_config: networks.endpoints.into_iter().collect(),
        },
        ..ContainerConfig::default()
    })
}

fn host_config(flags: &ContainerFlags) -> Result<HostConfig> {
    // The API has no `systempaths=unconfined` option, so the client implements it by sending empty
    // lists of masked and read-only paths.
    let (unmasked, security): (Vec<_>, Vec<_>) =
        flags.security_opt.iter().cloned().partition(|option| option == "systempaths=unconfined");
    let system_paths = (!unmasked.is_empty()).then(Vec::new);
    if let Some(mode) =
        flags.cgroupns.as_deref().filter(|cgroupns| !["", "host", "private"].contains(cgroupns))
    {
        return Err(parse::invalid("--cgroupns", mode, "expected host or private"));
    }
    let driver = flags.log_driver.clone().unwrap_or_default();
    let log_config = LogConfig { driver, config: parse::pairs(&flags.log_opts) };
    Ok(HostConfig {
        auto_remove: flags.rm,
        restart_policy: restart_policy(&flags.restart)?,
        readonly_rootfs: flags.read_only,
        init: flags.init,
        privileged: flags.privileged,
        cap_add: non_empty(flags.cap_add.clone()),
        cap_drop: non_empty(flags.cap_drop.clone()),
        security_opt: non_empty(parse::each(&security, parse::security_option)?),
        masked_paths: system_paths.clone(),
        readonly_paths: system_paths,
        memory_swappiness: flags.memory_swappiness,
        oom_kill_disable: flags.oom_kill_disable,
        cgroup_parent: flags.cgroup_parent.clone().unwrap_or_default(),
        cgroupns_mode: flags.cgroupns.clone().unwrap_or_default(),
        isolation: flags.isolation.clone().unwrap_or_default(),
        runtime: flags.runtime.clone().unwrap_or_default(),
        annotations: parse::pairs(&flags.annotation),
        storage_opt: parse::pairs(&flags.storage_opt),
        volume_driver: flags.volume_driver.clone().unwrap_or_default(),
        container_id_file: flags.cidfile.clone().unwrap_or_default().display().to_string(),
        ulimits: parse::each(&flags.ulimits, parse::ulimit)?,
        sysctls: parse::pairs(&flags.sysctls),
        shm_size: resources::bytes("--shm-size", flags.shm_size.as_deref())?.unwrap_or(0),
        oom_score_adj: flags.oom_score_adj.unwrap_or(0),
        umask: flags.umask.as_deref().map(umask).transpose()?,
        dns: flags.dns.clone(),
        dns_search: flags.dns_search.clone(),
        dns_options: flags.dns_option.clone(),
        extra_hosts: non_empty(parse::each(&flags.hosts, extra_host)?),
        group_add: non_empty(flags.group_add.clone()),
        mounts: parse::each(&flags.mounts, mount::mount)?,
        tmpfs: tmpfs(&flags.tmpfs),
        log_config,
        ..resources::with_devices(resources::limits(&flags.limits)?, &flags.devices)?
    })
}

/// The body of the update request, whose fields are some of `HostConfig`.
pub(crate) fn update(args: &UpdateArgs) -> Result<HostConfig> {
    if args.restart.is_none() && args.limits == Default::default() {
        return Err(CliError::refused(
            "you must provide one or more flags when using this command",
        ));
    }
    let restart_policy =
        args.restart.as_deref().map(restart_policy).transpose()?.unwrap_or_default();
    Ok(HostConfig { restart_policy, ..resources::limits(&args.limits)? })
}

/// Converts `HOST:IP` or `HOST=IP` to `HOST:IP` without brackets, the only form that the API
/// accepts.
fn extra_host(text: &str) -> Result<String> {
    let (host, ip) = text
        .split_once(['=', ':'])
        .ok_or_else(|| parse::invalid("--add-host", text, "expected HOST:IP"))?;
    Ok(format!("{host}:{}", ip.trim_matches(['[', ']'])))
}

fn umask(text: &str) -> Result<u32> {
    u32::from_str_radix(text, 8)
        .map_err(|_| parse::invalid("--umask", text, "expected an octal number, such as 077"))
}

fn tmpfs(texts: &[String]) -> BTreeMap<String, String> {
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
        "" => "no",
        "no" | "on-failure" | "always" | "unless-stopped" => name,
        _ => return Err(error()),
    };
    let maximum_retry_count =
        if count.is_empty() { 0 } else { count.parse().map_err(|_| error())? };
    Ok(RestartPolicy { name: name.to_owned(), maximum_retry_count })
}

type Bindings = BTreeMap<String, Vec<PortBinding>>;

/// Parses `[[IP:]HOSTPORT:]PORT[/PROTOCOL]`. The ports may be ranges of equal length.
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
            // The daemon picks a free port from the range.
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
                .push(PortBinding { host_ip: address.to_owned(), host_port: outside });
        }
    }
    Ok((exposed, bindings))
}

/// Converts the long syntax `published=8080,target=80,protocol=udp` to the short syntax
/// `8080:80/udp`.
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

/// Splits `NUMBERS[/PROTOCOL]` into the port numbers and the protocol.
fn protocol_of(text: &str) -> Option<(&str, &str)> {
    let parts = text.split_once('/').unwrap_or((text, "tcp"));
    let known = ["tcp", "udp", "sctp"].into_iter().find(|name| name.eq_ignore_ascii_case(parts.1));
    Some((parts.0, known?))
}

fn range(text: &str) -> Option<Vec<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let first = first.parse().ok()?;
    let last = last.parse().ok()?;
    (first > 0 && first <= last).then(|| (first..=last).collect())
}

/// Splits the values into binds (`SOURCE:TARGET[:OPTIONS]`) and anonymous volumes (a bare path).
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
        let dns = &bindings["53/udp"];
        assert_eq!(dns[0].host_ip, "127.0.0.1");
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
        assert_eq!(Vec::from_iter(body.exposed_ports.keys()), ["90/udp", "91/udp"]);
        assert_eq!(body.hostname, "web");
        assert_eq!(body.cmd.unwrap(), ["-h"]);
        let host = body.host_config.unwrap();
        assert_eq!((host.publish_all_ports, host.init), (true, Some(false)));
        assert_eq!(host.volumes_from.unwrap(), ["db:ro"]);
        assert_eq!(host.pid_mode, "host");
    }

    #[test]
    fn restart_policies_are_read() {
        assert_eq!(restart_policy("on-failure:3").unwrap().maximum_retry_count, 3);
        assert!(restart_policy("sometimes").is_err());
    }
}
