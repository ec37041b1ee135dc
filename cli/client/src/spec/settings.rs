//! How the flags for Shoal's own settings change the spec of a service.

use super::parse;
use crate::args::settings::SettingFlags;
use crate::error::Result;
use shoal_wire::docker::affinity::{AFFINITY, Affinity};
use shoal_wire::docker::autoscale::{Autoscale, PERCENT, RANGE};
use shoal_wire::docker::labels::{BYTES, COUNT, Form, MILLISECONDS, MILLISECONDS_OR_ZERO, SECONDS};
use shoal_wire::docker::settings::{Probe, ServiceSettings};

impl SettingFlags {
    /// Changes the settings whose flags were given.
    pub(super) fn apply(&self, to: &mut ServiceSettings) -> Result<()> {
        set(&mut to.schedule, self.schedule.clone());
        set(&mut to.time_zone, self.time_zone.clone());
        set(&mut to.overlap, self.overlap);
        set(&mut to.on_partition, self.on_partition);
        set(&mut to.privileged, self.privileged);
        set(&mut to.cloud_metadata, self.cloud_metadata);
        set(&mut to.shm_size_bytes, read("--shm-size", &self.shm_size, BYTES)?);
        set(&mut to.cpu_shares, self.cpu_shares);
        set(&mut to.down_limit_ms, read("--down-limit", &self.down_limit, MILLISECONDS)?);
        set(&mut to.rebalance, self.rebalance);
        set(&mut to.replica_group, self.replica_group.clone());
        let after = &self.rebalance_after;
        switch(&mut to.rebalance_after_ms, "--rebalance-after", after, MILLISECONDS)?;
        let deadline = read("--update-deadline", &self.update_deadline, MILLISECONDS_OR_ZERO)?;
        set(&mut to.update_deadline_ms, deadline);
        set(&mut to.judge, self.judge);
        switch(&mut to.promote_after_ms, "--promote-after", &self.promote_after, MILLISECONDS)?;
        let drain = read("--drain-timeout", &self.drain_timeout, MILLISECONDS_OR_ZERO)?;
        set(&mut to.drain_timeout_ms, drain);
        match read("--sticky", &self.sticky, MILLISECONDS_OR_ZERO)? {
            Some(0) => to.sticky_seconds = None,
            _ => set(&mut to.sticky_seconds, read("--sticky", &self.sticky, SECONDS)?),
        }
        let flags = [
            &self.readiness,
            &self.readiness_interval,
            &self.readiness_timeout,
            &self.readiness_retries,
        ];
        probe(&mut to.readiness, "--readiness", flags)?;
        let flags = [
            &self.liveness,
            &self.liveness_interval,
            &self.liveness_timeout,
            &self.liveness_retries,
        ];
        probe(&mut to.liveness, "--liveness", flags)?;
        let start_period =
            read("--liveness-start-period", &self.liveness_start_period, MILLISECONDS)?;
        set(&mut to.liveness.start_period_ms, start_period);
        switch(&mut to.follow_image_seconds, "--follow-image", &self.follow_image, SECONDS)?;
        self.apply_autoscale(&mut to.autoscale)
    }

    fn apply_autoscale(&self, to: &mut Autoscale) -> Result<()> {
        if self.autoscale.as_deref() == Some("off") {
            *to = Autoscale::default();
        }
        switch(&mut to.replicas, "--autoscale", &self.autoscale, RANGE)?;
        switch(&mut to.cpu_percent, "--autoscale-cpu", &self.autoscale_cpu, PERCENT)?;
        switch(&mut to.memory_percent, "--autoscale-memory", &self.autoscale_memory, PERCENT)?;
        let wait = |flag, text| read(flag, text, MILLISECONDS_OR_ZERO);
        set(&mut to.down_delay_ms, wait("--autoscale-down-delay", &self.autoscale_down_delay)?);
        set(&mut to.warm_up_ms, wait("--autoscale-warm-up", &self.autoscale_warm_up)?);
        Ok(())
    }
}

fn probe(to: &mut Probe, flag: &str, given: [&Option<String>; 4]) -> Result<()> {
    let [check, interval, timeout, retries] = given;
    set(&mut to.check, check.clone());
    set(&mut to.interval_ms, read(&format!("{flag}-interval"), interval, MILLISECONDS)?);
    set(&mut to.timeout_ms, read(&format!("{flag}-timeout"), timeout, MILLISECONDS)?);
    set(&mut to.retries, read(&format!("{flag}-retries"), retries, COUNT)?);
    Ok(())
}

/// Adds affinities. Each replaces an existing affinity with the same service and label.
pub(super) fn add_affinities(all: &mut Vec<Affinity>, flag: &str, texts: &[String]) -> Result<()> {
    for text in texts {
        let new = read(flag, &Some(text.clone()), AFFINITY)?.unwrap_or_default();
        match all.iter_mut().find(|old| (&old.service, &old.by) == (&new.service, &new.by)) {
            Some(old) => *old = new,
            None => all.push(new),
        }
    }
    Ok(())
}

/// Sets a field if its flag was given, or clears it if the flag is `off`.
fn switch<T>(
    field: &mut Option<T>,
    flag: &str,
    text: &Option<String>,
    form: Form<T>,
) -> Result<()> {
    if text.is_some() {
        *field = read(flag, &text.clone().filter(|text| text != "off"), form)?;
    }
    Ok(())
}

/// Sets a field, which may be an `Option`, if its flag was given.
pub(crate) fn set<F: From<T>, T>(field: &mut F, given: Option<T>) {
    if let Some(value) = given {
        *field = value.into();
    }
}

/// Parses the value of a flag, if it was given.
pub(crate) fn read<T>(flag: &str, text: &Option<String>, form: Form<T>) -> Result<Option<T>> {
    let wrong = |text| parse::invalid(flag, text, &format!("expected {}", form.expected));
    text.as_deref().map(|text| (form.parse)(text).ok_or_else(|| wrong(text))).transpose()
}
