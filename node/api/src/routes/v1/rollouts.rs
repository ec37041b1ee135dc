//! Extensions to Docker's API for updates: plans, the versions of a spec, steering, and the runs of
//! scheduled jobs.

use super::shoal::write_refusal;
use crate::body::{BodyPath, Dialect};
use crate::caller::Permission::{Read, ReadSensitive, Write};
use crate::cluster::{self, ask};
use crate::convert::mirror::Mirror as _;
use crate::convert::{local_network, secret, service_spec, spec_diff, traefik};
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult};
use crate::repositories::review_new_volumes;
use crate::routes::docker::services::{
    complete, generated_name, image_volume_warnings, network_names,
};
use crate::state::Api;
use crate::time::rfc3339;
use shoal_model::control::request::{
    CreateNetwork, CreateSecret, CreateService, GetService, ListSecrets, PlanChanges, SteerService,
};
use shoal_model::control::{PlannedTask, ServicePlan, Steering, TaskStep};
use shoal_model::network::NetworkSpec;
use shoal_model::primitives::schedule::Run;
use shoal_model::secret::SecretKind;
use shoal_model::service::history::{Rollout, SpecVersion, restored};
use shoal_model::{NetworkId, SecretId, ServiceId};
use shoal_wire::v1::plan::{self as planned, Change, PLAN, PlanRequest};
use shoal_wire::v1::service as wire;
use std::collections::BTreeMap;

type NetworkNames = [(NetworkId, NetworkSpec)];

pub(super) fn routes() -> Vec<Route> {
    vec![
        // A plan compares the caller's data with that of secrets, and runs the caller's templates
        // on them. That can reveal a secret, so it needs `Write`.
        v1(&PLAN, Write.deployer(), plan),
        v1(&wire::HISTORY, ReadSensitive.viewer(), history),
        v1(&wire::DIFF, ReadSensitive.viewer(), diff),
        v1(&wire::STEER, Write.deployer(), steer),
        v1(&wire::RUNS, Read.viewer(), runs),
        v1(&wire::RUN_NOW, Write.deployer(), run),
    ]
}

async fn plan(api: Api, call: V1<(), PlanRequest>) -> ApiResult<planned::Plan> {
    let body = call.body;
    let at = BodyPath::root(Dialect::Shoal);
    let mut request = PlanChanges::default();
    let mut networks = network_names(&api).await?;
    for spec in at.each("Networks", body.networks, local_network::cluster_network)? {
        if networks.iter().all(|(_, known)| known.name != spec.name) {
            let id = NetworkId::from_bits(rand::random());
            networks.push((id, spec.clone()));
            request.networks.push(CreateNetwork { id, spec: Box::new(spec) });
        }
    }
    let stored = ask(&api, ListSecrets { id: None, config_data: false }).await?.into_iter();
    let mut secrets: BTreeMap<_, _> =
        stored.map(|it| ((it.spec.kind, it.spec.name), it.id)).collect();
    for (kind, specs) in [(SecretKind::Secret, body.secrets), (SecretKind::Config, body.configs)] {
        let field = format!("{}s", kind.field());
        for (spec, data) in at.each(&field, specs, |spec, at| secret::read(kind, spec, at))? {
            let fresh = SecretId::from_bits(rand::random());
            let id = *secrets.entry((kind, spec.name.clone())).or_insert(fresh);
            request.secrets.push(CreateSecret { id, spec, data });
        }
    }
    let present = cluster::services(&api).await?;
    for mut read in at.each("Services", body.services, service_spec::read)? {
        if let Some(stored) = present.iter().find(|it| it.service.spec.name == read.name()) {
            read.keep_replicas_of(&stored.service.spec);
        }
        let mut spec = Box::new(complete(&api, read.resolve(&networks)?).await?);
        for used in
            spec.task.container.secrets.iter_mut().filter(|secret| secret.id == SecretId::MIN)
        {
            let missing = || ApiError::not_found(format!("{} not found: {}", used.kind, used.name));
            used.id = *secrets.get(&(used.kind, used.name.clone())).ok_or_else(missing)?;
        }
        let id = ServiceId::from_bits(rand::random());
        if spec.name.is_empty() {
            spec.name = generated_name(id);
        }
        at.warnings().extend(image_volume_warnings(&api, &spec));
        request.services.push(CreateService { id, spec, is_strict: true });
    }
    for name in body.remove {
        request.remove.push(cluster::service(&api, &name).await?.service.id);
    }
    for name in body.roll_back {
        request.roll_back.push(cluster::service(&api, &name).await?.service.id);
    }
    request.roll_back_to = body.roll_back_to;
    if request.roll_back_to.is_some() && request.roll_back.is_empty() {
        return Err(at.error("RollBackTo", "this field requires a service in `RollBack`"));
    }
    let plans = ask(&api, request).await?;
    at.warnings().extend(plans.iter().flat_map(|plan| plan.warnings.clone()).collect::<Vec<_>>());
    let mut services: Vec<_> = plans.into_iter().map(|plan| write_plan(plan, &networks)).collect();
    services.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(planned::Plan { services, warnings: at.warnings().take() })
}

pub(super) fn write_plan(plan: ServicePlan, networks: &NetworkNames) -> planned::ServicePlan {
    let before = plan.before.as_ref();
    let after = plan.after.as_ref();
    let name = after.or(before).map(|spec| spec.name.clone()).unwrap_or_default();
    let mut changes =
        after.map(|after| spec_diff::changes(before, after, networks)).unwrap_or_default();
    changes
        .extend(plan.label_routes.iter().filter_map(|change| traefik::write_change(change, &name)));
    let task = |task: PlannedTask| planned::PlannedTask {
        name: task.name,
        step: match task.step {
            TaskStep::Start => planned::TaskStep::Start,
            TaskStep::Stop => planned::TaskStep::Stop,
            TaskStep::Replace => planned::TaskStep::Replace,
            TaskStep::Move => planned::TaskStep::Move,
            TaskStep::Wait => planned::TaskStep::Wait,
        },
        from: task.from,
        to: task.to,
        refusals: task.refusals.into_iter().map(write_refusal).collect(),
    };
    planned::ServicePlan {
        name,
        action: match (before, after) {
            (None, _) => planned::Action::Create,
            (_, None) => planned::Action::Remove,
            _ if before == after => planned::Action::None,
            _ => planned::Action::Update,
        },
        changes,
        tasks: plan.tasks.into_iter().map(task).collect(),
        unlisted_tasks: plan.unlisted,
        kept_tasks: plan.kept,
        serving_min: after
            .filter(|after| after.job.is_none())
            .and(before)
            .map(|_| plan.serving_min),
        wait_seconds: plan.waits_s,
        next_run: plan.next_run.map(rfc3339),
        starts_run: plan.starts_run,
        obstacle: plan.obstacle,
        shortage: plan.shortage,
        replica_group: plan.replica_group,
        unfinished: plan.unfinished,
        update_rules: plan.rules.map(crate::convert::service::write_rules),
    }
}

fn between(old: &SpecVersion, new: &SpecVersion, networks: &NetworkNames) -> Vec<Change> {
    spec_diff::changes(Some(&restored(&old.spec, &new.spec)), &new.spec, networks)
}

async fn history(api: Api, call: V1) -> ApiResult<Vec<wire::SpecVersion>> {
    let versions: Vec<_> = cluster::service(&api, &call.name).await?.service.versions().collect();
    let networks = network_names(&api).await?;
    let rows = versions.iter().map(|version| {
        let before = versions.iter().find(|other| other.number + 1 == version.number);
        wire::SpecVersion {
            version: version.shown_number(),
            created_at: rfc3339(version.created_at),
            author: version.author.as_ref().map(ToString::to_string),
            rollout: match version.rollout {
                Rollout::Completed => wire::Rollout::Completed,
                Rollout::Unfinished => wire::Rollout::Unfinished,
                Rollout::Paused => wire::Rollout::Paused,
                Rollout::Failed => wire::Rollout::Failed,
            },
            spec: service_spec::write(&version.spec),
            changes: before.map(|before| between(before, version, &networks)),
        }
    });
    Ok(rows.collect())
}

async fn diff(api: Api, call: V1<wire::DiffQuery>) -> ApiResult<Vec<Change>> {
    let service = cluster::service(&api, &call.name).await?.service;
    let version = |number: u64| {
        let name = &service.spec.name;
        service.version_shown_as(number).ok_or_else(|| {
            ApiError::not_found(format!(
                "service `{name}` has no version {number}: run `shoal svc history {name}` to list \
                 the available versions"
            ))
        })
    };
    let to = version(call.query.to.unwrap_or(service.history.shown_number()))?;
    let from =
        match (call.query.from, service.history.earlier.iter().rfind(|it| it.number < to.number)) {
            (Some(number), _) => version(number)?,
            (None, Some(before)) => before.clone(),
            (None, None) if to.number == 1 => to.clone(),
            (None, None) => version(to.shown_number().saturating_sub(1))?,
        };
    Ok(between(&from, &to, &network_names(&api).await?))
}

async fn steer(api: Api, call: V1<wire::SteerQuery>) -> ApiResult<()> {
    let steering = match (call.query.action, call.query.to) {
        (wire::SteerAction::Pause, None) => Steering::Pause,
        (wire::SteerAction::Resume, None) => Steering::Resume,
        (wire::SteerAction::Abort, None) => Steering::Abort,
        (wire::SteerAction::Promote, None) => Steering::Promote,
        (wire::SteerAction::Rollback, Some(number)) => Steering::RollBackTo(number),
        _ => {
            return Err(ApiError::field(
                "to",
                "required with the action `rollback`, and not allowed with other actions",
            ));
        }
    };
    let id = cluster::service(&api, &call.name).await?.service.id;
    if let Steering::RollBackTo(number) = steering {
        let service = ask(&api, GetService(id)).await?.service;
        if let Some(version) = service.version_shown_as(number) {
            review_new_volumes(&api, &restored(&version.spec, &service.spec)).await?;
        }
    }
    ask(&api, SteerService { id, steering }).await
}

async fn runs(api: Api, call: V1) -> ApiResult<wire::Runs> {
    let service = cluster::service(&api, &call.name).await?.service;
    let Some(schedule) = &service.spec.schedule else {
        let name = &service.spec.name;
        return Err(ApiError::bad_request(format!("service `{name}` has no schedule")));
    };
    let write = |run: &Run| wire::Run {
        run: run.number,
        due: rfc3339(run.due),
        manual: run.request.is_some(),
        state: run.state.mirror(),
        started_at: run.started_at.map(rfc3339),
        ended_at: run.ended_at.map(rfc3339),
    };
    let next = service.runs.next_due(schedule).map(rfc3339);
    Ok(wire::Runs { runs: service.runs.log.iter().map(write).collect(), next })
}

async fn run(api: Api, call: V1) -> ApiResult<wire::NewRun> {
    let id = cluster::service(&api, &call.name).await?.service.id;
    let request = rand::random();
    ask(&api, SteerService { id, steering: Steering::Run { request } }).await?;
    let log = ask(&api, GetService(id)).await?.service.runs.log;
    let run = log.iter().find(|run| run.request == Some(request)).map(|run| run.number);
    Ok(wire::NewRun { run })
}
