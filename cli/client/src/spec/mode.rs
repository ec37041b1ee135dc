//! The mode of a service, and how its updates and rollbacks are rolled out.

use super::parse;
use crate::args::service::{Mode, SpecFlags};
use crate::error::{CliError, Result};
use bollard_stubs::models::{
    ServiceSpec, ServiceSpecMode, ServiceSpecModeReplicated, ServiceSpecModeReplicatedJob,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::collections::HashMap;

const LABEL_SCHEDULE: &str = "shoal.schedule";
const LABEL_UPDATE_DEADLINE: &str = "shoal.update-deadline";

/// The mode of a new service. As with `docker`, all tasks of a job run at once unless `--max-concurrent` follows.
pub(super) fn first(mode: Mode, flags: &SpecFlags) -> Result<ServiceSpecMode> {
    let replicas = flags.replicas;
    let mode = match (mode, &flags.schedule) {
        (Mode::Replicated, Some(_)) => Mode::ReplicatedJob,
        (Mode::Global, Some(_)) => Mode::GlobalJob,
        _ => mode,
    };
    let (mut out, wanted) = (ServiceSpecMode::default(), count(replicas.unwrap_or(1))?);
    match mode {
        Mode::Global | Mode::GlobalJob if replicas.is_some() => {
            let text = "--replicas can only be used with replicated or replicated-job mode";
            return Err(CliError::Usage(text.to_owned()));
        }
        Mode::Global => out.global = Some(HashMap::new()),
        Mode::GlobalJob => out.global_job = Some(HashMap::new()),
        Mode::Replicated => {
            out.replicated = Some(ServiceSpecModeReplicated { replicas: Some(wanted) })
        }
        Mode::ReplicatedJob => {
            out.replicated_job = Some(ServiceSpecModeReplicatedJob {
                max_concurrent: Some(wanted.max(1)),
                total_completions: None,
            });
        }
    }
    Ok(out)
}

/// The mode's name, and its replicas or completions unless it is global.
pub(crate) fn of(spec: &ServiceSpec) -> (&'static str, Option<u64>) {
    let number = |count: Option<i64>| Some(count.map_or(1, i64::unsigned_abs));
    match spec.mode.clone().unwrap_or_default() {
        ServiceSpecMode { global: Some(_), .. } => ("Global", None),
        ServiceSpecMode { global_job: Some(_), .. } => ("Global Job", None),
        ServiceSpecMode { replicated_job: Some(job), .. } => {
            ("Replicated Job", number(job.total_completions))
        }
        ServiceSpecMode { replicated, .. } => {
            ("Replicated", number(replicated.and_then(|it| it.replicas)))
        }
    }
}

/// It runs at its times, so there is nothing to wait for after a change.
pub(crate) fn is_scheduled(spec: &ServiceSpec) -> bool {
    spec.labels.as_ref().is_some_and(|labels| labels.contains_key(LABEL_SCHEDULE))
}

/// Sets the number of replicas, or of a job's completions.
pub(crate) fn scale(spec: &mut ServiceSpec, replicas: u64) -> Result<()> {
    if of(spec).1.is_none() {
        let text = "scale can only be used with replicated or replicated-job mode";
        return Err(CliError::Usage(text.to_owned()));
    }
    let (mode, replicas) = (spec.mode.get_or_insert_default(), Some(count(replicas)?));
    match &mut mode.replicated_job {
        Some(job) => job.total_completions = replicas,
        None => mode.replicated = Some(ServiceSpecModeReplicated { replicas }),
    }
    Ok(())
}

pub(super) fn apply_flags(spec: &mut ServiceSpec, flags: &SpecFlags) -> Result<()> {
    if let Some(replicas) = flags.replicas {
        scale(spec, replicas)?;
    }
    if let Some(most) = flags.max_concurrent {
        let text = "--max-concurrent can only be used with replicated-job mode";
        let job = spec.mode.as_mut().and_then(|mode| mode.replicated_job.as_mut());
        job.ok_or_else(|| CliError::Usage(text.to_owned()))?.max_concurrent = Some(count(most)?);
    }
    let span = |flag, text: &Option<String>| {
        text.as_deref().map(|it| parse::duration(flag, it)).transpose()
    };
    let labels = spec.labels.get_or_insert_default();
    for (label, text) in [
        (LABEL_SCHEDULE, &flags.schedule),
        ("shoal.time-zone", &flags.time_zone),
        ("shoal.overlap", &flags.overlap),
        (LABEL_UPDATE_DEADLINE, &flags.update_deadline),
    ] {
        labels.extend(text.clone().map(|text| (label.to_owned(), text)));
    }
    span("--update-deadline", &flags.update_deadline)?;
    let update = json!({
        "Parallelism": flags.update_parallelism,
        "Delay": span("--update-delay", &flags.update_delay)?,
        "Monitor": span("--update-monitor", &flags.update_monitor)?,
        "FailureAction": flags.update_failure_action,
        "MaxFailureRatio": flags.update_max_failure_ratio,
        "Order": flags.update_order,
    });
    let rollback = json!({
        "Parallelism": flags.rollback_parallelism,
        "Delay": span("--rollback-delay", &flags.rollback_delay)?,
        "Monitor": span("--rollback-monitor", &flags.rollback_monitor)?,
        "FailureAction": flags.rollback_failure_action,
        "MaxFailureRatio": flags.rollback_max_failure_ratio,
        "Order": flags.rollback_order,
    });
    set_given(&mut spec.update_config, &update)?;
    set_given(&mut spec.rollback_config, &rollback)
}

/// Sets the fields that are not null. The API would read an absent parallelism as "all at once".
fn set_given<T: Serialize + DeserializeOwned>(config: &mut Option<T>, given: &Value) -> Result<()> {
    for (name, value) in crate::json::fields(given).filter(|(_, value)| !value.is_null()) {
        let mut all = config.as_ref().map_or_else(|| json!({ "Parallelism": 1 }), |it| json!(it));
        all[name] = value.clone();
        *config = serde_json::from_value(all).map_err(|err| CliError::Usage(err.to_string()))?;
    }
    Ok(())
}

fn count(tasks: u64) -> Result<i64> {
    i64::try_from(tasks).map_err(|_| CliError::Usage(format!("too many replicas: {tasks}")))
}
