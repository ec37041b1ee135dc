//! The settings for autoscaling and automatic image updates.

use super::{Invalid, REPLICAS_MAX, ensure};
use shoal_model::image::reference::Reference;
use shoal_model::service::automation::Autoscale;
use shoal_model::{ServiceMode, ServiceSpec};

/// A task can't use more than its limit. With a higher target, its usage could never exceed the
/// target by more than the tolerance.
const TARGET_PERCENT_MAX: u8 = 90;
const WAIT_MS_MAX: u64 = 24 * 3600 * 1000;

pub(super) fn autoscale(spec: &ServiceSpec) -> Result<(), Invalid> {
    const FIELD: &str = "Labels.shoal.autoscale";
    let Some(settings) = spec.autoscale else { return Ok(()) };
    let Autoscale { min, max, cpu_percent, memory_percent, down_delay_ms, warm_up_ms } = settings;
    ensure(spec.job.is_none() && spec.mode != ServiceMode::Global, FIELD, || {
        format!("only a replicated service can be autoscaled, and this one is {}", spec.mode_name())
    })?;
    ensure(1 <= min && min <= max && max <= REPLICAS_MAX, FIELD, || {
        format!(
            "`{min}-{max}`: expected the minimum and then the maximum number of replicas, from 1 to {REPLICAS_MAX}"
        )
    })?;
    for (key, percent) in [("cpu", cpu_percent), ("memory", memory_percent)] {
        let fits = percent.is_none_or(|percent| (1..=TARGET_PERCENT_MAX).contains(&percent));
        ensure(fits, &format!("{FIELD}.{key}"), || format!("use 1% to {TARGET_PERCENT_MAX}%"))?;
    }
    for (key, ms) in [("down-delay", down_delay_ms), ("warm-up", warm_up_ms)] {
        let fits = ms.is_none_or(|ms| ms <= WAIT_MS_MAX);
        ensure(fits, &format!("{FIELD}.{key}"), || "use at most a day".to_owned())?;
    }
    let resources = &spec.task.resources;
    let has_memory = resources.limits.memory_bytes > 0 || resources.reservations.memory_bytes > 0;
    ensure(memory_percent.is_none() || has_memory, &format!("{FIELD}.memory"), || {
        "the target is a percentage of a task's memory limit or reservation: add `--limit-memory` \
         or `--reserve-memory`"
            .to_owned()
    })?;
    spec.local_data().map_or(Ok(()), |mount| {
        let problem = format!(
            "`{}` stores data that is local to one task or node, so autoscaled replicas would not \
             share it: use a shared volume with `many-writers` or a read-only bind mount, or \
             scale manually",
            mount.target.escape_debug()
        );
        Err(Invalid::new(FIELD, problem))
    })
}

pub(super) fn follow_image(spec: &ServiceSpec) -> Result<(), Invalid> {
    const FIELD: &str = "Labels.shoal.follow-image";
    let Some(seconds) = spec.follow_image_s else { return Ok(()) };
    ensure(seconds > 0, FIELD, || "use at least a second".to_owned())?;
    ensure(spec.job.is_none() || spec.schedule.is_some(), FIELD, || {
        "each new image would run the job again: add a schedule to the job, or update its image \
         manually"
            .to_owned()
    })?;
    let image = &spec.task.container.image;
    let has_tag = Reference::parse(image).is_ok_and(|name| name.tag().is_some());
    ensure(has_tag && !image.starts_with("sha256:"), FIELD, || {
        format!("`{}` has no tag to check for new images: use NAME:TAG", image.escape_debug())
    })
}
