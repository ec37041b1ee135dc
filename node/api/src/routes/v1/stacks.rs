//! Routes for stacks and the progress of services. The leader makes all decisions. This module only
//! converts requests, and sends them in batches.

use super::binds;
use super::rollouts::write_plan;
use crate::body::{BodyPath, Dialect, Typed};
use crate::caller::Permission::{Read, ReadSensitive, Write};
use crate::cluster::{self, ask};
use crate::convert::mirror::Mirror as _;
use crate::convert::{local_network, secret, service_spec, stack_out, variables};
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1, v1_raw};
use crate::error::{ApiError, ApiResult};
use crate::json::Json;
use crate::repositories::BackupSearch;
use crate::routes::docker::services::{
    checked_registry_auth, complete, local_warnings, network_names,
};
use crate::state::Api;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::IntoResponse;
use http::StatusCode;
use shoal_model::access::Role;
use shoal_model::cluster::Redacted;
use shoal_model::control::request::{
    AbortStack, DeployStack, FailDeployment, GetProgress, GetStack, GetStackBasis, GetStackVersion,
    ListLockedStacks, ListPreviews, ListRoutes, ListStacks, PromoteStack, RemoveStack,
    RollBackStack, StageStack, TearDownStack,
};
use shoal_model::control::{Deployed, PlannedChange, RouteState, ServiceView, SparedService};
use shoal_model::route::probe::{self, ProbeRoutes, RouteResponses};
use shoal_model::secret::{OnChange, SecretKind, SecretSpec};
use shoal_model::spec::NodeNetwork;
use shoal_model::stack::release::{BUILD_LOG_BYTES_MAX, Release, log_tail};
use shoal_model::stack::{
    self, Condition, Content, Dependency, DeployOptions, Item, Loss, SecretData, StackNetwork,
    StackSecret, StackService,
};
use shoal_model::volume::earlier::EarlierLists;
use shoal_model::{DeploymentId, Labels, NetworkId, NetworkSpec};
use shoal_wire::v1::progress::{PROGRESS, Progress};
use shoal_wire::v1::stack as wire;
use std::collections::BTreeSet;

/// The maximum number of nodes that are asked for probes, one after the other, until one of them
/// has a proxy.
const PROBING_NODES_MAX: usize = 20;

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1(&wire::STACKS, Read.viewer(), list),
        v1(&wire::PREVIEWS, Read.viewer(), previews),
        v1(&wire::LOCKED_STACKS, ReadSensitive.deployer(), locked_stacks),
        // `PROGRESS` and `STATUS` need `ReadSensitive`, because they have the error texts of tasks,
        // which may quote variables and commands.
        v1(&PROGRESS, ReadSensitive.viewer(), progress),
        v1(&wire::STATUS, ReadSensitive.viewer(), status),
        v1(&wire::BASIS, ReadSensitive.deployer(), basis),
        v1(&wire::PROBE_ROUTES, Write.deployer(), probe_routes),
        v1(&wire::CONTENT, ReadSensitive.deployer(), content),
        // A build may print whatever it was given, such as a token in an argument, so reading its
        // log needs `Write`.
        v1(&wire::BUILD_LOG, Write.deployer(), build_log),
        v1_raw(&wire::DEPLOY, Write.deployer(), deploy),
        v1(&wire::ROLL_BACK, Write.deployer(), roll_back),
        v1(&wire::PROMOTE, Write.deployer(), promote),
        v1(&wire::ABORT, Write.deployer(), abort),
        v1(&wire::FAIL, Write.deployer(), fail),
        v1(&wire::FORGET, Write.deployer(), forget),
    ]
}

async fn list(api: Api, _: V1) -> ApiResult<Vec<wire::StackSummary>> {
    Ok(ask(&api, ListStacks).await?.into_iter().map(stack_out::summary).collect())
}

async fn previews(api: Api, _: V1) -> ApiResult<Vec<wire::Preview>> {
    let all = ask(&api, ListPreviews).await?.into_iter().map(|preview| wire::Preview {
        name: preview.name,
        expires_at: preview.expiry.at.rfc3339(),
        removing: preview.expiry.is_removing,
    });
    Ok(all.collect())
}

async fn locked_stacks(api: Api, _: V1) -> ApiResult<Vec<wire::LockedStack>> {
    let all = ask(&api, ListLockedStacks).await?.into_iter();
    Ok(all.map(|stack| wire::LockedStack { name: stack.name, reason: stack.reason }).collect())
}

async fn progress(api: Api, call: V1) -> ApiResult<Progress> {
    let service = cluster::service(&api, &call.name).await?.service;
    Ok(stack_out::progress_of(&service, ask(&api, GetProgress(service.id)).await?))
}

async fn status(api: Api, call: V1) -> ApiResult<wire::StackStatus> {
    Ok(stack_out::status(ask(&api, GetStack(call.name)).await?))
}

async fn basis(api: Api, call: V1) -> ApiResult<wire::StackBasis> {
    let basis = ask(&api, GetStackBasis(call.name)).await?;
    let dialect = match basis.dialect {
        stack::Dialect::Swarm => wire::Dialect::Swarm,
        stack::Dialect::Compose => wire::Dialect::Compose,
    };
    Ok(wire::StackBasis {
        spread: basis.is_spread,
        many_writers: basis.many_writers,
        path_sources: basis.path_sources,
        dialect,
    })
}

async fn content(api: Api, call: V1<wire::ContentQuery>) -> ApiResult<wire::StackContent> {
    let request = GetStackVersion { name: call.name, number: call.query.version };
    Ok(stack_out::content(ask(&api, request).await?))
}

async fn build_log(api: Api, call: V1<wire::ContentQuery>) -> ApiResult<wire::BuildLog> {
    let request = GetStackVersion { name: call.name, number: call.query.version };
    let items = ask(&api, request).await?;
    let text = items.iter().find_map(Item::build_log).unwrap_or_default();
    Ok(wire::BuildLog { text: text.to_owned() })
}

async fn forget(api: Api, call: V1<wire::ForgetQuery>) -> ApiResult<()> {
    if call.query.ordered == Some(true) {
        ask(&api, TearDownStack(call.name)).await
    } else {
        ask(&api, RemoveStack(call.name)).await
    }
}

async fn probe_routes(api: Api, call: V1) -> ApiResult<Vec<wire::RouteProbe>> {
    api.caller.require_role(Role::Deployer, Some(&call.name))?;
    let (services, mut routes, mut nodes) = tokio::try_join!(
        cluster::services(&api),
        ask(&api, ListRoutes { host: None }),
        cluster::nodes(&api)
    )?;
    let own = services.iter().map(|view| &view.service);
    let own = own.filter(|it| it.stack() == Some(&call.name) && !it.spec.ignores_requests);
    let ids: BTreeSet<_> = own.map(|service| service.id).collect();
    routes.retain(|it| ids.contains(&it.service_id) && it.spec.leads_to_tasks());
    routes.retain(|route| !matches!(route.state, RouteState::Stopped | RouteState::Closed));
    routes.truncate(probe::ROUTES_MAX);
    let served = routes.iter().filter(|route| route.ready_tasks > 0);
    let keys = served.map(|route| route.spec.key.clone()).collect();
    let question = ProbeRoutes { id: rand::random(), routes: keys };
    nodes.retain(|view| !question.routes.is_empty() && !view.node.is_down());
    nodes.sort_by_key(|view| Some(view.node.id) != api.lifecycle.local().node_id);
    let mut responses = RouteResponses::new();
    for view in nodes.iter().take(PROBING_NODES_MAX) {
        if let Ok(Some(answer)) = api.nodes().ask(Some(view.node.id), &question).await {
            responses = answer;
            break;
        }
    }
    let probes = routes.into_iter().filter_map(|route| {
        let has_task = route.ready_tasks > 0;
        Some(wire::RouteProbe {
            status: if has_task { *responses.get(&route.spec.key)? } else { None },
            has_task,
            route: route.spec.key.to_string(),
            service: route.service_name,
            port: route.spec.port,
        })
    });
    Ok(probes.collect())
}

async fn promote(api: Api, call: V1) -> ApiResult<()> {
    ask(&api, PromoteStack(call.name)).await
}

async fn abort(api: Api, call: V1) -> ApiResult<()> {
    ask(&api, AbortStack(call.name)).await
}

async fn fail(api: Api, call: V1<(), wire::DeploymentFailure>) -> ApiResult<()> {
    let wire::DeploymentFailure { deployment_id, reason } = call.body;
    let id = deployment_id.parse().map_err(|err| ApiError::field("DeploymentID", err))?;
    ask(&api, FailDeployment { stack: call.name, id, reason }).await
}

async fn roll_back(api: Api, call: V1<(), wire::RollbackRequest>) -> ApiResult<wire::Deployed> {
    let wire::RollbackRequest { to, options, restore_secrets, include } = call.body;
    let name = call.name;
    let id = DeploymentId::from_bits(rand::random());
    let plan = options.plan;
    let networks = network_names(&api).await?;
    let options = read_options(&options);
    let mut request = RollBackStack {
        name,
        id,
        to,
        options,
        plan,
        restores_secrets: restore_secrets,
        included: include,
        lists: EarlierLists::new(),
    };
    let mut search = BackupSearch::default();
    loop {
        let mut deployed = ask(&api, request.clone()).await?;
        let Some(halt) = deployed.halt.take() else {
            let warnings = binds::warnings(&api, &deployed.binds).await;
            return Ok(answer(request.id, deployed, warnings, &networks));
        };
        search.follow(&api, halt).await?;
        request.lists.clone_from(&search.lists);
        request.id = DeploymentId::from_bits(rand::random());
    }
}

/// Reads the body itself, because a stack may be far larger than any other request.
async fn deploy(State(api): State<Api>, Path(name): Path<String>, body: Body) -> ApiResult {
    let bytes = axum::body::to_bytes(body, wire::DEPLOY_BYTES_MAX).await.map_err(|err| {
        let most = wire::DEPLOY_BYTES_MAX;
        ApiError::bad_request(format!(
            "failed to read the stack (the limit is {most} bytes): {err}"
        ))
    })?;
    let value = serde_json::from_slice(&bytes).map_err(|err| ApiError::field("body", err))?;
    drop(bytes);
    let Typed(mut body, _) = Typed::<wire::DeployRequest>::of(value, Dialect::Shoal)?;
    let follows = Some(&body.follows).filter(|id| !id.is_empty()).map(|id| id.parse());
    let follows = follows.transpose().map_err(|err| ApiError::field("Follows", err))?;
    let options = read_options(&body.options);
    let plan = body.options.plan;
    let dialect = match body.dialect {
        wire::Dialect::Swarm => stack::Dialect::Swarm,
        wire::Dialect::Compose => stack::Dialect::Compose,
    };
    let from_backups = body.restore.clone();
    let release = read_release(body.release.clone());
    let build_log = log_tail(&body.build_log, BUILD_LOG_BYTES_MAX);
    let build_log = (!build_log.is_empty()).then_some(Redacted(build_log));
    let mut reader = Reader {
        api: &api,
        networks: network_names(&api).await?,
        present: cluster::services(&api).await?,
        warnings: Vec::new(),
    };
    let guessed_paths = body.guessed_paths.clone();
    let accepted_losses = body
        .accepted_losses
        .take()
        .map(|all| all.into_iter().map(|loss| (loss.kind.mirror(), loss.service)).collect());
    let (taken, items) = body.variables.take().map(variables::read).unzip();
    let mut items = items.unwrap_or_default();
    items.extend(reader.items(body).await?);
    reader.warnings.extend(review(&api, &items).await?);
    let (pieces, items) = stack::pieces(items);
    let request = DeployStack {
        name,
        id: DeploymentId::from_bits(rand::random()),
        follows,
        staged: 0,
        items,
        options,
        restores: None,
        plan,
        release,
        build_log,
        dialect,
        from_backups,
        lists: EarlierLists::new(),
        guessed_paths,
        variables: taken.map(Box::new),
        spared: Vec::new(),
        accepted_losses,
        volume_sharers: Vec::new(),
    };
    let (id, deployed) = commit(&api, &pieces, request).await?;
    reader.warnings.extend(binds::warnings(&api, &deployed.binds).await);
    Ok(Json(answer(id, deployed, reader.warnings, &reader.networks)).into_response())
}

/// Sends a version to the leader, staging `pieces` as its first items. Repeats this until the
/// leader has all the backup lists that it needs.
async fn commit(
    api: &Api,
    pieces: &[Vec<Item>],
    mut request: DeployStack,
) -> ApiResult<(DeploymentId, Deployed)> {
    let mut search = BackupSearch::default();
    loop {
        let id = request.id;
        let mut staged = 0;
        for items in pieces {
            let name = request.name.clone();
            ask(api, StageStack { name, id, first: staged, items: items.clone() }).await?;
            staged += u32::try_from(items.len()).unwrap_or(0);
        }
        let mut deployed = ask(api, DeployStack { staged, ..request.clone() }).await?;
        let Some(halt) = deployed.halt.take() else { return Ok((id, deployed)) };
        search.follow(api, halt).await?;
        request.lists.clone_from(&search.lists);
        request.id = DeploymentId::from_bits(rand::random());
    }
}

/// The leader's warnings about the services among `items`.
async fn review(api: &Api, items: &[Item]) -> ApiResult<Vec<String>> {
    let names = items.iter().filter_map(|item| Some(item.service()?.spec.name.clone()));
    let names: BTreeSet<_> = names.collect();
    let services = items.iter().filter(|item| item.service().is_some()).cloned();
    let (mut pieces, last) = stack::pieces(services.collect());
    pieces.push(last);
    let mut warnings = Vec::new();
    for services in pieces {
        let change = PlannedChange::Stack { services, names: names.clone() };
        warnings.extend(cluster::review(api, change, false).await?);
    }
    Ok(warnings)
}

fn read_options(options: &wire::DeployOptions) -> DeployOptions {
    let wire::DeployOptions { prune, eager, timeout_ms, canary, expires_after_ms, .. } = *options;
    let ignore_existing_data = options.ignore_existing_data;
    DeployOptions { prune, eager, timeout_ms, canary, expires_after_ms, ignore_existing_data }
}

fn read_release(
    wire::Release { commit, branch, dirty, message, stamps }: wire::Release,
) -> Release {
    Release { commit, branch, is_dirty: dirty, message, stamps }.bounded()
}

fn answer(
    id: DeploymentId,
    deployed: Deployed,
    mut warnings: Vec<String>,
    networks: &[(NetworkId, NetworkSpec)],
) -> wire::Deployed {
    let mut services: Vec<_> =
        deployed.plans.into_iter().map(|plan| write_plan(plan, networks)).collect();
    services.sort_by(|a, b| a.name.cmp(&b.name));
    warnings.extend(deployed.warnings);
    let loss = |Loss { kind, service, text }| wire::Loss { kind: kind.mirror(), service, text };
    let spared = |SparedService { name, reason }| wire::SparedService { name, reason };
    wire::Deployed {
        version: deployed.number,
        deployment_id: id.to_string(),
        restores: deployed.restores,
        warnings,
        changes: deployed.changes.into_iter().map(stack_out::change).collect(),
        services,
        unchanged: deployed.unchanged,
        together: deployed.together,
        restored_volumes: deployed.restored_volumes,
        losses: deployed.losses.into_iter().map(loss).collect(),
        orphans: deployed.orphans,
        spared: deployed.spared.into_iter().map(spared).collect(),
        expires_at: deployed.expires_at.map(|at| at.rfc3339()),
        earlier_expires_at: deployed.earlier_expires_at.map(|at| at.rfc3339()),
    }
}

/// Converts the objects of one request.
struct Reader<'a> {
    api: &'a Api,
    /// The cluster's networks, followed by the stack's new ones.
    networks: Vec<(NetworkId, NetworkSpec)>,
    present: Vec<ServiceView>,
    warnings: Vec<String>,
}

impl Reader<'_> {
    async fn items(&mut self, body: wire::DeployRequest) -> ApiResult<Vec<Item>> {
        let mut items = Item::of_file(&body.file);
        let mut add = |place: String, content: ApiResult<Content>| {
            let placed = |err: ApiError| {
                let colon = if place.is_empty() { "" } else { ": " };
                ApiError::new(err.status(), format!("{place}{colon}{}", err.message()))
            };
            let content = content.map_err(placed)?;
            items.push(Item { place, content });
            ApiResult::Ok(())
        };
        for network in
            body.networks.into_iter().filter(|network| NodeNetwork::named(&network.name).is_none())
        {
            add(network.place.clone(), self.network(network))?;
        }
        let secrets = body.secrets.into_iter().map(|secret| (SecretKind::Secret, secret));
        for (kind, it) in
            secrets.chain(body.configs.into_iter().map(|config| (SecretKind::Config, config)))
        {
            add(it.place.clone(), read_secret(kind, it))?;
        }
        for service in body.services {
            add(service.place.clone(), self.service(service).await)?;
        }
        for name in body.disabled {
            add(String::new(), Ok(Content::Disabled(name)))?;
        }
        Ok(items)
    }

    fn network(&mut self, network: wire::StackNetwork) -> ApiResult<Content> {
        let wire::StackNetwork { name, place, spec } = network;
        let mut known = self.networks.iter();
        let found = known.find(|(id, known)| known.name == name || id.to_string() == name).cloned();
        let Some(spec) = spec else {
            let missing = format!(
                "the external network `{name}` does not exist in the cluster: create it first"
            );
            let (id, spec) = found.ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, missing))?;
            return Ok(Content::Network(Box::new(StackNetwork { id, spec, is_external: true })));
        };
        let at = BodyPath::root(Dialect::Shoal);
        let spec = local_network::cluster_network(spec, &at)?;
        let id = found.as_ref().map_or_else(|| NetworkId::from_bits(rand::random()), |it| it.0);
        if found.is_none() {
            self.warn(&place, at.warnings().take());
            self.networks.push((id, spec.clone()));
        }
        Ok(Content::Network(Box::new(StackNetwork { id, spec, is_external: false })))
    }

    async fn service(&mut self, service: wire::StackService) -> ApiResult<Content> {
        let at = BodyPath::root(Dialect::Shoal);
        let read = service_spec::read(service.spec, &at)?;
        let keeps_replicas = read.lacks_replicas;
        let mut spec = complete(self.api, read.resolve(&self.networks)?).await?;
        if let Some(auth) = &service.registry_auth {
            spec.registry_auth = checked_registry_auth(auth)?;
        }
        let before = self.present.iter().map(|it| &it.service.spec).find(|it| it.name == spec.name);
        at.warnings().extend(local_warnings(self.api, &spec, before).await);
        self.warn(&service.place, at.warnings().take());
        let dependencies = service.depends_on.into_iter().map(|it| Dependency {
            service: it.service,
            condition: match it.condition {
                wire::DependencyCondition::Started => Condition::Started,
                wire::DependencyCondition::Healthy | wire::DependencyCondition::Completed => {
                    Condition::Ready
                }
            },
            required: !it.optional,
            restart: it.restart,
        });
        let dependencies = dependencies.collect();
        let is_built = service.built;
        let service = StackService { spec, keeps_replicas, dependencies, is_built };
        Ok(Content::Service(Box::new(service)))
    }

    fn warn(&mut self, place: &str, warnings: Vec<String>) {
        self.warnings.extend(warnings.iter().map(|text| format!("{place}: {text}")));
    }
}

fn read_secret(kind: SecretKind, secret: wire::StackSecret) -> ApiResult<Content> {
    let (spec, data) = match secret.spec {
        Some(spec) => {
            let has_data = spec.data.is_some();
            let (spec, data) = secret::read(kind, spec, &BodyPath::root(Dialect::Shoal))?;
            (*spec, if has_data { SecretData::New(data) } else { SecretData::Unknown })
        }
        None => {
            let name = secret.name;
            let labels = Labels::new();
            let on_change = OnChange::Restart;
            (SecretSpec { kind, name, labels, templated: false, on_change }, SecretData::External)
        }
    };
    Ok(Content::Secret(Box::new(StackSecret { spec, data })))
}
