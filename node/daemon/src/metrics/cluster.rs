//! The metrics of the cluster's objects. Only the leader reports them, so that a sum over all nodes
//! counts each object once.

use super::scrape::Scrape;
use prometheus_client::metrics::MetricType::{Counter, Gauge};
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::monitoring::condition::{Condition, Severity};
use shoal_model::primitives::schedule::RunState;
use shoal_model::{Service, Task, TaskState, Timestamp, Volume};
use shoal_rules::conditions::replicas;
use shoal_rules::task::in_rotation;
use shoal_store::State;
use std::collections::BTreeMap;

/// The labels of an object, and the object.
type Row<'a, const N: usize, T> = ([String; N], &'a T);

/// Returns one sample for each row for which `value` returns a number.
fn samples<'a, const N: usize, T>(
    rows: &'a [Row<'_, N, T>],
    value: impl Fn(&T) -> Option<u64>,
) -> Vec<([&'a str; N], u64)> {
    let sample =
        |(labels, it): &'a Row<'_, N, T>| Some((labels.each_ref().map(String::as_str), value(it)?));
    rows.iter().filter_map(sample).collect()
}

fn seconds(at: Timestamp) -> u64 {
    at.since(Timestamp(0)).as_secs()
}

/// Writes the conditions without their reasons, because the metrics are served without
/// authentication.
pub(super) fn write_conditions(conditions: &[Condition], out: &mut Scrape) {
    let labels = |condition: &Condition| {
        let words = [
            condition.kind.as_str(),
            condition.severity.as_str(),
            condition.subject.kind(),
            &condition.name,
        ];
        let [kind, severity, subject, name] = words.map(str::to_owned);
        [
            kind,
            severity,
            subject,
            name,
            condition.subject.to_string(),
            condition.stack.clone().unwrap_or_default(),
        ]
    };
    let rows: Vec<_> = conditions.iter().map(|condition| (labels(condition), condition)).collect();
    let names = ["kind", "severity", "subject", "name", "id", "stack"];
    let help = "1 for each active condition.";
    out.family(Gauge, "shoal_condition", help, names, samples(&rows, |_| Some(1)));
    let counts = [Severity::Notice, Severity::Warning, Severity::Critical].map(|severity| {
        (
            [severity.as_str()],
            conditions.iter().filter(|condition| condition.severity == severity).count() as u64,
        )
    });
    out.family(Gauge, "shoal_conditions", "Conditions by severity.", ["severity"], counts);
}

pub(super) fn write(state: &State, out: &mut Scrape) {
    write_nodes(state, out);
    write_services(state, out);
    write_tasks(state, out);
    write_routes(state, out);
    write_volumes(state, out);
}

fn write_nodes(state: &State, out: &mut Scrape) {
    let rows = Vec::from_iter(state.nodes().map(|it| {
        let role = if it.manager.is_some() { "manager" } else { "worker" };
        let availability = it.spec.availability.as_str();
        ([it.display_name(), it.id.to_string(), role.to_owned(), availability.to_owned()], &**it)
    }));
    let names = ["node", "id", "role", "availability"];
    let help = "1 unless the node is down.";
    out.family(
        Gauge,
        "shoal_node_up",
        help,
        names,
        samples(&rows, |it| Some((!it.is_down()).into())),
    );
}

fn write_services(state: &State, out: &mut Scrape) {
    let rows = Vec::from_iter(state.services().filter(|it| !it.pending_delete).map(|it| {
        let stack = it.spec.labels.get(STACK_LABEL).cloned().unwrap_or_default();
        ([it.spec.name.clone(), stack], &**it)
    }));
    let mut gauge = |name: &str, help: &str, value: &dyn Fn(&Service) -> Option<u64>| {
        out.family(Gauge, name, help, ["service", "stack"], samples(&rows, value));
    };
    let counts =
        BTreeMap::from_iter(rows.iter().filter_map(|(_, it)| Some((it.id, replicas(state, it)?))));
    gauge("shoal_service_replicas_desired", "Replicas that should serve.", &|it| {
        Some(counts.get(&it.id)?.desired)
    });
    gauge("shoal_service_replicas_ready", "Replicas that serve.", &|it| {
        Some(counts.get(&it.id)?.ready)
    });
    gauge("shoal_service_updating", "1 while an update or a rollback is unfinished.", &|it| {
        let status = it.update_status.as_ref();
        Some(
            status
                .is_some_and(|status| status.state.is_moving() || status.state.is_paused())
                .into(),
        )
    });
    gauge("shoal_job_running", "1 while a scheduled job is running.", &|it| {
        it.spec.schedule.as_ref().map(|_| (!it.is_idle()).into())
    });
    let ended = |it: &Service, how| it.runs.find(how)?.ended_at.map(seconds);
    gauge("shoal_job_last_success_timestamp_seconds", "When a run last completed.", &|it| {
        ended(it, RunState::Completed)
    });
    gauge("shoal_job_last_failure_timestamp_seconds", "When a run last failed.", &|it| {
        ended(it, RunState::Failed)
    });
}

fn write_tasks(state: &State, out: &mut Scrape) {
    let is_live =
        |task: &&Task| task.desired <= TaskState::Running && !task.status.state.is_terminal();
    let rows = Vec::from_iter(state.tasks().map(|it| &**it).filter(is_live).map(|it| {
        let node = it.node_id.map(|id| state.node_name(id)).unwrap_or_default();
        ([it.service_name.clone(), it.name(), it.id.to_string(), node], it)
    }));
    let names = ["service", "task", "id", "node"];
    let ready = samples(&rows, |it| Some(in_rotation(state, it).into()));
    out.family(Gauge, "shoal_task_ready", "1 if the task receives connections.", names, ready);
    let restarts = samples(&rows, |it| Some(it.status.restarts.into()));
    out.family(
        Counter,
        "shoal_task_restarts",
        "Restarts of the task by its node.",
        names,
        restarts,
    );
}

fn write_routes(state: &State, out: &mut Scrape) {
    let routes = state
        .routes()
        .map(|it| ([it.spec.key.to_string(), it.service.spec.name.clone()], it.service));
    let rows: Vec<_> = routes.collect();
    let ready = samples(&rows, |service| {
        Some(state.tasks_by_service(service.id).filter(|task| in_rotation(state, task)).count()
            as u64)
    });
    let help = "Tasks that receive the route's requests.";
    out.family(Gauge, "shoal_route_ready_tasks", help, ["route", "service"], ready);
    let ends = state.certificates().filter_map(|certificate| {
        Some(([certificate.name.as_str()], seconds(certificate.served()?.not_after)))
    });
    let help = "When the served certificate expires.";
    out.family(Gauge, "shoal_certificate_expiry_timestamp_seconds", help, ["host"], ends);
}

fn write_volumes(state: &State, out: &mut Scrape) {
    let labels = |volume: &Volume| {
        [volume.name.clone(), volume.id.to_string(), state.node_name(volume.node_id)]
    };
    let rows = Vec::from_iter(state.volumes().map(|it| (labels(it), &**it)));
    let mut gauge = |name: &str, help: &str, value: &dyn Fn(&Volume) -> Option<u64>| {
        out.family(Gauge, name, help, ["volume", "id", "node"], samples(&rows, value));
    };
    gauge("shoal_volume_size_bytes", "Size of the volume at the last measurement.", &|it| {
        it.status.size_bytes
    });
    gauge("shoal_volume_backup_timestamp_seconds", "When the last backup was finished.", &|it| {
        Some(seconds(it.status.backups.last_success.as_ref()?.at))
    });
    gauge("shoal_volume_copies", "Whole standby copies.", &|it| {
        it.policy.copies.as_ref().map(|_| it.whole_copies().count() as u64)
    });
    gauge("shoal_volume_copy_timestamp_seconds", "The time of the newest standby copy.", &|it| {
        it.whole_copies().map(|(_, at)| seconds(at)).max()
    });
    if let Some(backup) = state.cluster().and_then(|cluster| cluster.backups.last_success.as_ref())
    {
        let help = "When the last backup of the cluster's state was finished.";
        out.gauge("shoal_cluster_backup_timestamp_seconds", help, seconds(backup.at));
    }
    if let Some(at) = state.cluster().and_then(|cluster| cluster.restore_tests.proved_at) {
        let help = "When a backup of the cluster's state was last verified by a restore test.";
        out.gauge("shoal_cluster_rehearsal_timestamp_seconds", help, seconds(at));
    }
}
