//! Probes one container for as long as it runs, and reports its readiness and liveness.

use crate::published_ports;
use crate::route_ports::{self, RoutePorts};
use crate::runtime::{Finding, Health, Running, TaskRuntime};
use shoal_model::route::Host;
use shoal_model::spec::probe::{Check, ProbeKind, Schedule};
use shoal_model::task::AwaitedPorts;
use shoal_model::{ContainerId, Task, TaskSpec};
use shoal_spawn::AbortOnDropHandle;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The initial interval of a probe that has not passed yet. It grows with the container's age, up
/// to the configured interval.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// The minimum time before a probe's reported failure reason is replaced by a new one. Each new
/// reason costs a write to the store, so this time grows the longer the failure lasts.
const REASON_KEPT_MIN: Duration = Duration::from_secs(1);
const REASON_KEPT_MAX: Duration = Duration::from_secs(60);
/// How long an [awaited](shoal_model::spec::lifecycle::TaskTerms::is_awaited) task is given to
/// listen on a port. After this time it counts as ready regardless, because it may never open a
/// port.
const AWAITED_LISTEN_MAX: Duration = Duration::from_secs(60);

/// The probes' results so far.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Conclusion {
    /// Why the readiness probe keeps the task out of rotation. Empty before its first result.
    pub unready: Option<String>,
    /// Why the liveness probe has declared the container dead.
    pub dead: Option<String>,
    /// The reason why the task is out of rotation while a port of its routes is closed. Empty
    /// before the first connection attempt.
    pub closed_port: Option<String>,
    /// Whether other services are waiting for this task, and it is still within the time allowed
    /// for it to start listening.
    pub is_opening: bool,
    /// The reason why the task is out of rotation while it waits for its [`Task::awaited_ports`].
    /// Empty until the container's sockets have been read once.
    pub awaited_port: Option<String>,
    /// See [`shoal_model::TaskStatus::listening_ports`]. `None` until the container's sockets have
    /// been read once.
    pub listening_ports: Option<Vec<u16>>,
}

impl Conclusion {
    /// Returns the reason if a closed port is keeping the task out of rotation.
    pub(crate) fn why_closed(&self) -> Option<&String> {
        self.closed_port.as_ref().or(self.awaited_port.as_ref())
    }

    /// Returns the reason why the task is not ready, according to its readiness probe or, if it has
    /// none, its health check. The reason is empty before the first result.
    pub(crate) fn why_unready(
        &self,
        spec: &TaskSpec,
        health: Health,
        was_ready: bool,
    ) -> Option<String> {
        match health {
            _ if spec.readiness.is_some() => self.unready.clone(),
            _ if self.is_opening => Some("it is not listening on any port yet".to_owned()),
            Health::Starting if !was_ready => Some(String::new()),
            Health::Unhealthy => Some("unhealthy".to_owned()),
            Health::Unchecked | Health::Starting | Health::Healthy => None,
        }
    }
}

/// The initial state for probing a running container.
#[derive(Debug, Clone)]
pub struct Probing {
    /// The conclusion that applies until the first probe result arrives.
    pub first: Conclusion,
    /// Whether a previous daemon left the container in rotation. If so, it stays in rotation until
    /// a probe fails.
    was_ready: bool,
    /// Whether a rolling update is monitoring the task.
    pub(crate) is_monitored: bool,
}

impl Probing {
    pub(crate) fn new(task: &Task, running: &Running, was_ready: bool, is_monitored: bool) -> Self {
        let unready = (task.spec.readiness.is_some() && !was_ready).then(String::new);
        let closed_port = (!was_ready && !task.route_ports.is_empty()).then(String::new);
        let is_unchecked =
            running.health == Health::Unchecked && unready.is_none() && closed_port.is_none();
        let is_opening = task.terms.is_awaited && is_monitored && is_unchecked && !was_ready;
        let first = Conclusion { unready, closed_port, is_opening, ..Conclusion::default() };
        Self { first, was_ready, is_monitored }
    }

    /// Makes a task that has never served wait for its [`Task::awaited_ports`].
    pub(crate) fn await_ports(&mut self, task: &Task) {
        self.first.awaited_port = task.awaited_ports.as_ref().map(|_| String::new());
    }
}

/// The running probes of one container. Dropping this stops them.
pub(crate) struct Probes {
    conclusion: watch::Receiver<Conclusion>,
    _loops: Vec<AbortOnDropHandle<()>>,
}

impl Probes {
    pub(crate) fn start(
        runtime: &Arc<dyn TaskRuntime>,
        task: &Task,
        (id, running): (ContainerId, &Running),
        Probing { first, was_ready, .. }: Probing,
        ports: RoutePorts,
    ) -> Self {
        let spec = &task.spec;
        let (awaits_ports, is_opening) = (first.closed_port.is_some(), first.is_opening);
        let awaited = task.awaited_ports.clone().filter(|_| first.awaited_port.is_some());
        let (sender, conclusion) = watch::channel(first);
        let loops = spec.probes().filter_map(|(kind, probe)| {
            // Parsing is not expected to fail, because the managers reject a spec with an invalid
            // check.
            let mut prober = Prober::new(Check::parse(&probe.check)?, task.probe_host.as_ref());
            let mut evaluator = ProbeEvaluator::new(kind, probe.schedule(kind), was_ready);
            let runtime = Arc::clone(runtime);
            let sender = sender.clone();
            let start = Instant::now();
            Some(AbortOnDropHandle::new(shoal_spawn::spawn(async move {
                loop {
                    let finding = prober.run(&*runtime, id, kind, evaluator.schedule.timeout).await;
                    sender
                        .send_if_modified(|known| evaluator.take(finding, start.elapsed(), known));
                    tokio::time::sleep(evaluator.pause(start.elapsed())).await;
                }
            })))
        });
        let opening = awaits_ports.then(|| {
            let runtime = Arc::clone(runtime);
            let sender = sender.clone();
            let conclude = move |reason: Option<String>| {
                sender.send_if_modified(|known| {
                    std::mem::replace(&mut known.closed_port, reason.clone()) != reason
                });
            };
            AbortOnDropHandle::new(shoal_spawn::spawn(route_ports::wait(
                runtime, id, ports, conclude,
            )))
        });
        let listening = is_opening.then(|| {
            let (runtime, running, sender) = (Arc::clone(runtime), running.clone(), sender.clone());
            AbortOnDropHandle::new(shoal_spawn::spawn(async move {
                crate::listening::wait(&*runtime, &running, AWAITED_LISTEN_MAX).await;
                sender.send_modify(|known| known.is_opening = false);
            }))
        });
        let published = Self::watch_published(runtime, task, running, awaited, sender.clone());
        Self {
            conclusion,
            _loops: loops.chain(opening).chain(listening).chain(published).collect(),
        }
    }

    fn watch_published(
        runtime: &Arc<dyn TaskRuntime>,
        task: &Task,
        running: &Running,
        awaited: Option<AwaitedPorts>,
        sender: watch::Sender<Conclusion>,
    ) -> Option<AbortOnDropHandle<()>> {
        let targets = Some(task.tcp_targets()).filter(|targets| !targets.is_empty())?;
        let conclude = move |listening_ports, awaited_port| {
            sender.send_if_modified(|known| {
                let now = Conclusion { awaited_port, listening_ports, ..known.clone() };
                std::mem::replace(known, now) != *known
            });
        };
        let (runtime, running) = (Arc::clone(runtime), running.clone());
        let watch = published_ports::watch(runtime, running, targets, awaited, conclude);
        Some(AbortOnDropHandle::new(shoal_spawn::spawn(watch)))
    }

    pub(crate) fn conclusion(&self) -> Conclusion {
        self.conclusion.borrow().clone()
    }

    /// Waits for a conclusion that no earlier call has returned. Cancel-safe.
    pub(crate) async fn changed(&mut self) {
        if self.conclusion.changed().await.is_err() {
            std::future::pending().await
        }
    }
}

/// Runs one check. A program may accept only `localhost` as the host name, or only its site's name,
/// so a rejected HTTP check is retried with the other name. The prober keeps using the name that
/// last passed, because such a program logs an error for each request with a wrong name.
struct Prober {
    check: Check,
    /// The same check with the other host name, and the site's host name.
    other: Option<(Check, Host)>,
}

impl Prober {
    fn new(check: Check, site: Option<&Host>) -> Self {
        let other = match (&check, site) {
            (Check::Http { port, path, .. }, Some(site)) => {
                let host = Some(site.clone());
                Some((Check::Http { port: *port, path: path.clone(), host }, site.clone()))
            }
            _ => None,
        };
        Self { check, other }
    }

    async fn run(
        &mut self,
        runtime: &dyn TaskRuntime,
        id: ContainerId,
        kind: ProbeKind,
        limit: Duration,
    ) -> Finding {
        let first = runtime.probe(id, kind, &self.check, limit).await;
        let (Finding::Refused(_), Some((other, site))) = (&first, &mut self.other) else {
            return first;
        };
        match runtime.probe(id, kind, other, limit).await {
            Finding::Passed => {
                std::mem::swap(&mut self.check, other);
                Finding::Passed
            }
            Finding::Refused(reason) => {
                Finding::Refused(format!("{reason}, for `{site}` as well as for `localhost`"))
            }
            second @ (Finding::Failed(_) | Finding::Unknown(_)) => second,
        }
    }
}

/// Derives readiness or liveness from the successive results of one probe. Times are relative to
/// the start of probing.
struct ProbeEvaluator {
    kind: ProbeKind,
    schedule: Schedule,
    has_passed: bool,
    /// The number of consecutive failures.
    failures: u64,
    passed_at: Duration,
    reason_kept_until: Duration,
}

impl ProbeEvaluator {
    fn new(kind: ProbeKind, schedule: Schedule, was_ready: bool) -> Self {
        let has_passed = was_ready && kind == ProbeKind::Readiness;
        let zero = Duration::ZERO;
        Self { kind, schedule, has_passed, failures: 0, passed_at: zero, reason_kept_until: zero }
    }

    /// Applies one probe result to `conclusion`, and returns whether `conclusion` has changed.
    fn take(&mut self, finding: Finding, now: Duration, conclusion: &mut Conclusion) -> bool {
        let before = conclusion.clone();
        let reason = match finding {
            Finding::Passed => {
                (self.has_passed, self.failures, self.passed_at) = (true, 0, now);
                None
            }
            Finding::Failed(reason) | Finding::Refused(reason) => {
                self.failures += u64::from(self.has_passed || now >= self.schedule.start_period);
                Some(reason)
            }
            Finding::Unknown(reason) => Some(reason),
        };
        let has_failed = self.failures >= self.schedule.retries;
        match (self.kind, reason) {
            (ProbeKind::Liveness, Some(reason)) if has_failed => {
                conclusion.dead.get_or_insert(reason);
            }
            (ProbeKind::Liveness, _) => {}
            (ProbeKind::Readiness, None) => conclusion.unready = None,
            (ProbeKind::Readiness, Some(reason)) => {
                let is_news = match &conclusion.unready {
                    None => has_failed,
                    Some(old) => *old != reason && now >= self.reason_kept_until,
                };
                if is_news {
                    let lasted = now.saturating_sub(self.passed_at);
                    self.reason_kept_until = now + lasted.clamp(REASON_KEPT_MIN, REASON_KEPT_MAX);
                    conclusion.unready = Some(reason);
                }
            }
        }
        *conclusion != before
    }

    /// The wait before the next probe. It is short at first, so that a fast program is ready early
    /// despite a long interval.
    fn pause(&self, now: Duration) -> Duration {
        match self.kind {
            ProbeKind::Readiness if !self.has_passed => {
                (now / 4).max(FIRST_PAUSE).min(self.schedule.interval)
            }
            ProbeKind::Readiness | ProbeKind::Liveness => self.schedule.interval,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::spec::probe::Probe;

    /// Feeds the evaluator one result per second from `findings`: `+` passes, `?` is unknown, and a
    /// letter fails with that letter as the reason. `expected` has the conclusion after each
    /// result: the failure reason, or `.` if there is none.
    fn check(kind: ProbeKind, was_ready: bool, findings: &str, expected: &str) {
        let start_period_ms = if kind == ProbeKind::Liveness { 3_000 } else { 0 };
        let probe = Probe { retries: 2, start_period_ms, ..Probe::default() };
        let mut evaluator = ProbeEvaluator::new(kind, probe.schedule(kind), was_ready);
        let unready = (kind == ProbeKind::Readiness && !was_ready).then(String::new);
        let mut conclusion = Conclusion { unready, ..Conclusion::default() };
        let seen = findings.chars().zip(0..).map(|(letter, second)| {
            let finding = match letter {
                '+' => Finding::Passed,
                '?' => Finding::Unknown("?".to_owned()),
                _ => Finding::Failed(letter.to_string()),
            };
            evaluator.take(finding, Duration::from_secs(second), &mut conclusion);
            conclusion.unready.clone().or(conclusion.dead.clone()).unwrap_or(".".to_owned())
        });
        assert_eq!(seen.collect::<String>(), expected, "{findings}");
    }

    #[test]
    fn readiness_comes_with_one_success_and_goes_with_failures_in_a_row() {
        check(ProbeKind::Readiness, false, "a+a+aa+", "a....a.");
        check(ProbeKind::Readiness, true, "a+???aa", "......a");
    }

    #[test]
    fn a_reason_that_keeps_changing_is_told_ever_less_often() {
        check(ProbeKind::Readiness, false, "abcdefghij", "abcceeeeii");
    }

    #[test]
    fn liveness_spares_a_starting_program_and_ignores_faults_of_the_node() {
        check(ProbeKind::Liveness, false, "aaaab+", "....bb");
        check(ProbeKind::Liveness, false, "+ab", "..b");
        check(ProbeKind::Liveness, false, "+a+a?????", ".........");
    }
}
