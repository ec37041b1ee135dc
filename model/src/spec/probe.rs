//! Readiness and liveness probes of tasks. See docs/reference/probes.md.

use crate::route::Host;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The maximum length in bytes of a probe's check string.
const CHECK_BYTES_MAX: usize = 4096;
/// The maximum length of a gRPC service name, so that the length fits into one byte on the wire.
const GRPC_SERVICE_BYTES_MAX: usize = 127;

/// What a probe determines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProbeKind {
    /// Whether the task may receive connections.
    Readiness,
    /// Whether the task's container should keep running or be restarted.
    Liveness,
}

/// A probe as the user has configured it. A field that is zero takes the default for the kind of
/// probe.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Probe {
    /// See [`Check::parse`].
    pub check: String,
    pub interval_ms: u64,
    pub timeout_ms: u64,
    /// How many checks in a row must fail before the probe counts as failed.
    pub retries: u64,
    /// Liveness only: how long the first success may take.
    pub start_period_ms: u64,
}

/// The settings of a probe, with the defaults filled in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Schedule {
    pub interval: Duration,
    pub timeout: Duration,
    pub retries: u64,
    pub start_period: Duration,
}

/// The check that a probe performs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Check {
    /// Program and arguments.
    Command(Vec<String>),
    Http {
        port: u16,
        path: String,
        /// The `Host` header of the request. It is `localhost` unless the agent sets it to a
        /// route's host name.
        host: Option<Host>,
    },
    Tcp {
        port: u16,
    },
    /// An empty `service` means the whole server.
    Grpc {
        port: u16,
        service: String,
    },
}

impl ProbeKind {
    /// The name in flags and messages.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Readiness => "readiness",
            Self::Liveness => "liveness",
        }
    }

    /// The service label that contains the check. The labels of the other probe settings have this
    /// prefix.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Readiness => "shoal.readiness",
            Self::Liveness => "shoal.liveness",
        }
    }
}

impl Probe {
    /// Returns when the probe runs, using the defaults of the given kind.
    pub fn schedule(&self, kind: ProbeKind) -> Schedule {
        let (interval_ms, timeout_ms, retries, start_period_ms) = match kind {
            ProbeKind::Readiness => (2_000, 2_000, 2, 0),
            ProbeKind::Liveness => (10_000, 5_000, 3, 60_000),
        };
        let or = |own, default| if own == 0 { default } else { own };
        Schedule {
            interval: Duration::from_millis(or(self.interval_ms, interval_ms)),
            timeout: Duration::from_millis(or(self.timeout_ms, timeout_ms)),
            retries: or(self.retries, retries),
            start_period: Duration::from_millis(or(self.start_period_ms, start_period_ms)),
        }
    }
}

impl Check {
    /// The syntaxes that [`Self::parse`] accepts, for use in messages.
    pub const FORMS: &str = "http:PORT[/PATH], tcp:PORT, grpc:PORT[/SERVICE] or cmd:COMMAND";

    /// Parses one of [`Self::FORMS`]. No form can specify a host, or inject a line break into a
    /// request.
    pub fn parse(text: &str) -> Option<Self> {
        let is_sound = text.len() <= CHECK_BYTES_MAX && !text.contains('\0');
        let (form, rest) = text.split_once(':').filter(|_| is_sound)?;
        if form == "cmd" {
            return shlex::split(rest).filter(|words| !words.is_empty()).map(Self::Command);
        }
        let (port, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let port = port.parse().ok().filter(|port| *port != 0)?;
        let name = path.get(1..).unwrap_or_default();
        match form {
            _ if !path.bytes().all(|byte| byte.is_ascii_graphic()) => None,
            "http" => Some(Self::Http { port, path: format!("/{name}"), host: None }),
            "tcp" if path.is_empty() => Some(Self::Tcp { port }),
            "grpc" if name.len() <= GRPC_SERVICE_BYTES_MAX => {
                Some(Self::Grpc { port, service: name.to_owned() })
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_are_read_and_name_no_host() {
        let words = ["test", "-e", "/a b"].map(String::from).to_vec();
        for (text, check) in [
            ("http:80", Check::Http { port: 80, path: "/".into(), host: None }),
            ("http:80/up?a=b:c", Check::Http { port: 80, path: "/up?a=b:c".into(), host: None }),
            ("tcp:5432", Check::Tcp { port: 5432 }),
            ("grpc:9/a.B", Check::Grpc { port: 9, service: "a.B".into() }),
            ("cmd:test -e '/a b'", Check::Command(words)),
        ] {
            assert_eq!(Check::parse(text), Some(check));
        }
        for text in [
            "",
            "http://host:80/",
            "http:80/a\r\nHost: b",
            "http:80/a b",
            "tcp:0",
            "tcp:65536",
            "tcp:80/a",
            "udp:53",
            "cmd: ",
            "cmd:'a",
        ] {
            assert_eq!(Check::parse(text), None, "{text}");
        }
    }
}
