//! Service specs.

use super::{
    Invalid, REPLICAS_MAX, automation, container, duration, ensure, labels, list_bound, names,
    network, ports, volume,
};
use shoal_model::primitives::resources::{
    GENERIC_RESOURCES_MAX, ResourceRequirements, is_generic_kind,
};
use shoal_model::spec::probe::{Check, Probe, ProbeKind};
use shoal_model::spec::{FailureAction, Placement, RestartPolicy, UpdateConfig};
use shoal_model::{Resources, ServiceMode, ServiceSpec, TaskSpec};
use shoal_scheduler::constraint;
use shoal_store::bounds::{SERVICE_SPEC_BYTES_MAX, service_spec_bytes};
use std::collections::BTreeMap;

/// The smallest CPU limit or reservation, in nano-CPUs: a thousandth of a CPU.
const NANO_CPUS_MIN: i64 = 1_000_000;

/// Least memory that can be limited or reserved: 4 MiB.
const MEMORY_BYTES_MIN: i64 = 4 << 20;

/// The maximum node timeout of a service, in milliseconds: one day.
const DOWN_LIMIT_MS_MAX: u64 = 24 * 3600 * 1000;

/// The maximum number of bytes of a schedule. That is enough to list every minute and hour.
const SCHEDULE_BYTES_MAX: usize = 512;

/// Times of a probe, in milliseconds: up to a day.
const PROBE_MS: std::ops::RangeInclusive<u64> = 10..=24 * 3600 * 1000;

/// The value that stands for 100%, in thousandths.
const PERMILLE_MAX: u32 = 1_000;

/// Checks a service spec. `down_limit_ms_min` is the lowest allowed node timeout: the cluster's
/// lease plus its margin.
///
/// # Errors
/// [`Invalid`] with the first field that is wrong.
pub fn service(spec: &ServiceSpec, down_limit_ms_min: u64) -> Result<(), Invalid> {
    names::service_name(&spec.name)?;
    labels("Labels", &spec.labels)?;
    if let ServiceMode::Replicated { replicas } = spec.mode {
        ensure(replicas <= REPLICAS_MAX, "Mode.Replicated.Replicas", || {
            format!("{replicas}: at most {REPLICAS_MAX} replicas are allowed")
        })?;
    }
    container::container(spec)?;
    task(&spec.task)?;
    network::task_networks(spec)?;
    update_config("UpdateConfig", &spec.update)?;
    update_config("RollbackConfig", &spec.rollback)?;
    ensure(
        spec.rollback.failure_action != FailureAction::Rollback,
        "RollbackConfig.FailureAction",
        || "a rollback can't be rolled back: use `pause` or `continue`".to_owned(),
    )?;
    volume::declarations(spec)?;
    job(spec)?;
    schedule(spec)?;
    deadline(spec)?;
    promotion(spec)?;
    drain_timeout(spec)?;
    automation::autoscale(spec)?;
    automation::follow_image(spec)?;
    super::placement::settings(spec)?;
    ports::endpoint(&spec.endpoint)?;
    if let Some(limit) = spec.down_limit_ms {
        let range = down_limit_ms_min..=DOWN_LIMIT_MS_MAX;
        ensure(range.contains(&limit), "DownLimit", || {
            format!(
                "{limit} ms: must be between {} (the cluster's lease plus one second) and {}",
                range.start(),
                range.end()
            )
        })?;
    }
    let bytes = service_spec_bytes(spec).unwrap_or(usize::MAX);
    ensure(bytes <= SERVICE_SPEC_BYTES_MAX, "TaskTemplate", || {
        format!(
            "the service's spec is {bytes} bytes: at most {SERVICE_SPEC_BYTES_MAX} are allowed; \
             move large values into a file in the image or a volume"
        )
    })
}

fn job(spec: &ServiceSpec) -> Result<(), Invalid> {
    let Some(job) = spec.job else { return Ok(()) };
    let is_empty = spec.mode == ServiceMode::Replicated { replicas: 0 };
    ensure(job.max_concurrent > 0 || is_empty, "Mode.ReplicatedJob.MaxConcurrent", || {
        "with 0 no task would ever run: use at least 1".to_owned()
    })?;
    let unset = UpdateConfig { monitor_ns: spec.update.monitor_ns, ..UpdateConfig::default() };
    ensure(spec.update == unset && !spec.has_rollback, "UpdateConfig", || {
        "jobs may not have an update config or a rollback config: a change runs them again"
            .to_owned()
    })
}

fn schedule(spec: &ServiceSpec) -> Result<(), Invalid> {
    const FIELD: &str = "Labels.shoal.schedule";
    let Some(schedule) = &spec.schedule else { return Ok(()) };
    ensure(spec.job.is_some(), FIELD, || {
        "only a job has a schedule: use the mode replicated-job or global-job".to_owned()
    })?;
    ensure(schedule.times.len() <= SCHEDULE_BYTES_MAX, FIELD, || {
        format!("at most {SCHEDULE_BYTES_MAX} characters are allowed")
    })?;
    let times = schedule.times.escape_debug();
    schedule.check_times().map_err(|why| Invalid::new(FIELD, format!("`{times}`: {why}")))?;
    ensure(schedule.zone.is_known(), "Labels.shoal.time-zone", || {
        format!(
            "`{}` is not in this manager's /usr/share/zoneinfo: use a name such as Europe/Berlin and \
             install tzdata, or give the rule itself, such as CET-1CEST,M3.5.0,M10.5.0/3",
            schedule.zone.name.escape_debug()
        )
    })
}

fn deadline(spec: &ServiceSpec) -> Result<(), Invalid> {
    const FIELD: &str = "Labels.shoal.update-deadline";
    let Some(ms) = spec.update_deadline_ms else { return Ok(()) };
    ensure(spec.job.is_none(), FIELD, || "jobs have no updates: remove this setting".to_owned())?;
    duration(FIELD, ms.saturating_mul(1_000_000))
}

fn promotion(spec: &ServiceSpec) -> Result<(), Invalid> {
    const FIELD: &str = "Labels.shoal.promote-after";
    let Some(ms) = spec.promote_after_ms else { return Ok(()) };
    ensure(spec.job.is_none(), FIELD, || "jobs have no canaries: remove this setting".to_owned())?;
    ensure(!spec.ignores_requests, FIELD, || {
        "automatic promotion of a canary requires release analysis: use `--judge on`, or \
         `--promote-after off`"
            .to_owned()
    })?;
    duration(FIELD, ms.saturating_mul(1_000_000))
}

fn drain_timeout(spec: &ServiceSpec) -> Result<(), Invalid> {
    const MS_MAX: u64 = 3_600_000;
    let ms = spec.drain_timeout_ms.unwrap_or(0);
    ensure(ms <= MS_MAX, "Labels.shoal.drain-timeout", || {
        format!("{ms} ms: at most an hour is allowed")
    })
}

fn task(spec: &TaskSpec) -> Result<(), Invalid> {
    resources(&spec.resources)?;
    restart(&spec.restart)?;
    spec.probes().try_for_each(|(kind, own)| probe(kind, own))?;
    generic_resources(&spec.generic_resources)?;
    placement(&spec.placement)
}

fn probe(kind: ProbeKind, probe: &Probe) -> Result<(), Invalid> {
    let field = format!("Labels.{}", kind.label());
    ensure(Check::parse(&probe.check).is_some(), &field, || {
        format!("`{}`: expected {}", probe.check.escape_debug(), Check::FORMS)
    })?;
    let times = [
        ("interval", probe.interval_ms),
        ("timeout", probe.timeout_ms),
        ("start-period", probe.start_period_ms),
    ];
    times.into_iter().try_for_each(|(name, ms)| {
        ensure(ms == 0 || PROBE_MS.contains(&ms), &format!("{field}.{name}"), || {
            format!("{ms} ms: use between 10 ms and a day")
        })
    })
}

fn generic_resources(wanted: &BTreeMap<String, u64>) -> Result<(), Invalid> {
    const FIELD: &str = "TaskTemplate.Resources.Reservations.GenericResources";
    ensure(wanted.len() <= GENERIC_RESOURCES_MAX, FIELD, || {
        format!("{} kinds: at most {GENERIC_RESOURCES_MAX} are allowed", wanted.len())
    })?;
    wanted.iter().try_for_each(|(kind, count)| {
        let fits = match kind.split_once('=') {
            Some((kind, name)) => {
                is_generic_kind(kind) && (1..=256).contains(&name.len()) && *count == 1
            }
            None => is_generic_kind(kind) && *count > 0,
        };
        ensure(fits, FIELD, || {
            format!(
                "`{}={count}`: expected a kind such as `gpu`, and at least 1",
                kind.escape_debug()
            )
        })
    })
}

fn resources(wanted: &ResourceRequirements) -> Result<(), Invalid> {
    amount("TaskTemplate.Resources.Limits", &wanted.limits)?;
    amount("TaskTemplate.Resources.Reservations", &wanted.reservations)?;
    if let Some(bytes) = wanted.swap_bytes {
        let field = "TaskTemplate.Resources.SwapBytes";
        ensure(bytes >= -1, field, || format!("{bytes}: use a size, or -1 for no limit"))?;
        ensure(wanted.limits.memory_bytes > 0, field, || {
            "memory swap provided, but no memory-limit was set: add --limit-memory".to_owned()
        })?;
    }
    let percent = wanted.swappiness.unwrap_or(0);
    ensure((0..=100).contains(&percent), "TaskTemplate.Resources.MemorySwappiness", || {
        format!("{percent}: must be between 0 and 100")
    })?;
    ensure(wanted.pids_limit >= 0, "TaskTemplate.Resources.Limits.Pids", || {
        format!("{}: use a positive number, or 0 for the default", wanted.pids_limit)
    })
}

fn amount(field: &str, amount: &Resources) -> Result<(), Invalid> {
    let cpus = amount.nano_cpus;
    ensure(cpus == 0 || cpus >= NANO_CPUS_MIN, &format!("{field}.NanoCPUs"), || {
        format!("{cpus}: must be at least {NANO_CPUS_MIN} (0.001 CPU), or 0 for none")
    })?;
    let bytes = amount.memory_bytes;
    ensure(bytes == 0 || bytes >= MEMORY_BYTES_MIN, &format!("{field}.MemoryBytes"), || {
        format!("{bytes}: must be at least {MEMORY_BYTES_MIN} bytes (4 MiB), or 0 for none")
    })
}

fn restart(policy: &RestartPolicy) -> Result<(), Invalid> {
    duration("TaskTemplate.RestartPolicy.Delay", policy.delay_ns.unwrap_or(0))?;
    duration("TaskTemplate.RestartPolicy.Window", policy.window_ns.unwrap_or(0))
}

fn placement(placement: &Placement) -> Result<(), Invalid> {
    const CONSTRAINTS: &str = "TaskTemplate.Placement.Constraints";
    const PREFERENCES: &str = "TaskTemplate.Placement.Preferences";
    list_bound(CONSTRAINTS, &placement.constraints)?;
    list_bound(PREFERENCES, &placement.spread)?;
    list_bound("TaskTemplate.Placement.Platforms", &placement.platforms)?;
    constraint::parse(&placement.constraints)
        .map_err(|err| Invalid::new(CONSTRAINTS, err.to_string()))?;
    Ok(())
}

fn update_config(field: &str, config: &UpdateConfig) -> Result<(), Invalid> {
    duration(&format!("{field}.Delay"), config.delay_ns)?;
    duration(&format!("{field}.Monitor"), config.monitor_ns)?;
    let share = config.max_failure_permille;
    ensure(share <= PERMILLE_MAX, &format!("{field}.MaxFailureRatio"), || {
        format!("{share} thousandths: use a ratio from 0 to 1")
    })
}
