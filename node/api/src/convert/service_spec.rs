//! Reads and writes the spec of a service. What is written reads back as the same spec, so that a
//! client may read, modify and write.

use super::mirror::Mirror as _;
use super::service_networks::{self, NamedNetwork};
use super::{oddities, service_settings, task_spec};
use crate::body::BodyPath;
use crate::error::ApiResult;
use shoal_model::network::NetworkSpec;
use shoal_model::spec::{
    EndpointSpec, Job, OmittedSections, PortConfig, Protocol, PublishMode, UpdateConfig,
};
use shoal_model::{NetworkId, ServiceMode, ServiceSpec};
use shoal_wire::docker::labels::HasSettings as _;
use shoal_wire::docker::service as wire;
use shoal_wire::docker::settings::PortSettings;
use shoal_wire::go::is_default;

/// A spec as read from a request, before its references to cluster networks are resolved.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ReadSpec {
    spec: ServiceSpec,
    networks: Vec<NamedNetwork>,
    /// Whether the mode is `Replicated` without a number of replicas.
    pub(crate) lacks_replicas: bool,
}

impl ReadSpec {
    /// Whether [`Self::resolve`] needs the networks of the cluster.
    pub(crate) fn names_networks(&self) -> bool {
        !self.networks.is_empty()
    }

    /// The name of the service; empty if it has none.
    pub(crate) fn name(&self) -> &str {
        &self.spec.name
    }

    /// If this spec sets no replica count, copies the count from `stored`, the spec that it
    /// updates.
    pub(crate) fn keep_replicas_of(&mut self, stored: &ServiceSpec) {
        if self.lacks_replicas && stored.mode_name() == self.spec.mode_name() {
            self.spec.mode = stored.mode.clone();
        }
    }

    /// Resolves the spec's network references against the cluster's networks, and returns the spec.
    pub(crate) fn resolve(self, known: &[(NetworkId, NetworkSpec)]) -> ApiResult<ServiceSpec> {
        let mut spec = self.spec;
        service_networks::resolve(self.networks, known, &mut spec.task)?;
        Ok(spec)
    }
}

/// Reads the body of a service create or update request. Shoal-specific settings may be in
/// dedicated fields or in labels.
pub(crate) fn read(mut body: wire::ServiceSpec, at: &BodyPath) -> ApiResult<ReadSpec> {
    body.labels_to_settings().map_err(|err| at.label_error(err))?;
    let omitted = OmittedSections {
        endpoint: body.endpoint_spec.is_none(),
        placement: body.task_template.placement.is_none(),
        resources: body.task_template.resources.is_none(),
    };
    let (task, mut networks) = task_spec::read(body.task_template, &at.field("TaskTemplate"))?;
    let old_place = at.each("Networks", body.networks, service_networks::read)?;
    if networks.is_empty() {
        networks = old_place;
    }
    let (mode, job) = read_mode(&body.mode, &at.field("Mode"))?;
    let usual = UpdateConfig::default();
    let unmonitored = UpdateConfig { monitor_ns: 0, ..usual };
    let mut spec = ServiceSpec {
        name: body.name,
        labels: body.labels,
        task,
        mode,
        job,
        omitted,
        update: read_update(body.update_config, unmonitored, &at.field("UpdateConfig"))?,
        has_rollback: body.rollback_config.is_some(),
        rollback: read_update(body.rollback_config, usual, &at.field("RollbackConfig"))?,
        endpoint: read_endpoint(body.endpoint_spec.unwrap_or_default(), &at.field("EndpointSpec"))?,
        ..ServiceSpec::default()
    };
    if job.is_some() {
        // A job is never updated, so its update config is never written.
        spec.update = spec.update.unstated();
    }
    service_settings::read(body.shoal, &mut spec, &at.field("Shoal"))?;
    oddities::settle(&mut spec, &mut networks).into_iter().for_each(|text| at.warn(text));
    let lacks_replicas = body.mode.replicated.is_some_and(|it| it.replicas.is_none());
    Ok(ReadSpec { spec, networks, lacks_replicas })
}

/// Converts a spec to its API form, with Shoal-specific settings in dedicated fields. Sections that
/// the client omitted are left out.
pub(crate) fn write(spec: &ServiceSpec) -> wire::ServiceSpec {
    let mut out = write_whole(spec);
    out.endpoint_spec.take_if(|_| spec.omitted.endpoint);
    out.task_template.placement.take_if(|_| spec.omitted.placement);
    out.task_template.resources.take_if(|_| spec.omitted.resources);
    out
}

/// Like [`write()`], with every section.
pub(super) fn write_whole(spec: &ServiceSpec) -> wire::ServiceSpec {
    let endpoint = &spec.endpoint;
    wire::ServiceSpec {
        name: spec.name.clone(),
        labels: spec.labels.clone(),
        task_template: task_spec::write(&spec.task),
        mode: write_mode(spec),
        update_config: spec.job.is_none().then(|| write_update(&spec.update)),
        rollback_config: spec.has_rollback.then(|| write_update(&spec.rollback)),
        networks: Vec::new(),
        endpoint_spec: Some(wire::EndpointSpec {
            mode: Some(endpoint.mode.mirror()),
            ports: endpoint.ports.iter().map(write_port).collect(),
        }),
        shoal: service_settings::write(spec),
    }
}

fn read_mode(mode: &wire::ServiceMode, at: &BodyPath) -> ApiResult<(ServiceMode, Option<Job>)> {
    let replicated = |replicated: &wire::Replicated| ServiceMode::Replicated {
        replicas: replicated.replicas.unwrap_or(1),
    };
    let job = |replicated_job: &wire::ReplicatedJob| {
        let max_concurrent = replicated_job.max_concurrent.unwrap_or(1);
        let replicas = replicated_job.total_completions.unwrap_or(max_concurrent);
        (ServiceMode::Replicated { replicas }, Some(Job { max_concurrent }))
    };
    let unlimited = Some(Job { max_concurrent: u64::MAX });
    let all = [
        ("Replicated", mode.replicated.as_ref().map(|it| (replicated(it), None))),
        ("Global", mode.global.as_ref().map(|_| (ServiceMode::Global, None))),
        ("ReplicatedJob", mode.replicated_job.as_ref().map(job)),
        ("GlobalJob", mode.global_job.as_ref().map(|_| (ServiceMode::Global, unlimited))),
    ];
    let mut given = all.into_iter().filter_map(|(name, mode)| Some((name, mode?)));
    match (given.next(), given.next()) {
        (_, Some((name, _))) => Err(at.error(name, "must specify only one service mode")),
        (first, None) => Ok(first.map(|(_, mode)| mode).unwrap_or_default()),
    }
}

fn write_mode(spec: &ServiceSpec) -> wire::ServiceMode {
    let mut out = wire::ServiceMode::default();
    match (&spec.mode, spec.job) {
        (&ServiceMode::Replicated { replicas }, None) => {
            out.replicated = Some(wire::Replicated { replicas: Some(replicas) });
        }
        (&ServiceMode::Replicated { replicas }, Some(job)) => {
            let max_concurrent = Some(job.max_concurrent);
            let total_completions = Some(replicas);
            out.replicated_job = Some(wire::ReplicatedJob { max_concurrent, total_completions });
        }
        (ServiceMode::Global, None) => out.global = Some(wire::Global {}),
        (ServiceMode::Global, Some(_)) => out.global_job = Some(wire::Global {}),
    }
    out
}

/// Reads an update config. An absent config yields `default`. Within a config that is present, an
/// absent field has Go's zero value.
fn read_update(
    config: Option<wire::UpdateConfig>,
    default: UpdateConfig,
    at: &BodyPath,
) -> ApiResult<UpdateConfig> {
    let Some(config) = config else { return Ok(default) };
    if !(0.0..=1.0).contains(&config.max_failure_ratio) {
        return Err(at.error("MaxFailureRatio", "expected a ratio from 0 to 1"));
    }
    Ok(UpdateConfig {
        parallelism: config.parallelism,
        delay_ns: config.delay,
        failure_action: config.failure_action.unwrap_or_default().mirror(),
        monitor_ns: if config.monitor == 0 { default.monitor_ns } else { config.monitor },
        max_failure_permille: (config.max_failure_ratio * 1000.0).round() as u32,
        order: config.order.unwrap_or_default().mirror(),
        states_stop_first: config.order == Some(wire::UpdateOrder::StopFirst),
        states_pause: config.failure_action == Some(wire::FailureAction::Pause),
    })
}

/// Writes an update config. Fields that the user left unset stay unset, so that a client that
/// writes the spec back does not turn the defaults into explicit settings.
pub(super) fn write_update(config: &UpdateConfig) -> wire::UpdateConfig {
    wire::UpdateConfig {
        parallelism: config.parallelism,
        delay: config.delay_ns,
        failure_action: config.stated_failure_action().map(|action| action.mirror()),
        monitor: config.monitor_ns,
        max_failure_ratio: f64::from(config.max_failure_permille) / 1000.0,
        order: config.stated_order().map(|order| order.mirror()),
    }
}

fn read_endpoint(endpoint: wire::EndpointSpec, at: &BodyPath) -> ApiResult<EndpointSpec> {
    let ports = at.each("Ports", endpoint.ports, read_port)?;
    Ok(EndpointSpec { mode: endpoint.mode.unwrap_or_default().mirror(), ports, sticky_s: None })
}

fn read_port(port: wire::PortConfig, at: &BodyPath) -> ApiResult<PortConfig> {
    let protocol = match port.protocol {
        wire::Protocol::Tcp => Protocol::Tcp,
        wire::Protocol::Udp => Protocol::Udp,
        wire::Protocol::Sctp => {
            let reason = "a service can't publish SCTP ports: attach it to the network `host` and \
                 publish no ports";
            return Err(at.error("Protocol", reason));
        }
    };
    if port.target_port == 0 {
        return Err(at.error("TargetPort", "expected a port from 1 to 65535"));
    }
    let mode = port.publish_mode.mirror();
    if mode == PublishMode::Host && !is_default(&port.shoal) {
        let reason = "addresses and clients can only be set for ports of mode `ingress`";
        return Err(at.error("Shoal", reason));
    }
    let PortSettings { addresses: addrs, allow } = port.shoal;
    let name = port.name;
    let target = port.target_port;
    let published = port.published_port;
    Ok(PortConfig { name, protocol, target, published, mode, addrs, allow })
}

fn write_port(port: &PortConfig) -> wire::PortConfig {
    let shoal = PortSettings { addresses: port.addrs.clone(), allow: port.allow.clone() };
    wire::PortConfig { shoal, ..write_published(port) }
}

/// Writes a port for the status of a service or a task, which has only Docker's fields.
pub(super) fn write_published(port: &PortConfig) -> wire::PortConfig {
    wire::PortConfig {
        name: port.name.clone(),
        protocol: port.protocol.mirror(),
        target_port: port.target,
        published_port: port.published,
        publish_mode: port.mode.mirror(),
        shoal: PortSettings::default(),
    }
}
