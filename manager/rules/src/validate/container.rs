//! Container specs.

use super::{Invalid, duration, ensure, labels, list_bound, mounts, names, no_nul};
use shoal_model::service::template;
use shoal_model::spec::container::{
    Capability, Rlimit, SettingError, Signal, SysctlNamespace, is_host_address,
};
use shoal_model::spec::device::Device;
use shoal_model::spec::{DnsConfig, Healthcheck, Ulimit};
use shoal_model::{ContainerSpec, ServiceSpec};
use std::net::IpAddr;
use std::ops::RangeInclusive;

const FIELD: &str = "TaskTemplate.ContainerSpec";

/// Maximum length of a host name, see sethostname(2).
const HOSTNAME_CHARS_MAX: usize = 64;

/// The range that the kernel accepts; see proc(5).
const OOM_SCORE_ADJ: RangeInclusive<i64> = -1000..=1000;

/// Shortest time between two health probes, in nanoseconds: 1 ms.
const PROBE_NS_MIN: u64 = 1_000_000;

pub(crate) fn container(service: &ServiceSpec) -> Result<(), Invalid> {
    // Expanded placeholders are validated like literal values.
    match template::example(service) {
        Ok(None) => checked(&service.task.container),
        Ok(Some(example)) => checked(&example),
        Err(why) => Err(Invalid::new(FIELD, why)),
    }
}

fn checked(spec: &ContainerSpec) -> Result<(), Invalid> {
    names::image_reference(&spec.image)?;
    labels(&field("Labels"), &spec.labels)?;
    let texts = [("Command", &spec.command), ("Args", &spec.args), ("Groups", &spec.groups)];
    for (name, list) in texts {
        list_bound(&field(name), list)?;
        list.iter().try_for_each(|text| no_nul(&field(name), text))?;
    }
    for (name, text) in [("Dir", &spec.dir), ("User", &spec.user)] {
        no_nul(&field(name), text)?;
    }
    ensure(spec.dir.is_empty() || spec.dir.starts_with('/'), &field("Dir"), || {
        format!("`{}` is not absolute: it must start with `/`", spec.dir.escape_debug())
    })?;
    env(&spec.env)?;
    hostname(&spec.hostname)?;
    mounts::mounts(spec)?;
    super::secret::targets(spec)?;
    if !spec.stop_signal.is_empty() {
        spec.stop_signal.parse::<Signal>().map_err(refused("StopSignal"))?;
    }
    duration(&field("StopGracePeriod"), spec.stop_grace_period_ns.unwrap_or(0))?;
    spec.healthcheck.as_ref().map_or(Ok(()), healthcheck)?;
    hosts(&spec.hosts)?;
    dns(&spec.dns)?;
    sysctls(spec)?;
    capabilities("CapabilityAdd", &spec.cap_add)?;
    capabilities("CapabilityDrop", &spec.cap_drop)?;
    ulimits(&spec.ulimits)?;
    devices(&spec.devices)?;
    ensure(spec.shm_size_bytes >= 0, "Labels.shoal.shm-size", || {
        "must not be negative".to_owned()
    })?;
    ensure(OOM_SCORE_ADJ.contains(&spec.oom_score_adj), &field("OomScoreAdj"), || {
        format!("{}: must be between -1000 and 1000", spec.oom_score_adj)
    })
}

fn field(name: &str) -> String {
    format!("{FIELD}.{name}")
}

fn refused(name: &str) -> impl FnOnce(SettingError) -> Invalid {
    move |err| Invalid::new(field(name), err.to_string())
}

fn env(env: &[String]) -> Result<(), Invalid> {
    list_bound(&field("Env"), env)?;
    for entry in env {
        no_nul(&field("Env"), entry)?;
        // Docker accepts `KEY` without a value, which unsets the variable.
        ensure(!entry.is_empty() && !entry.starts_with('='), &field("Env"), || {
            format!("`{}` has no name: use `KEY=VALUE`", entry.escape_debug())
        })?;
    }
    Ok(())
}

fn hostname(name: &str) -> Result<(), Invalid> {
    // As in Docker, the host name need not be a DNS name. Whitespace is rejected because the name
    // is written into /etc/hosts, where a space would end it.
    let well_formed = !name.contains(|it: char| it.is_whitespace() || it.is_control());
    ensure(well_formed && name.len() <= HOSTNAME_CHARS_MAX, &field("Hostname"), || {
        format!(
            "`{}` is not a valid host name: use at most {HOSTNAME_CHARS_MAX} bytes, without spaces",
            name.escape_debug()
        )
    })
}

fn healthcheck(check: &Healthcheck) -> Result<(), Invalid> {
    let name = |part: &str| field(&format!("Healthcheck.{part}"));
    list_bound(&name("Test"), &check.test)?;
    // As in Docker, extra words after `NONE` are ignored, and extra words after a shell command
    // line are arguments to the shell.
    let known = match check.test.split_first() {
        None => true,
        Some((kind, rest)) => match kind.as_str() {
            "NONE" => true,
            "CMD" | "CMD-SHELL" => !rest.is_empty(),
            _ => false,
        },
    };
    ensure(known, &name("Test"), || {
        format!(
            "{:?} is not a valid health check: use [\"NONE\"], [\"CMD\", PROGRAM, ARGUMENT…] or \
             [\"CMD-SHELL\", LINE]",
            check.test
        )
    })?;
    let times = [
        ("Interval", check.interval_ns),
        ("Timeout", check.timeout_ns),
        ("StartPeriod", check.start_period_ns),
        ("StartInterval", check.start_interval_ns),
    ];
    for (part, nanoseconds) in times {
        duration(&name(part), nanoseconds)?;
        ensure(nanoseconds == 0 || nanoseconds >= PROBE_NS_MIN, &name(part), || {
            format!("{nanoseconds} ns is too short: use at least 1 ms, or 0 for the default")
        })?;
    }
    Ok(())
}

fn hosts(lines: &[String]) -> Result<(), Invalid> {
    list_bound(&field("Hosts"), lines)?;
    for line in lines {
        let mut words = line.split_ascii_whitespace();
        let address = words.next().is_some_and(is_host_address);
        ensure(
            address && words.next().is_some() && !line.contains(['\n', '\0']),
            &field("Hosts"),
            || format!("`{}` is not in the form `ADDRESS NAME…`", line.escape_debug()),
        )?;
    }
    Ok(())
}

fn dns(config: &DnsConfig) -> Result<(), Invalid> {
    for server in &config.nameservers {
        ensure(server.parse::<IpAddr>().is_ok(), &field("DNSConfig.Nameservers"), || {
            format!("`{}` is not a valid IP address", server.escape_debug())
        })?;
    }
    for (name, list) in [("Search", &config.search), ("Options", &config.options)] {
        let name = field(&format!("DNSConfig.{name}"));
        list_bound(&name, list)?;
        for word in list {
            let plain = word.bytes().all(|byte| byte.is_ascii_graphic());
            ensure(plain && !word.is_empty(), &name, || {
                format!(
                    "`{}` contains characters that are not valid in resolv.conf",
                    word.escape_debug()
                )
            })?;
        }
    }
    list_bound(&field("DNSConfig.Nameservers"), &config.nameservers)
}

fn sysctls(spec: &ContainerSpec) -> Result<(), Invalid> {
    for (key, value) in &spec.sysctls {
        no_nul(&field("Sysctls"), value)?;
        SysctlNamespace::of(key).map_err(refused("Sysctls"))?;
    }
    Ok(())
}

fn capabilities(name: &str, list: &[String]) -> Result<(), Invalid> {
    list_bound(&field(name), list)?;
    for capability in list {
        capability.parse::<Capability>().map_err(refused(name))?;
    }
    Ok(())
}

fn devices(devices: &[String]) -> Result<(), Invalid> {
    const FIELD: &str = "Labels.shoal.devices";
    list_bound(FIELD, devices)?;
    devices.iter().try_for_each(|text| {
        no_nul(FIELD, text)?;
        ensure(Device::parse(text).is_some(), FIELD, || {
            format!(
                "`{}`: expected /HOST[:/CONTAINER][:rwm], or VENDOR/CLASS=NAME",
                text.escape_debug()
            )
        })
    })
}

fn ulimits(list: &[Ulimit]) -> Result<(), Invalid> {
    for limit in list {
        Rlimit::try_from(limit).map_err(refused("Ulimits"))?;
    }
    list_bound(&field("Ulimits"), list)
}
