//! The options of the log drivers that send to a log collector.

use super::formats::{Format, Packing, SyslogStyle};
use super::link::{Address, Tls};
use super::options::{Options, invalid};
use crate::error::Result;
use flate2::Compression;
use std::time::Duration;

const RETRY_PAUSE_DEFAULT: Duration = Duration::from_secs(1);
const FACILITY_DAEMON: usize = 3;
/// The syslog facilities in the order of their numbers (RFC 5424, section 6.2.1).
const FACILITIES: [&str; 24] = [
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv",
    "ftp", "ntp", "audit", "alert", "clock", "local0", "local1", "local2", "local3", "local4",
    "local5", "local6", "local7",
];

pub(super) struct Collector {
    pub(super) address: Address,
    pub(super) format: Format,
    pub(super) retry_pause: Duration,
    /// The timeout for sending one batch and receiving its acknowledgement.
    pub(super) timeout: Duration,
    pub(super) connection_age_max: Duration,
}

impl Collector {
    fn new(address: Address, format: Format, retry_pause: Option<Duration>) -> Self {
        let retry_pause = retry_pause.unwrap_or(RETRY_PAUSE_DEFAULT);
        Self {
            address,
            format,
            retry_pause,
            timeout: Duration::MAX,
            connection_age_max: Duration::MAX,
        }
    }

    pub(super) fn journald() -> Self {
        Self::new(Address::Unix("/run/systemd/journal/socket".into()), Format::Journal, None)
    }

    pub(super) fn syslog(options: &mut Options) -> Result<Self> {
        let tls = Tls {
            authority: options.text("syslog-tls-ca-cert"),
            certificate: options.text("syslog-tls-cert"),
            key: options.text("syslog-tls-key"),
            skip_verify: options.switch("syslog-tls-skip-verify")? == Some(true),
        };
        let expected =
            "udp://, tcp:// or tcp+tls:// with HOST[:PORT], or unix:// or unixgram:// with a path";
        let address = options.read("syslog-address", expected, &|text| {
            Some(match text.split_once("://")? {
                ("udp", rest) => Address::Udp(peer(rest, Some(514))?),
                ("tcp", rest) => Address::Tcp(peer(rest, Some(514))?, None),
                ("tcp+tls", rest) => Address::Tcp(peer(rest, Some(514))?, Some(tls.clone())),
                ("unix" | "unixgram", path) if path.starts_with('/') => Address::Unix(path.into()),
                _ => return None,
            })
        })?;
        let address = address.unwrap_or_else(|| Address::Unix("/dev/log".into()));
        let facility =
            options.read("syslog-facility", "a name such as local0, or 0 to 23", &|text| {
                let number = text.parse().ok().filter(|number| *number < FACILITIES.len());
                number.or_else(|| FACILITIES.iter().position(|name| *name == text))
            })?;
        let counted = matches!(address, Address::Tcp(_, Some(_)));
        let style =
            match options.choice("syslog-format", &["rfc3164", "rfc5424", "rfc5424micro"])? {
                None => SyslogStyle::Local,
                Some(0) => SyslogStyle::Rfc3164,
                Some(other) => SyslogStyle::Rfc5424 { micros: other == 2, counted },
            };
        let facility = facility.unwrap_or(FACILITY_DAEMON);
        Ok(Self::new(address, Format::Syslog { facility, style }, None))
    }

    pub(super) fn gelf(options: &mut Options) -> Result<Self> {
        let address = options.read(
            "gelf-address",
            "udp://HOST:PORT or tcp://HOST:PORT",
            &|text| match text.split_once("://")? {
                ("udp", rest) => Some(Address::Udp(peer(rest, None)?)),
                ("tcp", rest) => Some(Address::Tcp(peer(rest, None)?, None)),
                _ => None,
            },
        )?;
        let address = address
            .ok_or_else(|| invalid("gelf-address", "gelf-address is a required parameter"))?;
        let kind = options.choice("gelf-compression-type", &["gzip", "zlib", "none"])?;
        let level = options.read("gelf-compression-level", "-1 to 9", &|text| match text {
            "-1" => Some(Compression::default()),
            _ => text.parse().ok().filter(|level| *level <= 9).map(Compression::new),
        })?;
        let attempts = options.number("gelf-tcp-max-reconnect")?;
        let delay = options.number("gelf-tcp-reconnect-delay")?;
        let format = match address {
            Address::Udp(_) if attempts.or(delay).is_some() => {
                return Err(invalid(
                    "gelf-address",
                    "the options gelf-tcp-* are only valid for TCP",
                ));
            }
            Address::Udp(_) => {
                Format::GelfDatagrams(match (kind, level.unwrap_or(Compression::fast())) {
                    (None | Some(0), level) => Packing::Gzip(level),
                    (Some(1), level) => Packing::Zlib(level),
                    (Some(_), _) => Packing::None,
                })
            }
            _ if kind.is_some() || level.is_some() => {
                return Err(invalid("gelf-address", "compression is only supported on UDP"));
            }
            _ => Format::GelfStream,
        };
        Ok(Self::new(address, format, delay.map(|seconds| Duration::from_secs(seconds.into()))))
    }

    pub(super) fn fluentd(options: &mut Options) -> Result<Self> {
        const PORT: u16 = 24224;
        const ACK_TIMEOUT_DEFAULT: Duration = Duration::from_secs(190);
        let expected = "[tcp://|tls://]HOST[:PORT] or unix://PATH";
        let address = options.read("fluentd-address", expected, &|text| {
            Some(match text.split_once("://").unwrap_or(("tcp", text)) {
                ("tcp", rest) => Address::Tcp(peer(rest, Some(PORT))?, None),
                ("tls", rest) => Address::Tcp(peer(rest, Some(PORT))?, Some(Tls::default())),
                ("unix", path) if path.starts_with('/') => Address::Unix(path.into()),
                _ => return None,
            })
        })?;
        let address = address.unwrap_or_else(|| Address::Tcp(("127.0.0.1".into(), PORT), None));
        // These four options control when Docker blocks or drops messages. Shoal's log queue does
        // neither, so they are validated and then ignored.
        options.switch("fluentd-async")?;
        options.switch("fluentd-async-connect")?;
        options.size("fluentd-buffer-limit")?;
        options.number("fluentd-max-retries")?;
        let nanos = options.switch("fluentd-sub-second-precision")? == Some(true);
        let ack = options.switch("fluentd-request-ack")? == Some(true);
        let write = options.duration("fluentd-write-timeout")?;
        let timeout = write.max(options.duration("fluentd-read-timeout")?);
        let age = options.duration("fluentd-async-reconnect-interval")?;
        Ok(Self {
            timeout: timeout.unwrap_or(if ack { ACK_TIMEOUT_DEFAULT } else { Duration::MAX }),
            connection_age_max: age.unwrap_or(Duration::MAX),
            ..Self::new(
                address,
                Format::Fluent { nanos, ack },
                options.duration("fluentd-retry-wait")?,
            )
        })
    }
}

/// Parses `[HOST][:PORT]`.
fn peer(text: &str, default_port: Option<u16>) -> Option<(String, u16)> {
    let text = Some(text.trim_end_matches('/')).filter(|text| !text.contains(['/', ' ']))?;
    let (host, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (text, default_port?),
    };
    Some((if host.is_empty() { "127.0.0.1" } else { host.trim_matches(['[', ']']) }.into(), port))
}
