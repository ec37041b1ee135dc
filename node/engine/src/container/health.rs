//! Health checks with Docker's rules.

use crate::HEALTH_PROBES_KEPT_MAX;
use crate::actors::message;
use crate::config::ContainerConfig;
use crate::container::exec_output::{ExecPipe, Exited};
use crate::error::Result;
use crate::info::{Health, HealthProbe, HealthStatus};
use crate::oci::user::Identity;
use crate::requests::ExecConfig;
use actix::Recipient;
use futures_util::future::BoxFuture;
use shoal_model::Timestamp;
use shoal_model::spec::Healthcheck;
use shoal_runtime::{ExecSpec, ExecStdio, ShimHandle};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Bytes of a probe's output that are kept, as in Docker.
const PROBE_OUTPUT_BYTES_MAX: usize = 4096;
const INTERVAL_DEFAULT: Duration = Duration::from_secs(30);
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
const START_INTERVAL_DEFAULT: Duration = Duration::from_secs(5);
const RETRIES_DEFAULT: u64 = 3;
/// Exit code of a probe that could not be run or took too long.
const PROBE_FAILED: i32 = -1;

/// The probe command, if any.
pub(crate) fn command(config: &ContainerConfig) -> Option<Vec<String>> {
    let test = &config.healthcheck.as_ref()?.test;
    match test.first().map(String::as_str)? {
        "NONE" => None,
        "CMD-SHELL" => {
            let default = ["/bin/sh".to_owned(), "-c".to_owned()];
            let shell = if config.shell.is_empty() { &default[..] } else { &config.shell };
            (test.len() > 1).then(|| [shell, &test[1..]].concat())
        }
        "CMD" => (test.len() > 1).then(|| test[1..].to_vec()),
        _ => Some(test.clone()),
    }
}

/// Returns the health state of a container that has just started.
pub(crate) fn fresh() -> Health {
    Health { status: HealthStatus::Starting, failing_streak: 0, log: Vec::new() }
}

fn or(value_ns: u64, default: Duration) -> Duration {
    if value_ns == 0 { default } else { Duration::from_nanos(value_ns) }
}

/// Records a probe's result. Returns the new status if it has changed.
pub(crate) fn record(
    health: &mut Health,
    check: &Healthcheck,
    probe: HealthProbe,
    since_start: Duration,
) -> Option<HealthStatus> {
    let before = health.status;
    if probe.exit_code == 0 {
        health.failing_streak = 0;
        health.status = HealthStatus::Healthy;
    } else {
        let in_start_period = since_start < Duration::from_nanos(check.start_period_ns);
        // Failures during the start period are ignored until the first probe has succeeded.
        if before != HealthStatus::Starting || !in_start_period {
            health.failing_streak += 1;
            let retries = if check.retries == 0 { RETRIES_DEFAULT } else { check.retries };
            if health.failing_streak >= retries {
                health.status = HealthStatus::Unhealthy;
            }
        }
    }
    health.log.push(probe);
    if health.log.len() > HEALTH_PROBES_KEPT_MAX {
        health.log.remove(0);
    }
    (health.status != before).then_some(health.status)
}

/// Where, and as whom, the probes of one run of a container are executed.
#[derive(Clone)]
pub(crate) struct ProbeSite {
    pub(crate) shim: ShimHandle,
    pub(crate) config: Arc<ContainerConfig>,
    pub(crate) identity: Identity,
}

/// Queries the probe site of the current run. The response is `None` if the container is not
/// running.
pub(crate) struct GetProbeSite;
message!(GetProbeSite => Result<Option<ProbeSite>>);

/// Reports the result of a probe. The response is the new status, or `None` if that run has ended.
pub(crate) struct ProbeDone {
    pub(crate) run: u64,
    pub(crate) probe: HealthProbe,
    /// How long the container had been running at the time of the probe.
    pub(crate) since_start: Duration,
}
message!(ProbeDone => Option<HealthStatus>);

/// Inputs of the probing loop.
pub(crate) struct Prober {
    pub(crate) site: ProbeSite,
    pub(crate) actor: Recipient<ProbeDone>,
    pub(crate) run: u64,
    pub(crate) started: Timestamp,
    /// The container was already running when this engine started. Its health state is lost, so
    /// probe at once.
    pub(crate) at_once: bool,
}

/// Probes until the container's run is over.
pub(crate) async fn probe_loop(prober: Prober) {
    let config = &prober.site.config;
    let (Some(check), Some(cmd)) = (&config.healthcheck, command(config)) else {
        return;
    };
    let limit = or(check.timeout_ns, TIMEOUT_DEFAULT);
    let mut status = HealthStatus::Starting;
    let mut at_once = prober.at_once;
    // The wall clock is read only once, because a clock jump must not cut short the start period of
    // a database that is recovering.
    let (head_start, began) = (crate::clock::now().since(prober.started), Instant::now());
    let since_start = || head_start + began.elapsed();
    loop {
        let starting = status == HealthStatus::Starting
            && since_start() < Duration::from_nanos(check.start_period_ns);
        let pause = if starting {
            or(check.start_interval_ns, START_INTERVAL_DEFAULT)
        } else {
            or(check.interval_ns, INTERVAL_DEFAULT)
        };
        if !std::mem::take(&mut at_once) {
            tokio::time::sleep(pause).await;
        }
        let Some(probe) = run_probe(&prober.site, cmd.clone(), limit).await else { continue };
        let done = ProbeDone { run: prober.run, probe, since_start: since_start() };
        match prober.actor.send(done).await {
            Ok(Some(now)) => status = now,
            Ok(None) | Err(_) => return,
        }
    }
}

/// Runs one probe. Returns `None` if the shim has failed, the container is paused, or the container
/// was frozen during a probe that failed. Such a result says nothing about the program, and
/// counting it could get the task replaced as unhealthy.
pub(crate) async fn run_probe(
    site: &ProbeSite,
    cmd: Vec<String>,
    limit: Duration,
) -> Option<HealthProbe> {
    let start = crate::clock::now();
    let fault = site.shim.fault();
    let began = Instant::now();
    let timeout = async move {
        tokio::time::sleep(limit).await;
        format!("Health check exceeded timeout ({limit:?})")
    };
    let (exit_code, output) = match probe_process(site, cmd, Box::pin(timeout)).await {
        Ok(result) => result,
        Err(reason) => {
            let is_faulty = fault.has_changed().unwrap_or(false) || fault.borrow().is_some();
            if is_faulty || site.shim.is_paused().await.unwrap_or(true) {
                return None;
            }
            (PROBE_FAILED, reason.to_string())
        }
    };
    if exit_code != 0 && site.shim.was_frozen_since(began) {
        return None;
    }
    Some(HealthProbe { start, end: crate::clock::now(), exit_code, output })
}

/// Why the command of a probe has no exit code.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProbeError {
    #[error(transparent)]
    Setup(crate::error::EngineError),
    #[error("{}", crate::error::chain(.0))]
    Shim(shoal_runtime::ShimError),
    #[error("{reason}{}{output}", if .output.is_empty() { "" } else { ": " })]
    GivenUp { reason: String, output: String },
}

/// Returns the exit code and the output. If `give_up` completes, the process is killed for the
/// reason that it yields.
pub(crate) async fn probe_process(
    site: &ProbeSite,
    cmd: Vec<String>,
    give_up: BoxFuture<'_, String>,
) -> Result<(i32, String), ProbeError> {
    let exec = ExecConfig { cmd, ..ExecConfig::default() };
    let mut process =
        crate::oci::exec_process(&site.config, &exec, &site.identity).map_err(ProbeError::Setup)?;
    crate::config::apparmor::follow_container(&mut process, site.shim.pid());
    let spec = ExecSpec { process, stdin: false, stdout: true, stderr: true };
    let mut handle = site.shim.probe(spec).await.map_err(ProbeError::Shim)?;
    let stdio = handle.stdio.take();
    let mut output = Vec::new();
    let finishing = async {
        let (running, exited) = Exited::new();
        let waiting = async {
            let _running = running;
            handle.wait().await
        };
        tokio::join!(read_both(stdio, &exited, &mut output), waiting).1
    };
    let finished = tokio::select! {
        biased;
        exit = finishing => Ok(exit),
        reason = give_up => Err(reason),
    };
    match finished {
        Ok(Ok(exit)) => Ok((exit.code, String::from_utf8_lossy(&output).into_owned())),
        Ok(Err(err)) => Err(ProbeError::Shim(err)),
        Err(reason) => {
            handle.kill(libc::SIGKILL).await.map_err(ProbeError::Shim)?;
            let output = String::from_utf8_lossy(&output).into_owned();
            Err(ProbeError::GivenUp { reason, output })
        }
    }
}

/// Reads stdout and stderr to their ends, and keeps only the beginning of the output.
async fn read_both(stdio: Option<ExecStdio>, exited: &Exited, output: &mut Vec<u8>) {
    let Some(ExecStdio::Pipes { stdout, stderr, .. }) = stdio else {
        return;
    };
    let mut stdout = ExecPipe::new(stdout);
    let mut stderr = ExecPipe::new(stderr);
    loop {
        let chunk = tokio::select! {
            biased;
            Some(chunk) = stdout.next(exited) => chunk,
            Some(chunk) = stderr.next(exited) => chunk,
            else => return,
        };
        output.extend(chunk.iter().take(PROBE_OUTPUT_BYTES_MAX - output.len()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn probe(exit_code: i32) -> HealthProbe {
        HealthProbe { start: Timestamp(0), end: Timestamp(1), exit_code, output: String::new() }
    }

    fn check(start_period_s: u64, results: &[(u64, i32)], expected: HealthStatus) -> Health {
        let settings = Healthcheck {
            retries: 2,
            start_period_ns: start_period_s * 1_000_000_000,
            ..Healthcheck::default()
        };
        let mut health = fresh();
        for (at, code) in results {
            record(&mut health, &settings, probe(*code), Duration::from_secs(*at));
        }
        assert_eq!(health.status, expected, "{results:?}");
        health
    }

    #[test]
    fn failures_in_a_row_make_unhealthy_and_one_success_heals() {
        check(0, &[(1, 1)], HealthStatus::Starting);
        check(0, &[(1, 1), (2, 1)], HealthStatus::Unhealthy);
        check(0, &[(1, 1), (2, 0), (3, 1)], HealthStatus::Healthy);
        check(0, &[(1, 1), (2, 1), (3, 0)], HealthStatus::Healthy);
    }

    #[test]
    fn failures_in_the_start_period_do_not_count_until_a_success() {
        check(10, &[(1, 1), (2, 1), (3, 1)], HealthStatus::Starting);
        check(10, &[(1, 0), (2, 1), (3, 1)], HealthStatus::Unhealthy);
        check(10, &[(1, 1), (11, 1), (12, 1)], HealthStatus::Unhealthy);
    }

    #[test]
    fn the_log_keeps_the_last_probes() {
        let results: Vec<_> = (0..9).map(|n| (n, i32::try_from(n).unwrap())).collect();
        let health = check(0, &results, HealthStatus::Unhealthy);
        assert_eq!(health.log.len(), HEALTH_PROBES_KEPT_MAX);
        assert_eq!(health.log[0].exit_code, 4);
    }
}
