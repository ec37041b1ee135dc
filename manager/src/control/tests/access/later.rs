//! Tests the actions that the leader takes on a deployer's behalf long after the request: releases,
//! rollbacks and promotions.

use super::changes::{run_deployer, update};
use super::matrix::item;
use super::team::{BANK, SHOP, as_dan, with_stacks};
use crate::control::tests::World;
use crate::testing::CountingIds;
use shoal_model::access::allowance::Allowed;
use shoal_model::access::{Actor, Grant, GrantChange, Identity, Role};
use shoal_model::control::request::{
    AbortStack, ChangeAllowance, ChangeGrants, CreateService, DeployStack, RemoveIdentity,
    RemoveService, UpdateService,
};
use shoal_model::network::NetworkAttachment;
use shoal_model::route::RouteSpec;
use shoal_model::route::traffic_poll::Score;
use shoal_model::service::{UpdateState, UpdateStatus};
use shoal_model::spec::{FailureAction, Mount, MountKind, PortConfig, PublishMode};
use shoal_model::stack::{
    Condition, Content, Dependency, Fate, Member, Stack, StackPart, Stage, StayReason,
};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{NetworkId, ServiceId, ServiceMode, ServiceSpec, Timestamp};
use shoal_rules::release_analysis::AnalysisResult;
use shoal_rules::{Moment, orchestrator};
use shoal_store::consensus::Consensus as _;

const APP: ServiceId = ServiceId::from_bits(7);
const HOST_IS_TAKEN: &str = "another stack uses its host name";
const LOCKED: &str = "only admins can change or enter stack `shop`";
const AUTHOR_IS_GONE: &str = "no longer a deployer of stack `shop`";

/// An event that occurs between a deployer's request and its effect.
#[derive(Debug, Clone, Copy)]
enum Meanwhile {
    Nothing,
    TokenExpires,
    AuthorIsRemoved,
    RoleIsRevoked,
    HostIsRevoked,
    HostIsTaken,
    PortIsTaken,
    AliasIsTaken,
    BindIsDisallowed,
    StackIsLocked,
}

impl Meanwhile {
    async fn happen(self, world: &World) {
        let revoke = async |hosts| {
            let change =
                GrantChange::Remove { role: None, stacks: Vec::new(), hosts, ports: Vec::new() };
            world.ask(ChangeGrants { name: "dan".to_owned(), change }).await.unwrap();
        };
        let mut other = BANK.service(8, "other");
        match self {
            Self::Nothing => {}
            Self::TokenExpires => {
                let dan = world.store.view().identity_by_name("dan").unwrap().clone();
                let expired = Identity { expires_at: Some(Timestamp(1)), ..dan };
                write(world, Object::Identity(Box::new(expired))).await;
                as_dan(world, RemoveService(APP)).await.unwrap_err();
            }
            Self::AuthorIsRemoved => {
                let removal = RemoveIdentity { name: "dan".to_owned(), only_token: true };
                world.ask(removal).await.unwrap();
            }
            Self::RoleIsRevoked => revoke(Vec::new()).await,
            Self::HostIsRevoked => revoke(vec!["*.shop.test".parse().unwrap()]).await,
            Self::HostIsTaken => other.spec.routes.push(route("pay.shop.test")),
            Self::PortIsTaken => other.spec.endpoint.ports.push(port()),
            Self::AliasIsTaken => other.spec.task.networks = vec![in_banks_network()],
            Self::BindIsDisallowed => drop(disallow(world, bind()).await),
            Self::StackIsLocked => {
                other = SHOP.service(8, "agent");
                other.spec.task.container.privileged = true;
            }
        }
        world.ask(other).await.unwrap();
    }
}

#[tokio::test]
async fn a_waiting_service_is_released_only_if_its_author_could_still_ask_for_it() {
    for (meanwhile, refusal) in [
        (Meanwhile::Nothing, None),
        (Meanwhile::TokenExpires, None),
        (Meanwhile::AuthorIsRemoved, Some(AUTHOR_IS_GONE)),
        (Meanwhile::RoleIsRevoked, Some(AUTHOR_IS_GONE)),
        (Meanwhile::HostIsRevoked, Some("needs a grant of the host name")),
        (Meanwhile::HostIsTaken, Some(HOST_IS_TAKEN)),
        (Meanwhile::PortIsTaken, Some("another stack publishes port 8500")),
        (Meanwhile::AliasIsTaken, Some("another stack already uses the name `app`")),
        (Meanwhile::BindIsDisallowed, Some("may not write the host path `/srv/shop`")),
        (Meanwhile::StackIsLocked, Some(LOCKED)),
    ] {
        let world = team().await;
        as_dan(&world, behind_gate(claiming())).await.unwrap();
        run_deployer(&world).await;
        assert_eq!(member(&world, "shop_app").stage, Stage::Waiting);
        meanwhile.happen(&world).await;
        open_gate(&world).await;
        let exists = world.store.view().service_by_name("shop_app").is_some();
        let stage = member(&world, "shop_app").stage;
        assert_eq!(exists, refusal.is_none(), "{meanwhile:?}: {stage:?}");
        if let Some(words) = refusal {
            let says_why = matches!(&stage, Stage::Skipped(why)
                if why.contains(words) && why.ends_with("deploy again"));
            assert!(says_why, "{meanwhile:?}: {stage:?}");
        }
    }
}

#[tokio::test]
async fn an_admins_waiting_service_is_released_whatever_has_happened() {
    let world = team().await;
    world.ask(behind_gate(claiming())).await.unwrap();
    run_deployer(&world).await;
    Meanwhile::HostIsTaken.happen(&world).await;
    disallow(&world, bind()).await;
    open_gate(&world).await;
    assert!(world.store.view().service_by_name("shop_app").is_some());
}

#[tokio::test]
async fn a_waiting_service_gets_no_image_whose_allowance_was_taken_away() {
    let world = team().await;
    let image = || Allowed::Image("reg.test/app".to_owned());
    allow(&world, image()).await;
    let mut spec = app();
    spec.task.container.image = "reg.test/app:1".to_owned();
    as_dan(&world, behind_gate(spec)).await.unwrap();
    // This manager asks no registry, so the digest is put in as if one had confirmed it.
    let state = world.store.view();
    let id = state.stack_by_name("shop").unwrap().current.deployment_id;
    let mut part = StackPart::clone(state.stack_part(id, 1).unwrap());
    let Content::Service(service) = &mut part.item.content else { panic!("{part:?}") };
    service.spec.task.container.image = format!("reg.test/app:1@sha256:{}", "a".repeat(64));
    write(&world, Object::StackPart(Box::new(part))).await;
    run_deployer(&world).await;
    let warnings = disallow(&world, image()).await.concat();
    assert!(warnings.contains("pending deployment of service `shop_app`"), "{warnings}");
    open_gate(&world).await;
    let stage = member(&world, "shop_app").stage;
    assert!(
        matches!(&stage, Stage::Skipped(why) if why.contains("no longer allowed")),
        "{stage:?}"
    );
}

#[tokio::test]
async fn a_route_that_an_admin_has_given_moves_between_the_services_of_a_deployment() {
    let world = team().await;
    let given = || vec![route("given.test")];
    let spec = Box::new(ServiceSpec { routes: given(), ..app() });
    world.ask(CreateService { id: APP, spec, is_strict: false }).await.unwrap();
    let mut request = behind_gate(ServiceSpec { routes: given(), ..SHOP.spec("heir") });
    request.items.insert(1, item(app()));
    as_dan(&world, request).await.unwrap();
    run_deployer(&world).await;
    assert!(world.store.view().service(APP).unwrap().spec.routes.is_empty());
    open_gate(&world).await;
    assert_eq!(member(&world, "shop_heir").stage, Stage::Released);
}

#[tokio::test]
async fn a_failed_update_rolls_back_unless_that_brings_what_a_deployer_may_not_have() {
    for (meanwhile, refusal) in [
        (Meanwhile::Nothing, None),
        (Meanwhile::AuthorIsRemoved, None),
        (Meanwhile::HostIsRevoked, None),
        (Meanwhile::HostIsTaken, Some(HOST_IS_TAKEN)),
        (Meanwhile::AliasIsTaken, Some("another stack already uses the name `app`")),
        (Meanwhile::BindIsDisallowed, Some("may not write the host path `/srv/shop`")),
        (Meanwhile::StackIsLocked, Some(LOCKED)),
    ] {
        let world = giving_up_claims().await;
        meanwhile.happen(&world).await;
        let status = evaluate(&world, AnalysisResult::Failed(Score::default())).await;
        let is_back = world.store.view().service(APP).unwrap().spec.routes == claiming().routes;
        assert_eq!(is_back, refusal.is_none(), "{meanwhile:?}: {status:?}");
        if let Some(words) = refusal {
            assert_eq!(status.state, UpdateState::Paused);
            assert!(status.message.contains(words), "{meanwhile:?}: {status:?}");
            assert!(status.message.ends_with("if the stack is locked)"), "{status:?}");
        }
    }
}

#[tokio::test]
async fn a_later_version_does_not_hide_that_a_deployer_has_given_a_route_up() {
    for padding in [0, 70_000] {
        let world = giving_up_claims().await;
        let pad = |spec: &mut ServiceSpec| spec.task.container.args = vec!["x".repeat(padding)];
        // With padding, the new version displaces the previous one from the history, and is too
        // large to be kept there itself.
        as_dan(&world, update(&world, APP, pad)).await.unwrap();
        Meanwhile::HostIsTaken.happen(&world).await;
        update_as_root(&world, |spec| spec.task.force_update = 1).await;
        let status = evaluate(&world, AnalysisResult::Failed(Score::default())).await;
        assert!(status.message.contains(HOST_IS_TAKEN), "{padding}: {status:?}");
    }
}

#[tokio::test]
async fn an_admins_update_of_a_deployers_service_rolls_back_as_ever() {
    let world = team().await;
    as_dan(&world, CreateService { id: APP, spec: Box::new(claiming()), is_strict: false })
        .await
        .unwrap();
    let privileged = |spec: &mut ServiceSpec| {
        *spec = app();
        spec.task.container.privileged = true;
    };
    update_as_root(&world, privileged).await;
    Meanwhile::HostIsTaken.happen(&world).await;
    let status = evaluate(&world, AnalysisResult::Failed(Score::default())).await;
    assert_eq!(status.state, UpdateState::RollbackStarted, "{status:?}");
}

#[tokio::test]
async fn a_stack_goes_back_only_with_the_services_that_a_deployer_could_take_back() {
    for (meanwhile, refusal) in [
        (Meanwhile::HostIsRevoked, None),
        (Meanwhile::HostIsTaken, Some(HOST_IS_TAKEN)),
        (Meanwhile::BindIsDisallowed, Some("may not read the host path `/srv/shop`")),
    ] {
        let world = team().await;
        // Make the mount read-only, because a service that writes data never rolls back
        // automatically.
        let mut spec = Box::new(claiming());
        spec.task.container.mounts[0].read_only = true;
        as_dan(&world, CreateService { id: APP, spec, is_strict: false }).await.unwrap();
        let mut request = behind_gate(SHOP.spec("rest"));
        request.items.push(item(app()));
        as_dan(&world, request).await.unwrap();
        run_deployer(&world).await;
        as_dan(&world, AbortStack("shop".to_owned())).await.unwrap();
        meanwhile.happen(&world).await;
        run_deployer(&world).await;
        let fate = member(&world, "shop_app").fate.unwrap();
        let is_back = world.store.view().service(APP).unwrap().spec.routes == claiming().routes;
        assert_eq!(is_back, refusal.is_none(), "{meanwhile:?}: {fate:?}");
        if let Some(words) = refusal {
            let says_why =
                matches!(&fate, Fate::Stays(StayReason::Refused(why)) if why.contains(words));
            assert!(says_why, "{meanwhile:?}: {fate:?}");
        }
    }
}

#[tokio::test]
async fn a_canary_is_always_aborted_and_promotes_itself_only_while_its_author_could() {
    for (meanwhile, refusal) in [
        (Meanwhile::TokenExpires, None),
        (Meanwhile::AuthorIsRemoved, Some(AUTHOR_IS_GONE)),
        (Meanwhile::BindIsDisallowed, Some(LOCKED)),
    ] {
        let world = team().await;
        let mut spec = Box::new(claiming());
        spec.endpoint.ports.clear();
        spec.task.container.mounts[0].read_only = true;
        as_dan(&world, CreateService { id: APP, spec, is_strict: false }).await.unwrap();
        let change = update(&world, APP, |spec| spec.task.container.mounts.clear());
        as_dan(&world, UpdateService { canary: Some(10), ..change }).await.unwrap();
        meanwhile.happen(&world).await;
        let status = evaluate(&world, AnalysisResult::Proven(Score::default())).await;
        assert_eq!(status.canary.is_some(), refusal.is_some(), "{meanwhile:?}: {status:?}");
        let Some(words) = refusal else { continue };
        assert!(status.message.contains(words), "{meanwhile:?}: {status:?}");
        let status = evaluate(&world, AnalysisResult::Failed(Score::default())).await;
        assert_eq!(status.state, UpdateState::RollbackStarted, "{meanwhile:?}: {status:?}");
    }
}

#[tokio::test]
async fn the_canary_of_a_stack_is_aborted_if_the_rest_can_no_longer_follow() {
    let world = team().await;
    let mut spec = ServiceSpec { routes: claiming().routes, ..app() };
    as_dan(&world, CreateService { id: APP, spec: Box::new(spec.clone()), is_strict: false })
        .await
        .unwrap();
    spec.task.container.args.clear();
    let mut request = SHOP.deployment(9, vec![item(spec), item(SHOP.spec("rest"))]);
    request.options.canary = Some(10);
    as_dan(&world, request).await.unwrap();
    run_deployer(&world).await;
    let has_canary = || world.store.view().service(APP).unwrap().canary().is_some();
    assert!(has_canary());
    Meanwhile::AuthorIsRemoved.happen(&world).await;
    run_deployer(&world).await;
    assert!(!has_canary());
    let stage = member(&world, "shop_rest").stage;
    assert!(matches!(&stage, Stage::Skipped(why) if why.contains(AUTHOR_IS_GONE)), "{stage:?}");
}

#[tokio::test]
async fn disallowing_names_the_services_that_have_the_thing_or_can_get_it() {
    let world = giving_up_claims().await;
    let binding = |key| {
        let mut spec = SHOP.spec(key);
        spec.task.container.mounts = claiming().task.container.mounts;
        spec
    };
    let spec = Box::new(binding("now"));
    as_dan(&world, CreateService { id: ServiceId::from_bits(8), spec, is_strict: false })
        .await
        .unwrap();
    as_dan(&world, behind_gate(binding("soon"))).await.unwrap();
    let warnings = disallow(&world, bind()).await;
    let expected = [
        "`--bind /srv/shop` is still used by service `shop_now`:",
        "`--bind /srv/shop` is in an earlier version of service `shop_app`:",
        "`--bind /srv/shop` is in a pending deployment of service `shop_soon`:",
    ];
    let is_as_expected = warnings.len() == expected.len()
        && warnings.iter().zip(expected).all(|(warning, start)| warning.starts_with(start));
    assert!(is_as_expected, "{warnings:?}");
}

/// Creates a cluster with both stacks, in which `dan` is permitted everything that [`claiming`]
/// uses.
async fn team() -> World {
    let world = with_stacks(&[SHOP, BANK]).await;
    let mut grant = Grant::new(Role::Deployer, vec!["shop".parse().unwrap()]);
    grant.hosts.push("*.shop.test".parse().unwrap());
    let change = GrantChange::Add(grant);
    world.ask(ChangeGrants { name: "dan".to_owned(), change }).await.unwrap();
    allow(&world, bind()).await;
    allow(&world, Allowed::Network(BANK.named("net"))).await;
    world
}

/// As [`team`], during `dan`'s update from [`claiming`] to [`app`].
async fn giving_up_claims() -> World {
    let world = team().await;
    as_dan(&world, CreateService { id: APP, spec: Box::new(claiming()), is_strict: false })
        .await
        .unwrap();
    as_dan(&world, update(&world, APP, |spec| *spec = app())).await.unwrap();
    world
}

/// A service that rolls back. It has no tasks, so only an analysis result moves its update.
fn app() -> ServiceSpec {
    let mut spec = SHOP.spec("app");
    spec.mode = ServiceMode::Replicated { replicas: 0 };
    spec.update.failure_action = FailureAction::Rollback;
    spec
}

/// [`app`] with a route, a port, an alias in a shared network and a bind.
fn claiming() -> ServiceSpec {
    let mut spec = app();
    spec.routes.push(route("pay.shop.test/login"));
    spec.endpoint.ports.push(port());
    spec.task.networks.push(in_banks_network());
    spec.task.container.mounts.push(Mount {
        kind: MountKind::Bind { source: "/srv/shop".to_owned(), propagation: String::new() },
        target: "/data".to_owned(),
        read_only: false,
        options: Default::default(),
    });
    spec
}

fn route(key: &str) -> RouteSpec {
    RouteSpec::new(key.parse().unwrap(), 80)
}

/// A port in host mode. Services on different nodes can share such a port, so only the rule for
/// deployers keeps two stacks from both using it.
fn port() -> PortConfig {
    PortConfig { target: 80, published: 8_500, mode: PublishMode::Host, ..PortConfig::default() }
}

fn in_banks_network() -> NetworkAttachment {
    let network_id = NetworkId::from_bits(BANK.bits);
    NetworkAttachment { network_id, aliases: vec!["app".to_owned()] }
}

fn bind() -> Allowed {
    Allowed::Bind { path: "/srv/shop".to_owned(), read_only: false }
}

/// Updates the service as root. Unlike [`World::ask`], this sets an author, as every user request
/// does.
async fn update_as_root(world: &World, change: impl FnOnce(&mut ServiceSpec)) {
    let request = update(world, APP, change).into();
    world.api.answer_user(Actor::root("root"), request).await.unwrap().collect().await.unwrap();
    assert_eq!(world.store.view().service(APP).unwrap().history.deployer, None);
}

async fn allow(world: &World, entry: Allowed) {
    let stacks = "shop".parse().unwrap();
    world.ask(ChangeAllowance { stacks, allow: vec![entry], disallow: Vec::new() }).await.unwrap();
}

async fn disallow(world: &World, entry: Allowed) -> Vec<String> {
    let stacks = "shop".parse().unwrap();
    world.ask(ChangeAllowance { stacks, allow: Vec::new(), disallow: vec![entry] }).await.unwrap()
}

/// A deployment in which `spec` waits for a service that never gets a task.
fn behind_gate(spec: ServiceSpec) -> DeployStack {
    let mut waiting = item(spec);
    if let Content::Service(service) = &mut waiting.content {
        service.dependencies.push(Dependency {
            service: SHOP.named("gate"),
            condition: Condition::Ready,
            required: true,
            restart: false,
        });
    }
    let mut gate = SHOP.spec("gate");
    gate.mode = ServiceMode::Replicated { replicas: 1 };
    SHOP.deployment(9, vec![item(gate), waiting])
}

async fn open_gate(world: &World) {
    let mut stack = Stack::clone(world.store.view().stack_by_name("shop").unwrap());
    stack.deployment.members[0].stage = Stage::Converged;
    write(world, Object::Stack(Box::new(stack))).await;
    run_deployer(world).await;
}

fn member(world: &World, name: &str) -> Member {
    let state = world.store.view();
    let members = &state.stack_by_name("shop").unwrap().deployment.members;
    members.iter().find(|member| member.name == name).unwrap().clone()
}

/// Lets the orchestrator act on an analysis result for [`APP`], and returns the status of its
/// update.
async fn evaluate(world: &World, outcome: AnalysisResult) -> UpdateStatus {
    let state = world.store.view();
    let now = Moment::from(Timestamp(1));
    let (service, ids) = (state.service(APP).unwrap(), CountingIds::after(1 << 50));
    let memory = orchestrator::LeaderMemory { outcome, ..orchestrator::LeaderMemory::NONE };
    let pass = orchestrator::plan_service(&state, service, now, memory, &ids);
    world.consensus.propose(pass.actions).await.unwrap();
    world.store.view().service(APP).unwrap().update_status.clone().unwrap()
}

async fn write(world: &World, object: Object) {
    world.consensus.propose(vec![StoreAction::Update(object)]).await.unwrap();
}
