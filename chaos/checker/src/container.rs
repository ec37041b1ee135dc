//! The model checker's simulated containers. Each has a program that follows its [`Behavior`],
//! under a shim that enforces the fencing deadline. Times are in seconds since the start of the
//! run.

use crate::time::whole_seconds;
use shoal_agent::runtime::{ContainerPhase, Exit, Running};
use shoal_guarantees::{Behavior, Phase, StopCause, Version};
use shoal_model::primitives::fencing;
use shoal_model::{ContainerId, Timestamp};
use std::time::Duration;

/// The seconds from a program's start until it serves requests.
pub(crate) const START_S: u64 = 1;

/// The seconds from the start of a crashing version until it exits. This is within the monitor
/// window.
pub(crate) const CRASH_S: u64 = 3;

/// The seconds that a job's program takes to finish.
pub(crate) const JOB_S: u64 = 10;

/// The service's stop grace period. Every program ignores its stop signal, and is killed then.
pub(crate) const STOP_GRACE_S: u64 = 1;

/// For how long a request stays open after its task has left rotation. That is less than any drain
/// timeout.
pub(crate) const REQUEST_S: u64 = 2;

const BEHAVIORS: [(Behavior, &str); 3] =
    [(Behavior::Good, "good"), (Behavior::Crashes, "crashing"), (Behavior::NeverReady, "unready")];

/// The name of a version's image, such as `crashing:2`.
pub(crate) fn image(version: Version) -> String {
    let name = BEHAVIORS.iter().find(|(behavior, _)| *behavior == version.behavior);
    format!("{}:{}", name.map_or("", |(_, name)| name), version.number)
}

/// The version of an image that [`image`] has named.
pub(crate) fn version_of(image: &str) -> Version {
    let parsed = image.split_once(':').and_then(|(name, number)| {
        let (behavior, _) = BEHAVIORS.into_iter().find(|(_, known)| *known == name)?;
        Some(Version { number: number.parse().ok()?, behavior })
    });
    parsed.expect("every image is named by the checker")
}

/// The newest container of a task.
#[derive(Debug, Clone)]
pub(crate) struct Container {
    pub(crate) id: ContainerId,
    pub(crate) state: ContainerState,
}

#[derive(Debug, Clone)]
pub(crate) enum ContainerState {
    Created,
    Running(Program),
    Exited(Exit),
}

/// A running program, and what will happen to it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Program {
    pub(crate) version: Version,
    pub(crate) phase: Phase,
    /// When it begins to serve.
    pub(crate) serves_at: Option<u64>,
    /// When it exits without a signal, and with which code.
    pub(crate) exits_at: Option<(u64, i32)>,
    /// When the daemon kills it, because its grace period is over.
    pub(crate) killed_at: Option<u64>,
    pub(crate) fence: Option<Fence>,
    pub(crate) request: Request,
}

/// The fencing times that a shim keeps.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Fence {
    /// `None` once the stop signal was sent.
    pub(crate) signal_at: Option<u64>,
    pub(crate) kill_at: u64,
}

/// A proxy's request to a program. A program in rotation always has one, which is the worst case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Request {
    None,
    Open,
    EndsAt(u64),
}

/// An event that a program produces when one of its timers expires.
#[derive(Debug, Clone)]
pub(crate) enum Event {
    Serves,
    Exits(Exit),
}

impl Container {
    pub(crate) const fn program(&self) -> Option<&Program> {
        match &self.state {
            ContainerState::Running(program) => Some(program),
            ContainerState::Created | ContainerState::Exited(_) => None,
        }
    }

    pub(crate) const fn program_mut(&mut self) -> Option<&mut Program> {
        match &mut self.state {
            ContainerState::Running(program) => Some(program),
            ContainerState::Created | ContainerState::Exited(_) => None,
        }
    }

    /// Returns the container's phase, as a restarted daemon would find it.
    pub(crate) fn phase(&self) -> ContainerPhase {
        match &self.state {
            ContainerState::Created => ContainerPhase::Created,
            ContainerState::Running(_) => ContainerPhase::Running(running()),
            ContainerState::Exited(exit) => ContainerPhase::Exited(exit.clone()),
        }
    }
}

impl Program {
    pub(crate) fn start(version: Version, is_job: bool, now: u64) -> Self {
        let crash = (version.behavior == Behavior::Crashes).then_some((now + CRASH_S, 1));
        Self {
            version,
            phase: Phase::Starting,
            serves_at: (version.behavior != Behavior::NeverReady).then_some(now + START_S),
            exits_at: if is_job { Some((now + JOB_S, 0)) } else { crash },
            killed_at: None,
            fence: None,
            request: Request::None,
        }
    }

    /// Moves the fencing deadline, unless its stop signal was sent already.
    pub(crate) fn renew(&mut self, kill_at: u64, now: u64) {
        if self.fence.is_none_or(|fence| fence.signal_at.is_some()) {
            let left = Duration::from_secs(kill_at.saturating_sub(now));
            let signal_at = Some(now + whole_seconds(fencing::signal_after(left)));
            self.fence = Some(Fence { signal_at, kill_at });
        }
    }

    pub(crate) fn signal(&mut self, cause: StopCause) {
        if !matches!(self.phase, Phase::Stopping(_)) {
            (self.phase, self.serves_at) = (Phase::Stopping(cause), None);
        }
    }

    /// Returns the next time at which [`Self::advance`] changes anything. `is_renewed` means that
    /// the lease keeps being renewed, which postpones the fencing deadline.
    pub(crate) fn next_event(&self, is_renewed: bool) -> Option<u64> {
        let fence = self.fence.and_then(|fence| match fence.signal_at {
            Some(_) if is_renewed => None,
            signal_at => signal_at.or(Some(fence.kill_at)),
        });
        let request = if let Request::EndsAt(at) = self.request { Some(at) } else { None };
        let exit = self.exits_at.map(|(at, _)| at);
        [self.serves_at, exit, self.killed_at, fence, request].into_iter().flatten().min()
    }

    pub(crate) fn advance(&mut self, now: u64) -> Option<Event> {
        if matches!(self.request, Request::EndsAt(at) if at <= now) {
            self.request = Request::None;
        }
        if let Some(fence) = &mut self.fence {
            let kill_at = fence.kill_at;
            if fence.signal_at.take_if(|at| *at <= now).is_some() {
                self.signal(StopCause::Other);
            }
            if kill_at <= now {
                return Some(Event::Exits(Exit {
                    interrupted: true,
                    fenced: true,
                    ..exit(KILLED)
                }));
            }
        }
        if self.killed_at.is_some_and(|at| at <= now) {
            return Some(Event::Exits(exit(KILLED)));
        }
        if let Some((_, code)) = self.exits_at.filter(|(at, _)| *at <= now) {
            return Some(Event::Exits(exit(code)));
        }
        self.serves_at.take_if(|at| *at <= now)?;
        self.phase = Phase::Serving;
        Some(Event::Serves)
    }
}

/// The exit code of a program that SIGKILL has ended.
const KILLED: i32 = 137;

pub(crate) const fn running() -> Running {
    Running::unchecked(1)
}

/// The exit of a container whose machine has lost its power.
pub(crate) fn interrupted() -> Exit {
    Exit { interrupted: true, ..exit(KILLED) }
}

fn exit(exit_code: i32) -> Exit {
    Exit {
        exit_code,
        oom_killed: false,
        memory_kill: None,
        interrupted: false,
        fenced: false,
        at: Timestamp::default(),
        reason: String::new(),
    }
}
