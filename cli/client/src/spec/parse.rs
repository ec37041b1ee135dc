//! Parses the values of flags: sizes, durations, key=value pairs, ports.

use crate::error::{CliError, Result};
use shoal_wire::docker::labels::BLOCKS;
use shoal_wire::docker::service::{PortConfig, Protocol, PublishMode};
use shoal_wire::docker::value::{Nanos, Ulimit};
use std::collections::BTreeMap;

/// Splits a command line that is given as one string into words, as a shell would.
pub(crate) fn words(flag: &str, text: &str) -> Result<Vec<String>> {
    let error =
        || CliError::Usage(format!("invalid argument {text:?} for \"{flag}\": unterminated quote"));
    shlex::split(text).ok_or_else(error)
}

/// Returns the error for an invalid flag value.
pub(crate) fn invalid(flag: &str, value: &str, expected: &str) -> CliError {
    CliError::Usage(format!("invalid argument \"{value}\" for \"{flag}\": {expected}"))
}

/// Parses a size such as `64m`, `1.5g`, `1GiB` or `1000` into bytes. The units are binary.
pub(crate) fn bytes(flag: &str, text: &str) -> Result<i64> {
    let error = || invalid(flag, text, "expected a size such as 64m or 1g");
    shoal_units::parse_size(text).and_then(|bytes| bytes.try_into().ok()).ok_or_else(error)
}

/// Parses a number of CPUs, such as `1.5`, into billionths of a CPU.
pub(crate) fn nano_cpus(flag: &str, text: &str) -> Result<i64> {
    let error = || invalid(flag, text, "expected a number of CPUs such as 0.5");
    shoal_units::parse_nano_cpus(text).ok_or_else(error)
}

/// Parses a Go duration, such as `300ms`, `1m30s` or `2h`, into nanoseconds.
pub(crate) fn nanos(flag: &str, text: &str) -> Result<Nanos> {
    let error = || invalid(flag, text, "expected a duration such as 300ms, 10s or 1m30s");
    shoal_units::parse_nanos(text).ok_or_else(error)
}

/// Parses a lifetime such as `90d` or `12h`.
pub(crate) fn lifetime(flag: &str, text: &str) -> Result<std::time::Duration> {
    let error = || invalid(flag, text, "expected a duration such as 30m, 12h or 90d");
    shoal_units::parse_days(text).ok_or_else(error)
}

/// Like [`nanos`], for the fields that are signed.
pub(crate) fn duration(flag: &str, text: &str) -> Result<i64> {
    nanos(flag, text).map(u64::cast_signed)
}

/// Parses the value of a flag, if it was given.
pub(crate) fn given<T>(
    flag: &str,
    text: &Option<String>,
    read: fn(&str, &str) -> Result<T>,
) -> Result<Option<T>> {
    text.as_deref().map(|text| read(flag, text)).transpose()
}

/// Parses `key=value` pairs. A bare key has an empty value.
pub(crate) fn pairs(texts: &[String]) -> BTreeMap<String, String> {
    let split = |text: &String| match text.split_once('=') {
        Some((key, value)) => (key.to_owned(), value.to_owned()),
        None => (text.clone(), String::new()),
    };
    texts.iter().map(split).collect()
}

/// Returns the lines of `files`, without comments, followed by the values in `given`.
pub(crate) fn with_files(given: &[String], files: &[String]) -> Result<Vec<String>> {
    let mut all = Vec::new();
    for file in files {
        let text = std::fs::read_to_string(file).map_err(CliError::file("read", file.as_ref()))?;
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim_start);
        all.extend(lines.filter(|l| !l.is_empty() && !l.starts_with('#')).map(str::to_owned));
    }
    all.extend_from_slice(given);
    Ok(all)
}

/// Collects environment variables. Each is `KEY=value`, or a bare `KEY` whose value comes from this
/// process's environment. Files have one variable per line.
pub(crate) fn environment(variables: &[String], files: &[String]) -> Result<Vec<String>> {
    Ok(with_files(variables, files)?.iter().filter_map(|text| variable(text)).collect())
}

/// Completes a bare `KEY` from this process's environment. Returns `None` if it is not set there.
pub(crate) fn variable(text: &str) -> Option<String> {
    if text.contains('=') {
        Some(text.to_owned())
    } else {
        std::env::var(text).ok().map(|value| format!("{text}={value}"))
    }
}

/// Parses a ulimit such as `nofile=1024:2048`.
pub(crate) fn ulimit(text: &str) -> Result<Ulimit> {
    let error = || invalid("--ulimit", text, "expected NAME=SOFT[:HARD]");
    let (name, limits) = text.split_once('=').ok_or_else(error)?;
    let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
    Ok(Ulimit {
        name: name.to_owned(),
        soft: soft.parse().map_err(|_| error())?,
        hard: hard.parse().map_err(|_| error())?,
    })
}

/// Parses a boolean in any spelling that Go accepts.
pub(crate) fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "1" => Some(true),
        "false" | "f" | "0" => Some(false),
        _ => None,
    }
}

/// Parses a boolean in a list of fields. A bare name means true.
pub(crate) fn is_true(flag: &str, value: &str) -> Result<bool> {
    boolean(value)
        .or(value.is_empty().then_some(true))
        .ok_or_else(|| invalid(flag, value, "expected true or false"))
}

/// Parses a number, an address, or one of the API's enum values.
pub(crate) fn value<T: std::str::FromStr>(flag: &str, text: &str, expected: &str) -> Result<T> {
    text.parse().map_err(|_| invalid(flag, text, &format!("expected {expected}")))
}

/// Splits a line of CSV into fields. A field in double quotes may contain commas.
pub(crate) fn fields(text: &str) -> Vec<String> {
    let mut quoted = false;
    let fields = text.split(|letter| {
        quoted ^= letter == '"';
        letter == ',' && !quoted
    });
    let unquoted =
        |field: &str| Some(field.strip_prefix('"')?.strip_suffix('"')?.replace("\"\"", "\""));
    fields.map(|field| unquoted(field).unwrap_or_else(|| field.to_owned())).collect()
}

/// Parses each value of a repeated flag with the function `one`.
pub(crate) fn each<T>(texts: &[String], one: impl Fn(&str) -> Result<T>) -> Result<Vec<T>> {
    texts.iter().map(|text| one(text)).collect()
}

/// Converts `--since` or `--until` to the API's format: seconds since 1970, with nanosecond
/// precision.
pub(crate) fn time(flag: &str, text: Option<&str>) -> Result<Option<String>> {
    let Some(text) = text.filter(|text| !text.is_empty()) else { return Ok(None) };
    let expected = "expected a timestamp (RFC 3339 or Unix seconds) or a duration such as 10m";
    let at = crate::local_time::parse(text, std::time::SystemTime::now().into());
    let at = at.ok_or_else(|| invalid(flag, text, expected))?.0.max(0);
    Ok(Some(format!("{}.{:09}", at / 1_000_000_000, at % 1_000_000_000)))
}

/// Parses a `--publish` value into one port, or several for a range. Examples:
/// `published=8080,target=80,protocol=tcp,mode=host,addr=10.0.0.0/8,allow=10.0.0.0/8` and
/// `8000-8010:80-90/tcp`.
pub(crate) fn service_ports(text: &str) -> Result<Vec<PortConfig>> {
    if text.contains('=') {
        return Ok(vec![long_port(text)?]);
    }
    let (ports, transport) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocol = transport_protocol(text, transport)?;
    let (published, target) = match ports.split_once(':') {
        Some((published, target)) => (Some(port_range(text, published)?), target),
        None => (None, ports),
    };
    let targets = port_range(text, target)?;
    let pairs: Vec<(Option<u16>, u16)> = match published {
        None => targets.map(|target| (None, target)).collect(),
        // As in Docker, one target port can be published at several ports.
        Some(published) if targets.len() == 1 => {
            published.map(|published| (Some(published), *targets.start())).collect()
        }
        Some(published) if published.len() == targets.len() => {
            published.map(Some).zip(targets).collect()
        }
        Some(published) => {
            let reason = format!(
                "the ranges have {} and {} ports: specify as many published ports as target \
                 ports, or a single target port",
                published.len(),
                targets.len()
            );
            return Err(invalid(FLAG_PUBLISH, text, &reason));
        }
    };
    let port = |(published, target_port): (Option<u16>, u16)| PortConfig {
        protocol,
        published_port: published.unwrap_or(0),
        target_port,
        ..PortConfig::default()
    };
    Ok(pairs.into_iter().map(port).collect())
}

const FLAG_PUBLISH: &str = "--publish";

fn port_number(text: &str, number: &str) -> Result<u16> {
    let reason = "a port is 1 to 65535, a range is FIRST-LAST and has no `key=value` form";
    number.parse().map_err(|_| invalid(FLAG_PUBLISH, text, reason))
}

/// `80` or `80-90`.
fn port_range(text: &str, range: &str) -> Result<std::ops::RangeInclusive<u16>> {
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let first = port_number(text, first)?;
    let last = port_number(text, last)?;
    if last < first {
        return Err(invalid(FLAG_PUBLISH, text, "a range must begin with its lowest port"));
    }
    Ok(first..=last)
}

fn transport_protocol(text: &str, value: &str) -> Result<Protocol> {
    match value {
        "tcp" => Ok(Protocol::Tcp),
        "udp" => Ok(Protocol::Udp),
        "sctp" => {
            Err(invalid(FLAG_PUBLISH, text, "a service can't publish SCTP: use --network host"))
        }
        _ => Err(invalid(FLAG_PUBLISH, text, "the protocol must be tcp or udp")),
    }
}

fn long_port(text: &str) -> Result<PortConfig> {
    let mut port = PortConfig::default();
    let blocks = |value| {
        let reason = "expected an address or a block such as 10.0.0.0/8";
        (BLOCKS.parse)(value).ok_or_else(|| invalid(FLAG_PUBLISH, value, reason))
    };
    for field in text.split(',') {
        let (key, value) = field.split_once('=').unwrap_or((field, ""));
        match key {
            "published" => port.published_port = port_number(text, value)?,
            "target" => port.target_port = port_number(text, value)?,
            "protocol" => port.protocol = transport_protocol(text, value)?,
            "addr" => port.shoal.addresses.extend(blocks(value)?),
            "allow" => port.shoal.allow.extend(blocks(value)?),
            "mode" => {
                let wrong = |_| invalid(FLAG_PUBLISH, text, "the mode must be host or ingress");
                port.publish_mode = value.parse::<PublishMode>().map_err(wrong)?;
            }
            other => {
                let reason = format!("unknown field `{other}`");
                return Err(invalid(FLAG_PUBLISH, text, &reason));
            }
        }
    }
    if port.target_port == 0 {
        return Err(invalid(FLAG_PUBLISH, text, "target is required"));
    }
    Ok(port)
}

/// Converts a security option for the API. A seccomp profile is a file on the client's machine, so
/// its path is replaced by its content.
pub(crate) fn security_option(text: &str) -> Result<String> {
    match text.split_once(['=', ':']) {
        Some(("seccomp", file)) if !matches!(file, "unconfined" | "builtin") => {
            let read = std::fs::read(file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
            let profile: serde_json::Value =
                read.map_err(CliError::file("read the seccomp profile", file.as_ref()))?;
            Ok(format!("seccomp={profile}"))
        }
        _ => Ok(text.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_durations() {
        assert_eq!(bytes("-m", "64m").unwrap(), 64 << 20);
        assert_eq!(bytes("-m", "1.5GiB").unwrap(), 3 << 29);
        assert_eq!(duration("--delay", "1m30s").unwrap(), 90_000_000_000);
        assert_eq!(duration("--delay", "300ms").unwrap(), 300_000_000);
        for wrong in ["", "10", "s", "10x"] {
            assert!(duration("--delay", wrong).is_err(), "{wrong}");
        }
        assert!(bytes("-m", "12q").is_err());
    }

    fn one_port(text: &str) -> Result<PortConfig> {
        let mut ports = service_ports(text)?;
        assert_eq!(ports.len(), 1, "{text}");
        Ok(ports.remove(0))
    }

    #[test]
    fn ranges_of_ports_as_docker_reads_them() {
        let pairs = |text: &str| -> Vec<(u16, u16)> {
            let ports = service_ports(text).unwrap().into_iter();
            ports.map(|one| (one.published_port, one.target_port)).collect()
        };
        let both = |published, target| (published, target);
        assert_eq!(pairs("8000-8002:80-82"), [both(8000, 80), both(8001, 81), both(8002, 82)]);
        assert_eq!(pairs("8000-8001:80/udp"), [both(8000, 80), both(8001, 80)]);
        assert_eq!(pairs("80-81"), [(0, 80), (0, 81)]);
        for (wrong, reason) in [
            ("8000-8001:80-82", "the ranges have 2 and 3 ports"),
            ("8001-8000:80", "must begin with its lowest port"),
            ("8000-x:80", "a port is 1 to 65535"),
            ("published=8000-8001,target=80", "no `key=value` form"),
        ] {
            let error = service_ports(wrong).unwrap_err().to_string();
            assert!(error.contains(reason), "{wrong}: {error}");
        }
    }

    #[test]
    fn ports_in_both_forms() {
        let port = one_port("mode=host,target=8080,published=80").unwrap();
        assert_eq!((port.target_port, port.published_port), (8080, 80));
        let port = one_port("80:8080/udp").unwrap();
        assert_eq!(port.protocol, Protocol::Udp);
        assert_eq!(port.publish_mode, PublishMode::Ingress);
        let long = one_port("published=80,target=80,addr=10.0.0.0/8,allow=::1,addr=fd00::/8");
        let long = long.unwrap();
        assert_eq!(format!("{:?}", long.shoal.addresses), "[10.0.0.0/8, fd00::/8]");
        assert_eq!(format!("{:?}", long.shoal.allow), "[::1/128]");
        for wrong in ["10.0.0.0/33", "x", "10.0.0.0/x"] {
            let text = format!("target=80,addr={wrong}");
            assert!(one_port(&text).is_err(), "{wrong}");
        }
        let error = one_port("published=80").unwrap_err();
        assert!(error.to_string().contains("target is required"));
    }
}
