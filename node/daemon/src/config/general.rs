//! The settings of the process, the API, registries, logs and the cluster.

use super::setting::{
    Outcome, Setting, ValueError, either, many, map, one, pair, parse, push, set, some, switch,
};
use crate::options::{DaemonOptions, Host};
use shoal_model::primitives::resources::{GENERIC_RESOURCES_MAX, GenericResource, is_generic_kind};
use shoal_overlay_net::WireGuardChoice;
use std::net::ToSocketAddrs as _;
use std::num::{NonZeroU16, NonZeroU32};
use std::time::Duration;

pub(super) const TABLE: &[Setting] = &[
    one("data-root").does("Directory of persistent state", |o, v| set(&mut o.engine.data_root, v)),
    one("exec-root").does("Directory for state that need not survive a reboot", run_root),
    one("run-root").does("The same as --exec-root", run_root),
    one("pidfile").short('p').does("File for the process id", |o, v| some(&mut o.pidfile, v)),
    many("host", "hosts")
        .short('H')
        .does("Serve the API at unix://PATH, tcp://HOST:PORT or fd://", |o, v| {
            push(&mut o.hosts, v)
        }),
    one("socket").does("The same as -H unix://PATH", |o, v| {
        parse(v).map(|path| o.hosts.push(Host::Unix(path)))
    }),
    one("group").short('G').does("Group that may use unix sockets", |o, v| some(&mut o.group, v)),
    switch("read-only-socket")
        .does("Serve an API without secrets at RUN-ROOT/read-only/shoal.sock", |o, v| {
            set(&mut o.read_only_socket, v)
        }),
    one("read-only-group").does("Group that may use the read-only socket, instead of --group", |o, v| {
        some(&mut o.read_only_group, v)
    }),
    switch("tlsverify")
        .does("Require client certificates on TCP", |o, v| some(&mut o.tls_verify, v)),
    switch("tls").does("The same as --tlsverify", |o, v| set(&mut o.tls, v)),
    one("tlscacert")
        .does("CA certificate for verifying clients", |o, v| set(&mut o.tls_files.authority, v)),
    one("tlscert").does("The server's certificate", |o, v| set(&mut o.tls_files.certificate, v)),
    one("tlskey").does("The server's key", |o, v| set(&mut o.tls_files.key, v)),
    one("metrics-addr").does("Serve Prometheus metrics over plain HTTP at IP:PORT", metrics_addr),
    switch("live-restore")
        .reloads()
        .does("Keep containers running while the daemon is down", |o, v| {
            set(&mut o.live_restore, v)
        }),
    one("shutdown-timeout")
        .reloads()
        .does("Seconds to wait for containers without live restore", |o, v| {
            set(&mut o.shutdown_timeout_s, v)
        }),
    one("default-stop-timeout")
        .does("Seconds between a container's stop signal and SIGKILL", |o, v| {
            parse(v).map(|seconds| o.engine.stop_timeout = Duration::from_secs(seconds))
        }),
    many("label", "labels").reloads().does("Engine label: KEY=VALUE", label),
    switch("experimental")
        .does("Let clients show their experimental commands", |o, v| set(&mut o.experimental, v)),
    switch("debug").short('D').reloads().does("Log details", |o, v| set(&mut o.debug, v)),
    one("log-level").short('l').reloads().does("error, warn, info, debug or trace", log_level),
    one("log")
        .reloads()
        .does("Log levels by module, as in `info,shoal_agent=debug` [env: SHOAL_LOG]", |o, v| {
            crate::logging::filter(v).map_err(ValueError::invalid).and_then(|_| set(&mut o.log, v))
        }),
    one("log-format").does("Format of the daemon's log: text or json", |o, v| {
        either(&mut o.log_json, ["text", "json"], v)
    }),
    switch("log-json").does("The same as --log-format json", |o, v| set(&mut o.log_json, v)),
    one("log-driver")
        .does("Default log driver of containers", |o, v| set(&mut o.engine.log_driver, v)),
    map("log-opt", "log-opts").does("Option of the default log driver: KEY=VALUE", |o, v| {
        pair(v).map(|(key, value)| o.engine.log_options.extend([(key.into(), value.into())]))
    }),
    many("registry-mirror", "registry-mirrors")
        .reloads()
        .does("URL of a registry to try before docker.io", |o, v| {
            push(&mut o.registries.mirrors, v)
        }),
    many("insecure-registry", "insecure-registries")
        .reloads()
        .does("Registry that needs no TLS: HOST[:PORT] or a subnet", |o, v| {
            o.registries.add_insecure(v).map_err(ValueError::invalid)
        }),
    one("http-proxy")
        .reloads()
        .does("Overrides HTTP_PROXY", |o, v| set(&mut o.registries.proxies.http, v)),
    one("https-proxy")
        .reloads()
        .does("Overrides HTTPS_PROXY", |o, v| set(&mut o.registries.proxies.https, v)),
    one("no-proxy")
        .reloads()
        .does("Overrides NO_PROXY", |o, v| set(&mut o.registries.proxies.except, v)),
    one("max-download-attempts").reloads().does("Attempts to download a layer", |o, v| {
        parse(v).map(|count| o.registries.retries_max = NonZeroU32::new(count).map(|n| n.get() - 1))
    }),
    one("max-concurrent-downloads").does("Layers downloaded at a time from one registry", |o, v| {
        parse(v).map(|count| o.engine.layers_at_once = NonZeroU16::new(count))
    }),
    one("image-upload-rate").does(
        "Bytes of images per second to other nodes; 0 for no limit [default: 100MiB]",
        upload_rate,
    ),
    one("image-keep-hours").does(
        "Hours to keep a cluster image that no service needs [default: 24]",
        |o, v| parse::<u32>(v).map(|hours| o.spread.keep = Duration::from_hours(hours.into())),
    ),
    one("image-disk-marks").does(
        "LOW,HIGH: above HIGH percent disk usage, remove cluster images until usage is LOW [default: 75,85]",
        disk_marks,
    ),
    one("min-free-disk").does(
        "Percent of free space or inodes below which the node takes no new tasks; 0 turns that off [default: 5]",
        min_free_disk,
    ),
    one("usage-period").does(
        "Seconds between two samples for `shoal usage`, from 1 to 60 [default: 10]",
        usage_period,
    ),
    one("min-free-memory").does(
        "Percent of available memory below which `shoal status` warns; 0 turns that off [default: 5]",
        min_free_memory,
    ),
    one("listen").does("UDP address of the cluster's control port", |o, v| set(&mut o.listen, v)),
    one("bulk-port")
        .does("UDP port for logs and images [default: the control port plus 1]", |o, v| {
            some(&mut o.bulk_port, v)
        }),
    one("advertise-addr").does("Address or interface that other nodes use", advertise),
    one("swarm-default-advertise-addr").does("The same as --advertise-addr", advertise),
    one("wireguard").does("WireGuard implementation: auto, kernel or userspace", wireguard),
    one("wireguard-port")
        .does("UDP port of WireGuard, instead of the cluster's; 0 for any", |o, v| {
            some(&mut o.wireguard_port, v)
        }),
    many("node-generic-resource", "node-generic-resources")
        .does("Resource that services can reserve: KIND=COUNT or KIND=NAME", generic_resource),
    one("hostname").does("Name of this node in its cluster", |o, v| some(&mut o.hostname, v)),
];

fn run_root(options: &mut DaemonOptions, text: &str) -> Outcome {
    set(&mut options.engine.run_root, text)
}

fn upload_rate(options: &mut DaemonOptions, text: &str) -> Outcome {
    let rate = shoal_units::parse_size(text).filter(|rate| *rate == 0 || *rate >= 1 << 20);
    options.spread.bytes_per_second =
        rate.ok_or(ValueError::Expected("0, or a size of at least 1MiB"))?;
    Ok(())
}

fn disk_marks(options: &mut DaemonOptions, text: &str) -> Outcome {
    let marks =
        text.split_once(',').and_then(|(low, high)| low.parse().ok().zip(high.parse().ok()));
    let marks = marks.filter(|(low, high)| low <= high && *high <= 100);
    (options.spread.disk_low_percent, options.spread.disk_high_percent) =
        marks.ok_or(ValueError::Expected("two percentages in ascending order, as in 75,85"))?;
    Ok(())
}

fn min_free_disk(options: &mut DaemonOptions, text: &str) -> Outcome {
    let percent = text.trim_end_matches('%').parse().ok().filter(|percent| *percent <= 40);
    options.min_free_disk_percent =
        percent.ok_or(ValueError::Expected("a percentage from 0 to 40"))?;
    Ok(())
}

fn usage_period(options: &mut DaemonOptions, text: &str) -> Outcome {
    let period = text.parse().ok().map(Duration::from_secs);
    let period =
        period.filter(|period| !period.is_zero() && *period <= shoal_history::usage::PERIOD_MAX);
    options.usage_period =
        period.ok_or(ValueError::Expected("a number of seconds from 1 to 60"))?;
    Ok(())
}

fn min_free_memory(options: &mut DaemonOptions, text: &str) -> Outcome {
    let percent = text.trim_end_matches('%').parse().ok().filter(|percent| *percent < 100);
    options.min_free_memory_percent =
        percent.ok_or(ValueError::Expected("a percentage from 0 to 99"))?;
    Ok(())
}

fn metrics_addr(options: &mut DaemonOptions, text: &str) -> Outcome {
    let any = if text.starts_with(':') { "0.0.0.0" } else { "" };
    let mut found = format!("{any}{text}").to_socket_addrs().map_err(ValueError::invalid)?;
    options.metrics_addr = found.next();
    Ok(())
}

fn label(options: &mut DaemonOptions, text: &str) -> Outcome {
    let key = text.split('=').next();
    match options.labels.iter().find(|old| old.split('=').next() == key) {
        Some(old) if old == text => Ok(()),
        Some(old) => Err(ValueError::LabelConflict { text: text.to_owned(), old: old.clone() }),
        None => push(&mut options.labels, text),
    }
}

fn generic_resource(options: &mut DaemonOptions, text: &str) -> Outcome {
    let is_name = |name: &str| (1..=256).contains(&name.len()) && !name.contains([',', '\0']);
    let (kind, value) = text
        .split_once('=')
        .filter(|(kind, value)| is_generic_kind(kind) && is_name(value) && !value.starts_with('-'))
        .ok_or(ValueError::GenericResource)?;
    let all = &mut options.generic_resources;
    match (all.get_mut(kind), value.parse().ok()) {
        (None, Some(count)) => drop(all.insert(kind.into(), GenericResource::Discrete(count))),
        (None, None) => {
            drop(all.insert(kind.into(), GenericResource::Named([value.into()].into())))
        }
        (Some(GenericResource::Named(names)), None) => drop(names.insert(value.into())),
        (Some(_), _) => return Err(ValueError::MixedResource { kind: kind.to_owned() }),
    }
    let entries = all.values().map(|resource| match resource {
        GenericResource::Discrete(_) => 1,
        GenericResource::Named(names) => names.len(),
    });
    if entries.sum::<usize>() > GENERIC_RESOURCES_MAX {
        return Err(ValueError::TooManyResources { max: GENERIC_RESOURCES_MAX });
    }
    Ok(())
}

fn log_level(options: &mut DaemonOptions, text: &str) -> Outcome {
    options.log = match text.to_lowercase().as_str() {
        "panic" | "fatal" | "error" => "error".to_owned(),
        "warn" | "warning" => "warn".to_owned(),
        level @ ("info" | "debug" | "trace") => format!("info,shoal={level}"),
        _ => return Err(ValueError::LogLevel),
    };
    Ok(())
}

fn advertise(options: &mut DaemonOptions, text: &str) -> Outcome {
    let address = crate::lifecycle::parse_address(text, 0).map_err(ValueError::invalid)?;
    if address.port() != 0 {
        return Err(ValueError::AdvertisedPort);
    }
    options.advertise_addr = Some(address.ip());
    Ok(())
}

fn wireguard(options: &mut DaemonOptions, text: &str) -> Outcome {
    options.wireguard = match text {
        "auto" => WireGuardChoice::Auto,
        "kernel" => WireGuardChoice::Kernel,
        "userspace" => WireGuardChoice::Userspace,
        _ => return Err(ValueError::Expected("auto, kernel or userspace")),
    };
    Ok(())
}
