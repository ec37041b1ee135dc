//! Extensions to Docker's API for updates: plans, the versions of a spec, steering, and the runs of scheduled jobs.

use super::services::{complete, generated_name, network_names};
use crate::cluster::{self, ask};
use crate::convert::{local_network, network_in, secret, service_in, service_out, spec_diff};
use crate::error::{ApiError, ApiResult};
use crate::fields::Fields;
use crate::json::Json;
use crate::request::{JsonBody, Params};
use crate::routing::{get, post};
use crate::state::Api;
use crate::time::rfc3339;
use axum::Router;
use axum::extract::{Path, State};
use axum::response::IntoResponse;
use http::StatusCode;
use serde_json::{Value, json};
use shoal_engine::Driver;
use shoal_model::control::request::{
    CreateNetwork, CreateSecret, CreateService, GetService, ListSecrets, PlanChanges, SteerService,
};
use shoal_model::control::{ServicePlan, Steering};
use shoal_model::history::{SpecVersion, restored};
use shoal_model::network::NetworkSpec;
use shoal_model::secret::SecretKind;
use shoal_model::{NetworkId, SecretId, Service, ServiceId};
use std::collections::BTreeMap;

type NetworkNames = [(NetworkId, NetworkSpec)];

pub(super) fn routes() -> Router<Api> {
    Router::new()
        .route("/shoal/v1/plan", post(plan))
        .route("/shoal/v1/services/{id}/history", get(history))
        .route("/shoal/v1/services/{id}/diff", get(diff))
        .route("/shoal/v1/services/{id}/rollout", post(steer))
        .route("/shoal/v1/services/{id}/runs", get(runs).merge(post(run)))
}

/// The body is described in docs/reference/updates.md.
async fn plan(State(api): State<Api>, JsonBody(mut body): JsonBody) -> ApiResult {
    let mut request = PlanChanges::default();
    let mut networks = network_names(&api).await?;
    for fields in body.objects("Networks")? {
        let spec = Box::new(read_network(fields)?);
        if networks.iter().all(|(_, known)| known.name != spec.name) {
            let id = NetworkId::from_bits(rand::random());
            networks.push((id, NetworkSpec::clone(&spec)));
            request.networks.push(CreateNetwork { id, spec });
        }
    }
    let secrets = read_secrets(&api, &mut body, &mut request).await?;
    let present = cluster::services(&api).await?;
    for fields in body.objects("Services")? {
        let mut read = service_in::service_spec(fields)?;
        if let Some(stored) = present.iter().find(|it| it.service.spec.name == read.name()) {
            read.keep_replicas_of(&stored.service.spec);
        }
        let mut spec = Box::new(complete(&api, read.resolve(&networks)?).await?);
        for used in spec.task.container.secrets.iter_mut().filter(|it| it.id == SecretId::MIN) {
            let missing = || ApiError::not_found(format!("{} not found: {}", used.kind, used.name));
            used.id = *secrets.get(&(used.kind, used.name.clone())).ok_or_else(missing)?;
        }
        let id = ServiceId::from_bits(rand::random());
        if spec.name.is_empty() {
            spec.name = generated_name(id);
        }
        request.services.push(CreateService { id, spec });
    }
    for name in body.strings("Remove")? {
        request.remove.push(cluster::service(&api, &name).await?.service.id);
    }
    for name in body.strings("RollBack")? {
        request.roll_back.push(cluster::service(&api, &name).await?.service.id);
    }
    request.spared = service_ids(&mut body, "Spare")?;
    request.newest_secrets = service_ids(&mut body, "NewestSecrets")?;
    request.roll_back_to = body.opt_int("RollBackTo")?;
    if request.roll_back_to.is_some() && request.roll_back.is_empty() {
        return Err(body.error("RollBackTo", "name the service in `RollBack`"));
    }
    let warnings = body.warnings();
    body.done()?;
    let plans = ask(&api, request).await?;
    let mut plans: Vec<_> = plans.iter().map(|plan| write_plan(plan, &networks)).collect();
    plans.sort_by_cached_key(|plan| plan["Name"].as_str().map(str::to_owned));
    Ok(Json(json!({ "Services": plans, "Warnings": warnings.take() })).into_response())
}

/// A network of the cluster. It is an overlay unless it names another driver.
fn read_network(mut fields: Fields) -> ApiResult<NetworkSpec> {
    if !fields.has("Driver") {
        return network_in::network_spec(fields);
    }
    match local_network::driver(&mut fields)? {
        Driver::Overlay => network_in::network_spec(fields),
        driver => local_network::for_cluster(local_network::request(driver, fields)?.0),
    }
}

fn service_ids(body: &mut Fields, field: &'static str) -> ApiResult<Vec<ServiceId>> {
    let ids = body.strings(field)?.into_iter();
    ids.map(|id| id.parse().map_err(|err| ApiError::field(field, err))).collect()
}

/// Adds the body's secrets and configs to the request. Returns the ids of all that there will be.
async fn read_secrets(
    api: &Api,
    body: &mut Fields,
    request: &mut PlanChanges,
) -> ApiResult<BTreeMap<(SecretKind, String), SecretId>> {
    let stored = ask(api, ListSecrets { id: None, config_data: false }).await?.into_iter();
    let mut ids: BTreeMap<_, _> = stored.map(|it| ((it.spec.kind, it.spec.name), it.id)).collect();
    for kind in secret::KINDS {
        for fields in body.objects(&format!("{}s", kind.field()))? {
            let (spec, data) = secret::read(kind, fields)?;
            let fresh = SecretId::from_bits(rand::random());
            let id = *ids.entry((kind, spec.name.clone())).or_insert(fresh);
            request.secrets.push(CreateSecret { id, spec, data });
        }
    }
    Ok(ids)
}

fn write_plan(plan: &ServicePlan, networks: &NetworkNames) -> Value {
    let (before, after) = (plan.before.as_ref(), plan.after.as_ref());
    let changes = after.map(|after| spec_diff::changes(before, after, networks));
    let action = match (before, after) {
        (None, _) => "create",
        (_, None) => "remove",
        _ if before == after => "none",
        _ => "update",
    };
    let tasks = plan.tasks.iter().map(|task| {
        let refusals = task.refusals.iter().map(|it| json!({ "Reason": it.reason, "Fix": it.fix }));
        json!({
            "Name": task.name,
            "Step": task.step,
            "From": task.from,
            "To": task.to,
            "Refusals": refusals.collect::<Value>(),
        })
    });
    json!({
        "Name": after.or(before).map(|spec| &spec.name),
        "Action": action,
        "Changes": changes.unwrap_or_default(),
        "Tasks": tasks.collect::<Value>(),
        "UnlistedTasks": plan.unlisted,
        "KeptTasks": plan.kept,
        "ServingMin": after.filter(|it| it.job.is_none()).and(before).map(|_| plan.serving_min),
        "WaitSeconds": plan.waits_s,
        "NextRun": plan.next_run.map(rfc3339),
        "StartsRun": plan.starts_run,
        "Obstacle": plan.obstacle,
        "Unfinished": plan.unfinished,
    })
}

/// With its history and its runs, which a list of services leaves out.
async fn whole_service(api: &Api, text: &str) -> ApiResult<Service> {
    let id = cluster::service(api, text).await?.service.id;
    Ok(ask(api, GetService(id)).await?.service)
}

fn between(old: &SpecVersion, new: &SpecVersion, networks: &NetworkNames) -> Vec<Value> {
    spec_diff::changes(Some(&restored(&old.spec, &new.spec)), &new.spec, networks)
}

/// Oldest first. `Changes` compares a version with the one before, if that is kept.
async fn history(State(api): State<Api>, Path(id): Path<String>) -> ApiResult {
    let versions: Vec<_> = whole_service(&api, &id).await?.versions().collect();
    let networks = network_names(&api).await?;
    let rows = versions.iter().map(|version| {
        let before = versions.iter().find(|it| it.number + 1 == version.number);
        json!({
            "Version": version.number,
            "CreatedAt": rfc3339(version.created_at),
            "Rollout": version.rollout,
            "Spec": service_out::service_spec(&version.spec),
            "Changes": before.map(|before| between(before, version, &networks)),
        })
    });
    Ok(Json(rows.collect::<Value>()).into_response())
}

/// `to` is the current version unless it is given, and `from` the one before `to`.
async fn diff(State(api): State<Api>, Path(id): Path<String>, params: Params) -> ApiResult {
    let service = whole_service(&api, &id).await?;
    let version = |number: u64| {
        let name = &service.spec.name;
        service.versions().find(|version| version.number == number).ok_or_else(|| {
            ApiError::not_found(format!(
                "service `{name}` has no version {number}: `shoal svc history {name}` lists those it keeps"
            ))
        })
    };
    let to = version(params.number("to")?.unwrap_or(service.history.replaced + 1))?;
    let from = version(params.number("from")?.unwrap_or((to.number - 1).max(1)))?;
    Ok(Json(between(&from, &to, &network_names(&api).await?)).into_response())
}

async fn steer(State(api): State<Api>, Path(id): Path<String>, params: Params) -> ApiResult {
    let steering = match (params.get("action"), params.number("to")?) {
        (Some("pause"), None) => Steering::Pause,
        (Some("resume"), None) => Steering::Resume,
        (Some("abort"), None) => Steering::Abort,
        (Some("rollback"), Some(number)) => Steering::RollBackTo(number),
        _ => {
            let reason = "expected pause, resume, abort, or rollback with `to`";
            return Err(ApiError::field("action", reason));
        }
    };
    let id = cluster::service(&api, &id).await?.service.id;
    ask(&api, SteerService { id, steering }).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn runs(State(api): State<Api>, Path(id): Path<String>) -> ApiResult {
    let service = whole_service(&api, &id).await?;
    let Some(schedule) = &service.spec.schedule else {
        let name = &service.spec.name;
        return Err(ApiError::bad_request(format!("service `{name}` has no schedule")));
    };
    let rows = service.runs.log.iter().map(|run| {
        json!({
            "Run": run.number,
            "Due": rfc3339(run.due),
            "Manual": run.request.is_some(),
            "State": run.state,
            "StartedAt": run.started_at.map(rfc3339),
            "EndedAt": run.ended_at.map(rfc3339),
        })
    });
    let next = service.runs.next_due(schedule).map(rfc3339);
    Ok(Json(json!({ "Runs": rows.collect::<Value>(), "Next": next })).into_response())
}

/// Answers with the number of the new run.
async fn run(State(api): State<Api>, Path(id): Path<String>) -> ApiResult {
    let (id, request) = (cluster::service(&api, &id).await?.service.id, rand::random());
    ask(&api, SteerService { id, steering: Steering::Run { request } }).await?;
    let log = ask(&api, GetService(id)).await?.service.runs.log;
    let number = log.iter().find(|run| run.request == Some(request)).map(|run| run.number);
    Ok((StatusCode::CREATED, Json(json!({ "Run": number }))).into_response())
}
