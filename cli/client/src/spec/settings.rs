//! The flags of `service create` and `service update` for Shoal's own settings, and how each changes the spec.

use super::parse;
use crate::error::Result;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use shoal_wire::docker::affinity::{AFFINITY, Affinity};
use shoal_wire::docker::autoscale::{Autoscale, PERCENT, RANGE};
use shoal_wire::docker::labels::{BYTES, COUNT, Form, MILLISECONDS, MILLISECONDS_OR_ZERO, SECONDS};
use shoal_wire::docker::settings::{OnPartition, Overlap, Probe, Rebalance, ServiceSettings};

#[derive(Debug, Default, Args)]
pub(crate) struct SettingFlags {
    /// Run as a job at these times: "30 2 * * *", @hourly, @daily, "@every 90s", @never
    #[arg(long)]
    pub(crate) schedule: Option<String>,
    /// Time zone of the schedule (e.g. Europe/Berlin; default UTC)
    #[arg(long)]
    time_zone: Option<String>,
    /// When a run is due before the last one has ended: skip (default), queue, replace
    #[arg(long)]
    overlap: Option<Overlap>,
    /// Give the tasks all capabilities and devices of their nodes
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    privileged: Option<bool>,
    /// Let the tasks reach the cloud's metadata service, even if the cluster closes it
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    cloud_metadata: Option<bool>,
    /// Size of /dev/shm
    #[arg(long)]
    shm_size: Option<String>,
    /// Weight of each task when containers compete for a node's CPUs (default 1024)
    #[arg(long)]
    cpu_shares: Option<u16>,
    /// Fail an update that makes no progress for this long (default 10m, 0 to disable)
    #[arg(long, value_name = "DURATION")]
    update_deadline: Option<String>,
    /// What a node that loses contact with the managers does with the tasks: keep them (default),
    /// or stop them after 10s, so that a slot never runs twice
    #[arg(long, value_parser = PossibleValuesParser::new(["stop", "keep"]).try_map(|it| it.parse::<OnPartition>()))]
    on_partition: Option<OnPartition>,
    /// Time a node can be unreachable before its tasks are replaced (default: the cluster's
    /// setting, 3s)
    #[arg(long)]
    down_limit: Option<String>,
    /// Move tasks by themselves when the nodes are not level: auto, or off (default)
    #[arg(long, value_name = "MODE")]
    rebalance: Option<Rebalance>,
    /// Time a node must be stable before tasks are moved to it (default 5m for --rebalance auto,
    /// otherwise 10s; off for the default)
    #[arg(long, value_name = "DURATION")]
    rebalance_after: Option<String>,
    /// Route each client to the same task until the client has been idle for this long (e.g. 10m; 0
    /// to disable)
    #[arg(long, value_name = "DURATION")]
    sticky: Option<String>,
    /// Let the load choose the number of replicas, within this range (e.g. 2-10; off to disable)
    #[arg(long, value_name = "MIN-MAX")]
    autoscale: Option<String>,
    /// Mean CPU use to aim for, of a task's limit, reservation or one CPU (default 70%; off to
    /// remove it)
    #[arg(long, value_name = "PERCENT")]
    autoscale_cpu: Option<String>,
    /// Mean memory use to aim for, of a task's limit or reservation (e.g. 80%; off to remove it)
    #[arg(long, value_name = "PERCENT")]
    autoscale_memory: Option<String>,
    /// How long fewer replicas must have been enough before any is removed (default 5m)
    #[arg(long, value_name = "DURATION")]
    autoscale_down_delay: Option<String>,
    /// How long a task must have served before its use counts (default 30s)
    #[arg(long, value_name = "DURATION")]
    autoscale_warm_up: Option<String>,
    /// Look at the image's tag in its registry this often, and update when it has moved (e.g. 5m;
    /// off to disable)
    #[arg(long, value_name = "DURATION")]
    follow_image: Option<String>,
    /// Keep a task out of rotation while this fails: http:PORT[/PATH], tcp:PORT,
    /// grpc:PORT[/SERVICE], cmd:COMMAND or none
    #[arg(long, value_name = "CHECK")]
    readiness: Option<String>,
    /// Time between readiness probes (default 2s)
    #[arg(long, value_name = "DURATION")]
    readiness_interval: Option<String>,
    /// Time that one readiness probe may take (default 2s)
    #[arg(long, value_name = "DURATION")]
    readiness_timeout: Option<String>,
    /// Failures in a row that take a task out of rotation (default 2)
    #[arg(long, value_name = "COUNT")]
    readiness_retries: Option<String>,
    /// Restart a task's container when this fails; written like --readiness
    #[arg(long, value_name = "CHECK")]
    liveness: Option<String>,
    /// Time between liveness probes (default 10s)
    #[arg(long, value_name = "DURATION")]
    liveness_interval: Option<String>,
    /// Time that one liveness probe may take (default 5s)
    #[arg(long, value_name = "DURATION")]
    liveness_timeout: Option<String>,
    /// Failures in a row that restart the container (default 3)
    #[arg(long, value_name = "COUNT")]
    liveness_retries: Option<String>,
    /// How long failures are ignored before the first success (default 60s)
    #[arg(long, value_name = "DURATION")]
    liveness_start_period: Option<String>,
}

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
        let after = &self.rebalance_after;
        switch(&mut to.rebalance_after_ms, "--rebalance-after", after, MILLISECONDS)?;
        let deadline = read("--update-deadline", &self.update_deadline, MILLISECONDS_OR_ZERO)?;
        set(&mut to.update_deadline_ms, deadline);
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

/// Each affinity replaces one with the same service and label.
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

/// The value of a flag, if it was given.
pub(crate) fn read<T>(flag: &str, text: &Option<String>, form: Form<T>) -> Result<Option<T>> {
    let wrong = |text| parse::invalid(flag, text, &format!("expected {}", form.expected));
    text.as_deref().map(|text| (form.parse)(text).ok_or_else(|| wrong(text))).transpose()
}
