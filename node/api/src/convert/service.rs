//! Writes services.

use super::mirror::Mirror as _;
use super::{common, service_spec, task_spec};
use crate::time::rfc3339;
use shoal_model::control::ServiceView;
use shoal_model::network::ServiceVip;
use shoal_model::primitives::schedule::Run;
use shoal_model::service::UpdateStatus;
use shoal_model::service::automation::Note;
use shoal_model::spec::placement::Rebalance;
use shoal_model::spec::route_defaults::Rules;
use shoal_model::spec::{FailureAction, UpdateConfig};
use shoal_model::{Service, Timestamp};
use shoal_wire::docker::labels::HasSettings as _;
use shoal_wire::docker::service as wire;
use shoal_wire::docker::value::Version;

/// The grace period before SIGKILL if the spec sets none, in nanoseconds.
const STOP_GRACE_DEFAULT_NS: u64 = 10_000_000_000;

/// The optional details that a client may request with a service.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ServiceDetail {
    /// Whether to include task counts (`status=true`).
    pub(crate) status: bool,
    /// Whether to fill absent fields with their defaults (`insertDefaults=true`).
    pub(crate) defaults: bool,
    /// Whether to return Shoal-specific settings in dedicated fields. Otherwise specs are returned
    /// in a form that Docker's clients can send back.
    pub(crate) shoal_fields: bool,
}

/// Writes a service.
pub(crate) fn write(view: &ServiceView, detail: ServiceDetail) -> wire::Service {
    let service = &view.service;
    let for_client = |mut spec: wire::ServiceSpec| {
        if !detail.shoal_fields {
            spec.settings_to_labels();
            task_spec::add_healthcheck_alias(&mut spec.task_template);
        }
        spec
    };
    let spec =
        if detail.defaults { with_defaults(service) } else { service_spec::write(&service.spec) };
    let spec = for_client(spec);
    // Prefer the service's ports to those in its spec, because they include the assigned port
    // numbers.
    let ports =
        if service.ports.is_empty() { &service.spec.endpoint.ports } else { &service.ports };
    let secrets = service.spec.task.container.secrets.iter();
    let (version, created_at, updated_at) = common::meta(&service.meta);
    wire::Service {
        id: service.id.to_string(),
        version,
        created_at,
        updated_at,
        endpoint: wire::Endpoint {
            spec: spec.endpoint_spec.clone().unwrap_or_default(),
            ports: ports.iter().map(service_spec::write_published).collect(),
            virtual_ips: service.vips.iter().flat_map(virtual_ips).collect(),
        },
        spec,
        previous_spec: service
            .previous_spec
            .as_deref()
            .map(|spec| for_client(service_spec::write(spec)).into()),
        update_status: service.update_status.as_ref().map(update_status),
        job_status: service.spec.job.map(|_| wire::JobStatus {
            job_iteration: Version { index: service.spec_version },
            last_execution: rfc3339(service.rerun_at.unwrap_or(service.meta.created_at)),
        }),
        service_status: detail.status.then_some(wire::ServiceStatus {
            running_tasks: view.running_tasks,
            desired_tasks: view.desired_tasks,
            completed_tasks: view.completed_tasks,
        }),
        shoal: wire::ServiceDetails {
            revisions: secrets.map(|used| (used.id.to_string(), used.revision)).collect(),
            scaling: service.automation.scaling.as_ref().map(note),
            following: service.automation.following.as_ref().map(note),
            rolled_back_digests: service
                .automation
                .rolled_back
                .iter()
                .map(ToString::to_string)
                .collect(),
            crash_looping_tasks: if detail.status { view.crash_looping_tasks } else { 0 },
            rebalance: rebalance_status(&service.rebalance),
            update_rules: service.rules().map(write_rules),
            last_run: service.runs.log.iter().rev().find_map(begun_run),
            next_run: next_run(service).map(rfc3339),
            generation: if detail.shoal_fields { service.spec_version } else { 0 },
        },
    }
}

/// When the next run of a scheduled job is due.
fn next_run(service: &Service) -> Option<Timestamp> {
    service.runs.next_due(service.spec.schedule.as_ref()?)
}

fn begun_run(run: &Run) -> Option<wire::LastRun> {
    Some(wire::LastRun {
        run: run.number,
        state: run.state.mirror(),
        started_at: rfc3339(run.started_at?),
        ended_at: run.ended_at.map(rfc3339),
    })
}

fn with_defaults(service: &Service) -> wire::ServiceSpec {
    let mut out = service_spec::write_whole(&service.spec);
    out.task_template.container_spec.stop_grace_period.get_or_insert(STOP_GRACE_DEFAULT_NS);
    if service.spec.job.is_none() {
        let mut rollback = service.rollback_config();
        if rollback.failure_action == FailureAction::Rollback {
            rollback.failure_action = FailureAction::Pause;
        }
        out.update_config = Some(write_filled(&service.update_config()));
        out.rollback_config = Some(write_filled(&rollback));
    }
    out
}

fn write_filled(config: &UpdateConfig) -> wire::UpdateConfig {
    wire::UpdateConfig {
        failure_action: Some(config.failure_action.mirror()),
        order: Some(config.order.mirror()),
        ..service_spec::write_update(config)
    }
}

/// Removes inserted defaults from the update settings of a spec that a client has read with
/// `insertDefaults` and sent back, as Docker's SDK for Python does. The user did not choose those
/// values, and they must stop applying when the service gains data or loses its route. Such a spec
/// is recognized by its rollback config, which was generated on reading.
pub(crate) fn remove_inserted_defaults(body: &mut wire::ServiceSpec, stored: &Service) {
    let inserted = with_defaults(stored);
    let is_echo = body.update_config == inserted.update_config
        && body.rollback_config == inserted.rollback_config;
    if is_echo && body.update_config.is_some() && !stored.spec.has_rollback {
        body.rollback_config = None;
        body.update_config = Some(service_spec::write_update(&stored.spec.update));
    }
}

/// Converts a service's update rules to their API form.
pub(crate) fn write_rules(rules: Rules) -> wire::UpdateRules {
    wire::UpdateRules {
        order: rules.order.mirror(),
        failure_action: rules.failure_action.mirror(),
        awaits_ports: rules.awaits_ports,
        drain_timeout_ms: rules.drain_timeout_ms,
        drain_timeout_alone_ms: rules.drain_timeout_alone_ms,
    }
}

/// A virtual IP is not on any subnet's link, so each is written as a single-address prefix (/32 or
/// /128).
fn virtual_ips(vip: &ServiceVip) -> impl Iterator<Item = wire::VirtualIp> {
    let both = [Some(format!("{}/32", vip.ipv4)), vip.ipv6.map(|ipv6| format!("{ipv6}/128"))];
    both.into_iter()
        .flatten()
        .map(|addr| wire::VirtualIp { network_id: vip.network_id.to_string(), addr })
}

fn rebalance_status(rebalance: &Rebalance) -> wire::RebalanceStatus {
    wire::RebalanceStatus {
        requested: rebalance.requested_at.is_some(),
        moving: rebalance.current.is_some(),
        moved_tasks: rebalance.moved,
        failure: rebalance
            .failure
            .as_ref()
            .map(|failure| failure.reason.clone())
            .unwrap_or_default(),
    }
}

fn note(note: &Note) -> wire::AutomationNote {
    wire::AutomationNote {
        at: rfc3339(note.at),
        text: note.text.clone(),
        is_problem: note.is_problem,
    }
}

fn update_status(status: &UpdateStatus) -> wire::UpdateStatus {
    wire::UpdateStatus {
        state: status.state.mirror(),
        started_at: rfc3339(status.started_at),
        completed_at: status.completed_at.map(rfc3339),
        message: status.message.clone(),
    }
}
