//! The service `Control`: jobs, their progress and their history.

use super::export::{Export, export};
use super::job::{Attributes, BuildRequest, Job, Solved, Typed};
use super::state::Service;
use super::{frontend, gateway, llb, solve};
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use shoal_buildkit::grpc::{CHUNK_BYTES, Call, Result, Status, bridge, header};
use shoal_buildkit::names::SESSION_HEADER;
use shoal_buildkit::proto::control::types::{BuildkitVersion, WorkerRecord};
use shoal_buildkit::proto::control::{
    BuildHistoryEvent, BuildHistoryEventType, BuildHistoryRequest, CacheOptionsEntry, InfoResponse,
    ListWorkersResponse, SolveRequest, SolveResponse, StatusRequest, UpdateBuildHistoryRequest,
    UpdateBuildHistoryResponse,
};
use shoal_buildkit::proto::pb;
use shoal_image::machine_platform;
use shoal_model::spec::Platform;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// The BuildKit release whose protocol is implemented here. Clients check it before they use newer
/// options.
const BUILDKIT_VERSION: &str = "v0.32.2";

/// Handles a call to `moby.buildkit.v1.Control`. `DiskUsage` and `Prune` are implemented in the API
/// instead, which shares their code with `POST /build/prune`.
pub fn answer<'a>(
    service: &'a Service,
    method: &'a str,
    mut call: Call,
) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let cancel = call.cancel.clone();
        match method {
            "Session" => session(service, call).await,
            "Solve" => {
                let request = call.input.one().await?;
                call.output.send(Box::pin(solve(service, request, &call)).await?).await
            }
            "ListWorkers" => {
                call.input.one::<()>().await?;
                call.output.send(ListWorkersResponse { record: vec![worker(service)] }).await
            }
            "Info" => {
                call.input.one::<()>().await?;
                call.output.send(InfoResponse { buildkit_version: Some(version(service)) }).await
            }
            "UpdateBuildHistory" => {
                let response = update_history(service, call.input.one().await?).await?;
                call.output.send(response).await
            }
            "Status" => cancel.run_until_cancelled(follow(service, call)).await.unwrap_or(Ok(())),
            "ListenBuildHistory" => {
                cancel.run_until_cancelled(list_history(service, call)).await.unwrap_or(Ok(()))
            }
            _ => Err(Status::unsupported(format!("unknown method `{method}`"))),
        }
    })
}

/// Hosts a session that uses this call's stream as its connection.
async fn session(service: &Service, call: Call) -> Result<()> {
    let (near, far) = tokio::io::duplex(2 * CHUNK_BYTES);
    let id = header(&call.headers, SESSION_HEADER);
    let hosting = service.host_session(id, Box::new(near), &call.cancel);
    let carrying = call.cancel.run_until_cancelled(bridge(Box::new(far), call.output, call.input));
    tokio::join!(hosting, carrying).0
}

async fn solve(service: &Service, request: SolveRequest, call: &Call) -> Result<SolveResponse> {
    let job = Job::new(request.r#ref.clone(), build_request(&request), call.cancel.child_token());
    service.jobs.insert(&job.id, Arc::clone(&job))?;
    let outcome = carry_out(service, &job, request).await;
    service.finish(&job, outcome.clone());
    Ok(SolveResponse { exporter_response: outcome?.into_iter().collect() })
}

fn build_request(request: &SolveRequest) -> BuildRequest {
    let typed = |kind: &str, attributes: &HashMap<String, String>| -> Typed {
        (kind.to_owned(), attributes.clone().into_iter().collect())
    };
    let caches =
        |all: &[CacheOptionsEntry]| all.iter().map(|one| typed(&one.r#type, &one.attrs)).collect();
    let mut exporters: Vec<_> =
        request.exporters.iter().map(|one| typed(&one.r#type, &one.attrs)).collect();
    if exporters.is_empty() && !request.exporter_deprecated.is_empty() {
        exporters.push(typed(&request.exporter_deprecated, &request.exporter_attrs_deprecated));
    }
    let cache = request.cache.as_ref();
    BuildRequest {
        session: request.session.clone(),
        attributes: request.frontend_attrs.clone().into_iter().collect(),
        exporters,
        cache_exports: cache.map_or_else(Vec::new, |cache| caches(&cache.exports)),
        cache_imports: cache.map_or_else(Vec::new, |cache| caches(&cache.imports)),
        entitlements: request.entitlements.clone(),
        credentials: BTreeMap::new(),
        has_policy: !request.source_policy_session.is_empty(),
        is_internal: request.internal,
    }
}

async fn carry_out(service: &Service, job: &Arc<Job>, request: SolveRequest) -> Result<Attributes> {
    if request.definition.is_some_and(|definition| !definition.def.is_empty()) {
        return Err(llb::refusal());
    }
    if request.source_policy.is_some_and(|policy| !policy.rules.is_empty()) || request.proxy_network
    {
        return Err(Status::unsupported(
            "source policy rules for the daemon, and network proxies, are not supported",
        ));
    }
    let attributes = &job.request.attributes;
    let has_exports = !Export::all(&job.request)?.is_empty();
    let solved = if request.frontend.is_empty() {
        let returned = job.unless_cancelled(async { job.returned.wait().await.clone() }).await?;
        returned.map(|id| gateway::result(service, &id)).transpose()?
    } else {
        frontend::check_name(&request.frontend, attributes)?;
        let inputs = gateway::inputs(service, request.frontend_inputs)?;
        let wanted = frontend::read(attributes, &job.request, &inputs)?;
        let built = solve::build(service, job, solve::receive(service, job, wanted).await?).await?;
        Some(Arc::new(Solved::Image(Box::new(built))))
    };
    match solved.as_deref() {
        Some(Solved::Image(built)) => {
            let session = solve::session(service, job).await?;
            export(&service.engine, job, session.as_ref(), built).await
        }
        Some(Solved::Files(_)) if has_exports => Err(llb::refusal()),
        _ => Ok(Attributes::new()),
    }
}

async fn follow(service: &Service, mut call: Call) -> Result<()> {
    let request: StatusRequest = call.input.one().await?;
    let mut updates = service.jobs.wait_for(&request.r#ref).await?.updates();
    while let Some(update) = updates.next().await {
        call.output.send_encoded(update).await?;
    }
    Ok(())
}

async fn list_history(service: &Service, mut call: Call) -> Result<()> {
    let BuildHistoryRequest { r#ref: wanted, active_only, early_exit, .. } =
        call.input.one().await?;
    let mut changes = service.jobs.entries.subscribe();
    // For each job, whether it had ended in the previous iteration of the loop.
    let mut known: Option<BTreeMap<String, bool>> = None;
    loop {
        let mut states = BTreeMap::new();
        for job in service.jobs.all() {
            let has_ended = job.has_ended();
            let is_news = known.as_ref().map_or(!(has_ended && active_only), |known| {
                known.get(&job.id) != Some(&has_ended)
            });
            if is_news && !job.request.is_internal && (wanted.is_empty() || wanted == job.id) {
                let kind = if has_ended {
                    BuildHistoryEventType::Complete
                } else {
                    BuildHistoryEventType::Started
                };
                call.output
                    .send(BuildHistoryEvent { r#type: kind.into(), record: Some(job.record()) })
                    .await?;
            }
            states.insert(job.id.clone(), has_ended);
        }
        known = Some(states);
        if early_exit || changes.changed().await.is_err() {
            return Ok(());
        }
    }
}

async fn update_history(
    service: &Service,
    request: UpdateBuildHistoryRequest,
) -> Result<UpdateBuildHistoryResponse> {
    let job = service.jobs.wait_for(&request.r#ref).await?;
    if request.pinned {
        return Err(Status::unsupported("a build can't be pinned: the history is kept in memory"));
    }
    if request.delete && job.has_ended() {
        service.jobs.remove(&job.id);
    }
    Ok(UpdateBuildHistoryResponse {})
}

fn worker(service: &Service) -> WorkerRecord {
    let Platform { os, architecture } = machine_platform();
    let bridge = service.engine.network_find("bridge").ok().flatten();
    let own = bridge.and_then(|bridge| bridge.pools.iter().find_map(|pool| pool.gateway));
    let gateway = service.engine.options().network.host_gateway_ips.first().copied().or(own);
    let labels = [
        // Without this label buildx refuses to export archives and caches.
        ("org.mobyproject.buildkit.worker.snapshotter", "overlayfs".to_owned()),
        ("org.mobyproject.buildkit.worker.executor", "shoal".to_owned()),
        (
            "org.mobyproject.buildkit.worker.moby.host-gateway-ip",
            gateway.map(|ip| ip.to_string()).unwrap_or_default(),
        ),
    ];
    WorkerRecord {
        id: "shoal".to_owned(),
        labels: labels.map(|(key, value)| (key.to_owned(), value)).into(),
        platforms: vec![pb::Platform { architecture, os, ..pb::Platform::default() }],
        buildkit_version: Some(version(service)),
        ..WorkerRecord::default()
    }
}

fn version(service: &Service) -> BuildkitVersion {
    BuildkitVersion {
        package: "shoal".to_owned(),
        version: BUILDKIT_VERSION.to_owned(),
        revision: service.revision.clone(),
        ..BuildkitVersion::default()
    }
}
