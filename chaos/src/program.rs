//! The behavior of the program in a simulated container. Each version describes its behavior in an
//! environment variable, which is opaque to Shoal.

use serde::{Deserialize, Serialize};
use shoal_agent::runtime::Health;
use shoal_model::{Task, TaskSpec};
use std::fmt;
use std::time::Duration;

const VARIABLE: &str = "PROGRAM=";

/// A health check tolerates a program that has not answered yet for this long.
pub(crate) const START_PERIOD: Duration = Duration::from_secs(5);

/// After the start period, a health check fails once the program has been unresponsive for this
/// long.
const UNHEALTHY_AFTER: Duration = Duration::from_millis(1_500);

/// Whether a version works.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Quality {
    Good,
    /// It serves for half of its monitor window, and exits with an error.
    Crashes,
    /// It fails every probe.
    NeverReady,
}

/// One version of a service's program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Program {
    pub(crate) version: u64,
    pub(crate) quality: Quality,
    /// The time from the program's start until it responds.
    pub(crate) start_ms: u64,
    /// For how long a version that crashes answers.
    pub(crate) crash_ms: u64,
    /// The time from the program's stop signal until it exits.
    pub(crate) stop_ms: u64,
}

impl Program {
    pub(crate) fn of(spec: &TaskSpec) -> Option<Self> {
        let text = spec.container.env.iter().find_map(|it| it.strip_prefix(VARIABLE))?;
        serde_json::from_str(text).ok()
    }

    pub(crate) fn install(self, spec: &mut TaskSpec) {
        spec.container.env = vec![format!("{VARIABLE}{}", serde_json::json!(self))];
    }
}

/// A program in one container.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Execution {
    pub(crate) program: Program,
    pub(crate) started_at: Duration,
    signalled_at: Option<Duration>,
    hangs_until: Duration,
    answered_at: Option<Duration>,
    answers: bool,
    health: Health,
}

impl Execution {
    pub(crate) fn of(task: &Task) -> Option<Self> {
        let is_checked = task.spec.container.healthcheck.is_some();
        Some(Self {
            program: Program::of(&task.spec)?,
            started_at: Duration::ZERO,
            signalled_at: None,
            hangs_until: Duration::ZERO,
            answered_at: None,
            answers: false,
            health: if is_checked { Health::Starting } else { Health::Unchecked },
        })
    }

    pub(crate) fn start(&mut self, now: Duration) {
        self.started_at = now;
        self.advance(now);
    }

    pub(crate) fn signal(&mut self, now: Duration) {
        self.signalled_at.get_or_insert(now);
    }

    pub(crate) fn hang(&mut self, until: Duration) {
        self.hangs_until = self.hangs_until.max(until);
    }

    pub(crate) const fn is_signalled(&self) -> bool {
        self.signalled_at.is_some()
    }

    pub(crate) const fn answers(&self) -> bool {
        self.answers
    }

    pub(crate) const fn health(&self) -> Health {
        self.health
    }

    /// Moves on to `now`. Returns whether it has begun or ceased to answer, or to be healthy.
    pub(crate) fn advance(&mut self, now: Duration) -> bool {
        let before = (self.answers, self.health);
        self.answers = self.program.quality != Quality::NeverReady
            && now >= self.listens_at().max(self.hangs_until);
        if self.answers {
            self.answered_at = Some(now);
        }
        let tolerated_until = self.answered_at.unwrap_or(self.started_at + START_PERIOD);
        self.health = match self.health {
            Health::Unchecked => Health::Unchecked,
            _ if self.answers => Health::Healthy,
            _ if now >= tolerated_until + UNHEALTHY_AFTER => Health::Unhealthy,
            unchanged => unchanged,
        };
        before != (self.answers, self.health)
    }

    /// The exit code, if the program has ended by `now`.
    pub(crate) fn exit_code(&self, now: Duration) -> Option<i32> {
        let Program { quality, crash_ms, stop_ms, .. } = self.program;
        if self.signalled_at.is_some_and(|at| now >= at + Duration::from_millis(stop_ms)) {
            return Some(143);
        }
        let crashes_at = self.listens_at() + Duration::from_millis(crash_ms);
        (quality == Quality::Crashes && now >= crashes_at).then_some(1)
    }

    fn listens_at(&self) -> Duration {
        self.started_at + Duration::from_millis(self.program.start_ms)
    }
}

impl fmt::Display for Execution {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({:?})", if self.answers { "answering" } else { "silent" }, self.health)
    }
}
