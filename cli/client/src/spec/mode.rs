//! The mode of a service, and how its updates and rollbacks are rolled out.

use super::parse::{self, given};
use super::settings::set;
use crate::args::service::{Mode, SpecFlags};
use crate::error::{CliError, Result};
use shoal_wire::docker::service::{
    Global, Replicated, ReplicatedJob, ServiceMode, ServiceSpec, UpdateConfig,
};

/// Returns the mode of a new service. As with `docker`, all tasks of a job run at once unless
/// `--max-concurrent` is given.
pub(super) fn first(mode: Mode, flags: &SpecFlags) -> Result<ServiceMode> {
    let mode = match (mode, &flags.settings.schedule) {
        (Mode::Replicated, Some(_)) => Mode::ReplicatedJob,
        (Mode::Global, Some(_)) => Mode::GlobalJob,
        _ => mode,
    };
    let mut out = ServiceMode::default();
    let wanted = flags.replicas.unwrap_or(1);
    match mode {
        Mode::Global | Mode::GlobalJob if flags.replicas.is_some() => {
            let text = "--replicas can only be used with replicated or replicated-job mode";
            return Err(CliError::Usage(text.to_owned()));
        }
        Mode::Global => out.global = Some(Global {}),
        Mode::GlobalJob => out.global_job = Some(Global {}),
        Mode::Replicated => out.replicated = Some(Replicated { replicas: Some(wanted) }),
        Mode::ReplicatedJob => {
            let max_concurrent = Some(wanted.max(1));
            out.replicated_job = Some(ReplicatedJob { max_concurrent, total_completions: None });
        }
    }
    Ok(out)
}

/// The mode's name, and its replicas or completions unless it is global.
pub(crate) fn of(spec: &ServiceSpec) -> (&'static str, Option<u64>) {
    match &spec.mode {
        ServiceMode { global: Some(_), .. } => ("Global", None),
        ServiceMode { global_job: Some(_), .. } => ("Global Job", None),
        ServiceMode { replicated_job: Some(job), .. } => {
            ("Replicated Job", job.total_completions.or(Some(1)))
        }
        ServiceMode { replicated, .. } => (
            "Replicated",
            replicated.as_ref().and_then(|replicated| replicated.replicas).or(Some(1)),
        ),
    }
}

/// Like [`scale`], but refuses a count that the autoscaler would override. The autoscaler does not
/// override a stop or a start.
pub(crate) fn scale_by_hand(spec: &mut ServiceSpec, replicas: u64) -> Result<()> {
    if spec.shoal.autoscale.replicas.is_some() && replicas > 0 && of(spec).1 != Some(0) {
        let name = &spec.name;
        return Err(CliError::Refused(format!(
            "service `{name}` is autoscaled: change its range with `shoal svc update --autoscale \
             MIN-MAX {name}`, or use `--autoscale off --replicas {replicas}`"
        )));
    }
    scale(spec, replicas)
}

/// Sets the number of replicas, or of a job's completions.
fn scale(spec: &mut ServiceSpec, replicas: u64) -> Result<()> {
    if of(spec).1.is_none() {
        let text = "scale can only be used with replicated or replicated-job mode";
        return Err(CliError::Usage(text.to_owned()));
    }
    match &mut spec.mode.replicated_job {
        Some(job) => job.total_completions = Some(replicas),
        None => spec.mode.replicated = Some(Replicated { replicas: Some(replicas) }),
    }
    Ok(())
}

pub(super) fn apply_flags(spec: &mut ServiceSpec, flags: &SpecFlags) -> Result<()> {
    if let Some(replicas) = flags.replicas {
        scale(spec, replicas)?;
    }
    if let Some(most) = flags.max_concurrent {
        let text = "--max-concurrent can only be used with replicated-job mode";
        let job = spec.mode.replicated_job.as_mut();
        job.ok_or_else(|| CliError::Usage(text.to_owned()))?.max_concurrent = Some(most);
    }
    let words = [
        &flags.update_delay,
        &flags.update_monitor,
        &flags.update_failure_action,
        &flags.update_order,
    ];
    let numbers = (flags.update_parallelism, flags.update_max_failure_ratio);
    apply_config(&mut spec.update_config, "--update", words, numbers)?;
    let words = [
        &flags.rollback_delay,
        &flags.rollback_monitor,
        &flags.rollback_failure_action,
        &flags.rollback_order,
    ];
    let numbers = (flags.rollback_parallelism, flags.rollback_max_failure_ratio);
    apply_config(&mut spec.rollback_config, "--rollback", words, numbers)
}

/// Applies the flags that begin with `prefix`. Without any of them, an absent config stays absent.
fn apply_config(
    config: &mut Option<UpdateConfig>,
    prefix: &str,
    words: [&Option<String>; 4],
    (parallelism, ratio): (Option<u64>, Option<f64>),
) -> Result<()> {
    if words.iter().all(|word| word.is_none()) && parallelism.is_none() && ratio.is_none() {
        return Ok(());
    }
    let [delay, monitor, failure_action, order] = words;
    let config = config.get_or_insert_with(UpdateConfig::one_at_a_time);
    set(&mut config.parallelism, parallelism);
    set(&mut config.max_failure_ratio, ratio);
    set(&mut config.delay, given(&format!("{prefix}-delay"), delay, parse::nanos)?);
    set(&mut config.monitor, given(&format!("{prefix}-monitor"), monitor, parse::nanos)?);
    // The argument parser has validated both values, so parse errors can be ignored.
    config.failure_action =
        failure_action.as_ref().and_then(|action| action.parse().ok()).or(config.failure_action);
    config.order = order.as_ref().and_then(|order| order.parse().ok()).or(config.order);
    Ok(())
}
