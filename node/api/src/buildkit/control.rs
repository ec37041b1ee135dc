//! The service `Control`: jobs, their progress and their history.

use super::export::{Export, export};
use super::job::{Job, Order, Solved, Typed};
use super::{frontend, gateway, llb, solve};
use crate::state::Api;
use futures_util::StreamExt as _;
use shoal_model::spec::Platform;
use shoal_transport::grpc::{CHUNK_BYTES, Call, Result, Status, bridge, header};
use shoal_transport::protobuf::{Attributes, Encoded, Message, message};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) const SESSION_HEADER: &str = "x-docker-expose-session-uuid";
/// The BuildKit release whose protocol is implemented here. Clients check it before they use newer options.
const BUILDKIT_VERSION: &str = "v0.32.2";

pub(crate) async fn answer(api: &Api, method: &str, call: &mut Call) -> Result<()> {
    let request = call.input.one().await?;
    let response = match method {
        "Solve" => Box::pin(solve(api, &request, call)).await?,
        "ListWorkers" => message().put(1, worker(api)),
        "Info" => message().put(1, version(api)),
        "UpdateBuildHistory" => update_history(api, &request).await?,
        "Status" | "ListenBuildHistory" => {
            let following = async {
                match method {
                    "Status" => follow(api, &request, call).await,
                    _ => list_history(api, &request, call).await,
                }
            };
            return call.cancel.run_until_cancelled(following).await.unwrap_or(Ok(()));
        }
        _ => return Err(Status::unsupported(format!("unknown method `{method}`"))),
    };
    call.output.send(response).await
}

/// A session whose connection is this call.
pub(crate) async fn session(api: &Api, call: Call) -> Result<()> {
    let (near, far) = tokio::io::duplex(2 * CHUNK_BYTES);
    let id = header(&call.headers, SESSION_HEADER);
    let hosting = api.buildkit.host_session(id, Box::new(near), &call.cancel);
    let carrying = call.cancel.run_until_cancelled(bridge(Box::new(far), call.output, call.input));
    tokio::join!(hosting, carrying).0
}

async fn solve(api: &Api, request: &Message, call: &Call) -> Result<Encoded> {
    let job = Job::new(request.text(1), order(request)?, call.cancel.child_token());
    api.buildkit.jobs.insert(&job.id, Arc::clone(&job))?;
    let outcome = carry_out(api, &job, request).await;
    api.buildkit.finish(&job, outcome.clone());
    Ok(message().map(1, outcome?))
}

fn order(request: &Message) -> Result<Order> {
    let typed = |within: &Message, field| -> Result<Vec<Typed>> {
        within.messages(field)?.iter().map(|one| Ok((one.text(1), one.map(2)?))).collect()
    };
    let (mut exporters, cache) = (typed(request, 13)?, request.message(8)?);
    if exporters.is_empty() && !request.text(3).is_empty() {
        exporters.push((request.text(3), request.map(4)?));
    }
    Ok(Order {
        session: request.text(5),
        attributes: request.map(7)?,
        exporters,
        cache_exports: typed(&cache, 4)?,
        cache_imports: typed(&cache, 5)?,
        entitlements: request.texts(9),
        credentials: BTreeMap::new(),
        has_policy: !request.text(15).is_empty(),
        is_internal: request.flag(11),
    })
}

async fn carry_out(api: &Api, job: &Arc<Job>, request: &Message) -> Result<Attributes> {
    if request.message(2)?.has(1) {
        return Err(llb::refusal());
    }
    if request.message(12)?.has(2) || request.flag(17) {
        return Err(Status::unsupported(
            "policies with rules for the daemon or a network proxy are not supported",
        ));
    }
    let (name, attributes) = (request.text(6), &job.order.attributes);
    let has_exports = !Export::all(&job.order)?.is_empty();
    let solved = if name.is_empty() {
        let returned = job.unless_cancelled(async { Ok(job.returned.wait().await) }).await?;
        if returned.has(2) {
            return Err(Status::decode(&returned.message(2)?));
        }
        match returned.message(1)?.message(3)?.text(1).as_str() {
            "" => None,
            id => Some(gateway::result(api, id)?),
        }
    } else {
        frontend::check_name(&name, attributes)?;
        let wish = frontend::read(attributes, &job.order, &gateway::inputs(api, request, 10)?)?;
        let built = solve::build(api, job, solve::receive(api, job, wish).await?).await?;
        Some(Arc::new(Solved::Image(Box::new(built))))
    };
    match solved.as_deref() {
        Some(Solved::Image(built)) => {
            let session = solve::session(api, job).await?;
            export(&api.engine, job, session.as_ref(), built).await
        }
        Some(Solved::Files(_)) if has_exports => Err(llb::refusal()),
        _ => Ok(Attributes::new()),
    }
}

async fn follow(api: &Api, request: &Message, call: &Call) -> Result<()> {
    let mut updates = api.buildkit.jobs.wait_for(&request.text(1)).await?.updates();
    while let Some(update) = updates.next().await {
        call.output.send(update).await?;
    }
    Ok(())
}

async fn list_history(api: &Api, request: &Message, call: &Call) -> Result<()> {
    let (wanted, mut changes) = (request.text(2), api.buildkit.jobs.entries.subscribe());
    // Whether each job had ended when it was last looked at.
    let mut known: Option<BTreeMap<String, bool>> = None;
    loop {
        let mut states = BTreeMap::new();
        for job in api.buildkit.jobs.all() {
            let has_ended = job.has_ended();
            let is_news = known.as_ref().map_or(!(has_ended && request.flag(1)), |known| {
                known.get(&job.id) != Some(&has_ended)
            });
            if is_news && !job.order.is_internal && (wanted.is_empty() || wanted == job.id) {
                call.output.send(message().flag(1, has_ended).put(2, job.record())).await?;
            }
            states.insert(job.id.clone(), has_ended);
        }
        known = Some(states);
        if request.flag(3) || changes.changed().await.is_err() {
            return Ok(());
        }
    }
}

async fn update_history(api: &Api, request: &Message) -> Result<Encoded> {
    let job = api.buildkit.jobs.wait_for(&request.text(1)).await?;
    if request.flag(2) {
        return Err(Status::unsupported("a build can't be pinned: the history is kept in memory"));
    }
    if request.flag(3) && job.has_ended() {
        api.buildkit.jobs.remove(&job.id);
    }
    Ok(message())
}

fn worker(api: &Api) -> Encoded {
    let Platform { os, architecture } = Platform::of_this_binary();
    let bridge = api.engine.network_find("bridge").ok().flatten();
    let own = bridge.and_then(|bridge| bridge.pools.iter().find_map(|pool| pool.gateway));
    let gateway = api.engine.options().network.host_gateway_ips.first().copied().or(own);
    let labels = [
        // Without this label buildx refuses to export archives and caches.
        ("org.mobyproject.buildkit.worker.snapshotter", "overlayfs".to_owned()),
        ("org.mobyproject.buildkit.worker.executor", "shoal".to_owned()),
        (
            "org.mobyproject.buildkit.worker.moby.host-gateway-ip",
            gateway.map(|ip| ip.to_string()).unwrap_or_default(),
        ),
    ];
    let platform = message().put(1, architecture).put(2, os);
    message().put(1, "shoal").map(2, labels).put(3, platform).put(5, version(api))
}

fn version(api: &Api) -> Encoded {
    message().put(1, "shoal").put(2, BUILDKIT_VERSION).put(3, &*api.git_commit)
}
