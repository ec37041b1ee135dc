//! Reads and writes Shoal's own settings of a service.

use super::mirror::Mirror as _;
use super::{route, volume};
use crate::body::BodyPath;
use crate::error::ApiResult;
use shoal_model::ServiceSpec;
use shoal_model::primitives::schedule::Schedule;
use shoal_model::primitives::zone::Zone;
use shoal_model::secret::SecretRef;
use shoal_model::service::automation::Autoscale;
use shoal_model::spec::exposed::ExposedPorts;
use shoal_model::spec::placement::{Affinity, AffinityKind};
use shoal_model::spec::probe::{Probe, ProbeKind};
use shoal_model::spec::replica_group::Membership;
use shoal_model::storage::host_path::BindRule;
use shoal_wire::docker::affinity::Affinity as WireAffinity;
use shoal_wire::docker::autoscale::{self, ReplicaRange};
use shoal_wire::docker::bind_rule::BindRule as WireBindRule;
use shoal_wire::docker::settings::{self as wire, Rebalance, ServiceSettings};
use shoal_wire::go::is_default;

/// Copies the settings into `spec`. A time zone's rules are not filled in yet, because they must be
/// read from a file.
pub(super) fn read(
    settings: ServiceSettings,
    spec: &mut ServiceSpec,
    at: &BodyPath,
) -> ApiResult<()> {
    spec.schedule = read_schedule(&settings, at)?;
    spec.autoscale = read_autoscale(&settings.autoscale, &at.field("Autoscale"))?;
    spec.follow_image_s = settings.follow_image_seconds;
    spec.routes = route::read_all(settings.routes, at)?;
    for (name, policy) in settings.volumes {
        let policy = volume::read_policy(policy, &at.field("Volumes").field(&name))?;
        spec.volumes.insert(name, policy);
    }
    spec.on_partition = settings.on_partition.map(|it| it.mirror());
    spec.down_limit_ms = settings.down_limit_ms;
    let near = read_affinities(settings.near, AffinityKind::Near);
    spec.affinities = near.chain(read_affinities(settings.apart, AffinityKind::Apart)).collect();
    spec.together = settings.together.unwrap_or_default().mirror();
    spec.replica_group = Membership::from_setting(settings.replica_group);
    spec.auto_rebalance = settings.rebalance == Rebalance::Auto;
    spec.rebalance_after_ms = settings.rebalance_after_ms;
    spec.update_deadline_ms = settings.update_deadline_ms;
    spec.ignores_requests = settings.judge == wire::Judge::Off;
    spec.task.lifecycle = settings.lifecycle.mirror();
    spec.may_be_job = settings.may_be_job;
    spec.promote_after_ms = settings.promote_after_ms;
    spec.drain_timeout_ms = settings.drain_timeout_ms;
    spec.endpoint.sticky_s = settings.sticky_seconds;
    spec.task.readiness =
        read_probe(settings.readiness, ProbeKind::Readiness, &at.field("Readiness"))?;
    spec.task.liveness = read_probe(settings.liveness, ProbeKind::Liveness, &at.field("Liveness"))?;
    spec.task.container.privileged = settings.privileged;
    spec.task.container.cloud_metadata = settings.cloud_metadata;
    spec.task.container.devices = settings.devices;
    spec.task.binds = settings.binds.into_iter().map(read_bind_rule).collect();
    for text in &settings.expose {
        let wrong = || at.error("Expose", format!("`{text}`: expected {}", ExposedPorts::FORM));
        spec.task.container.exposed_ports.push(ExposedPorts::parse(text).ok_or_else(wrong)?);
    }
    let variables = settings.secret_env.into_iter();
    let variables = variables.map(|(variable, secret)| SecretRef::variable(variable, secret));
    spec.task.container.secrets.extend(variables);
    spec.task.container.shm_size_bytes = settings.shm_size_bytes;
    spec.task.container.cpu_shares = settings.cpu_shares;
    Ok(())
}

pub(super) fn write(spec: &ServiceSpec) -> ServiceSettings {
    let schedule = spec.schedule.as_ref();
    let container = &spec.task.container;
    ServiceSettings {
        schedule: schedule.map(|schedule| schedule.times.clone()),
        time_zone: schedule
            .map(|schedule| schedule.zone.name.clone())
            .filter(|name| !name.is_empty()),
        overlap: schedule.map(|schedule| schedule.overlap.mirror()),
        on_partition: spec.on_partition.map(|it| it.mirror()),
        down_limit_ms: spec.down_limit_ms,
        near: write_affinities(spec, AffinityKind::Near),
        apart: write_affinities(spec, AffinityKind::Apart),
        together: Some(spec.together.mirror()).filter(|it| !is_default(it)),
        replica_group: spec.replica_group.to_setting(),
        rebalance: if spec.auto_rebalance { Rebalance::Auto } else { Rebalance::Off },
        rebalance_after_ms: spec.rebalance_after_ms,
        update_deadline_ms: spec.update_deadline_ms,
        judge: if spec.ignores_requests { wire::Judge::Off } else { wire::Judge::On },
        lifecycle: spec.task.lifecycle.mirror(),
        may_be_job: spec.may_be_job,
        promote_after_ms: spec.promote_after_ms,
        drain_timeout_ms: spec.drain_timeout_ms,
        sticky_seconds: spec.endpoint.sticky_s,
        autoscale: spec.autoscale.map(write_autoscale).unwrap_or_default(),
        follow_image_seconds: spec.follow_image_s,
        readiness: spec.task.readiness.clone().map(write_probe).unwrap_or_default(),
        liveness: spec.task.liveness.clone().map(write_probe).unwrap_or_default(),
        privileged: container.privileged,
        cloud_metadata: container.cloud_metadata,
        expose: container.exposed_ports.iter().map(ToString::to_string).collect(),
        devices: container.devices.clone(),
        binds: spec.task.binds.iter().map(write_bind_rule).collect(),
        secret_env: container
            .secrets
            .iter()
            .filter(|used| used.is_variable)
            .map(|used| (used.target.clone(), used.name.clone()))
            .collect(),
        shm_size_bytes: container.shm_size_bytes,
        cpu_shares: container.cpu_shares,
        routes: spec.routes.iter().map(route::write).collect(),
        volumes: spec
            .volumes
            .iter()
            .map(|(name, it)| (name.clone(), volume::write_policy(it)))
            .collect(),
    }
}

fn read_affinities(all: Vec<WireAffinity>, kind: AffinityKind) -> impl Iterator<Item = Affinity> {
    all.into_iter().map(move |WireAffinity { service, by, prefer }| Affinity {
        kind,
        service,
        label: by,
        is_preference: prefer,
    })
}

pub(super) fn write_affinities(spec: &ServiceSpec, kind: AffinityKind) -> Vec<WireAffinity> {
    let own = spec.affinities.iter().filter(|affinity| affinity.kind == kind).cloned();
    own.map(|affinity| WireAffinity {
        service: affinity.service,
        by: affinity.label,
        prefer: affinity.is_preference,
    })
    .collect()
}

fn read_bind_rule((target, rule): (String, WireBindRule)) -> (String, BindRule) {
    let WireBindRule { data, create: is_made_once, many_writers: has_many_writers } = rule;
    (target, BindRule { data: data.mirror(), is_made_once, has_many_writers })
}

fn write_bind_rule((target, rule): (&String, &BindRule)) -> (String, WireBindRule) {
    let BindRule { data, is_made_once: create, has_many_writers: many_writers } = *rule;
    (target.clone(), WireBindRule { data: data.mirror(), create, many_writers })
}

fn read_schedule(settings: &ServiceSettings, at: &BodyPath) -> ApiResult<Option<Schedule>> {
    let ServiceSettings { schedule, time_zone, overlap, .. } = settings;
    let Some(times) = schedule.clone() else {
        let stray = time_zone.as_ref().map(|_| "TimeZone").or(overlap.map(|_| "Overlap"));
        let reason = "it needs `--schedule`, or the label `shoal.schedule`";
        return stray.map_or(Ok(None), |name| Err(at.error(name, reason)));
    };
    let zone = Zone::named(time_zone.as_deref().unwrap_or_default());
    Ok(Some(Schedule { times, zone, overlap: overlap.unwrap_or_default().mirror() }))
}

fn read_autoscale(given: &autoscale::Autoscale, at: &BodyPath) -> ApiResult<Option<Autoscale>> {
    let autoscale::Autoscale { replicas, cpu_percent, memory_percent, down_delay_ms, warm_up_ms } =
        given.clone();
    match replicas {
        Some(ReplicaRange { min, max }) => {
            Ok(Some(Autoscale { min, max, cpu_percent, memory_percent, down_delay_ms, warm_up_ms }))
        }
        None if is_default(given) => Ok(None),
        None => Err(at.error(
            "Replicas",
            "no replica range is set: use `--autoscale`, or set `shoal.autoscale` too",
        )),
    }
}

fn write_autoscale(settings: Autoscale) -> autoscale::Autoscale {
    let Autoscale { min, max, cpu_percent, memory_percent, down_delay_ms, warm_up_ms } = settings;
    let replicas = Some(ReplicaRange { min, max });
    autoscale::Autoscale { replicas, cpu_percent, memory_percent, down_delay_ms, warm_up_ms }
}

fn read_probe(probe: wire::Probe, kind: ProbeKind, at: &BodyPath) -> ApiResult<Option<Probe>> {
    if is_default(&probe) {
        return Ok(None);
    }
    let wire::Probe { check, interval_ms, timeout_ms, retries, start_period_ms } = probe;
    let Some(check) = check else {
        let flag = kind.as_str();
        let label = kind.label();
        let reason = format!("the probe has no check: use `--{flag}`, or set `{label}` too");
        return Err(at.error("Check", reason));
    };
    if kind == ProbeKind::Readiness && start_period_ms != 0 {
        return Err(at.error("StartPeriodMs", "only a liveness probe has a start period"));
    }
    let probe = Probe { check, interval_ms, timeout_ms, retries, start_period_ms };
    Ok(Some(probe).filter(|probe| probe.check != "none"))
}

fn write_probe(probe: Probe) -> wire::Probe {
    let Probe { check, interval_ms, timeout_ms, retries, start_period_ms } = probe;
    wire::Probe { check: Some(check), interval_ms, timeout_ms, retries, start_period_ms }
}
