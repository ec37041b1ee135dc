//! Tests of stack deployments: order, failures, and concurrent changes.

use super::clocks::DAY_S;
use super::world::World;
use crate::loops::deployer::Deployer;
use crate::loops::forecast::Forecast;
use crate::runner::Reconciler as _;
use crate::testing::CountingIds;
use shoal_model::cluster::Redacted;
use shoal_model::control::Deployed;
use shoal_model::control::request::DeployStack;
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::secret::{OnChange, SecretKind, SecretRef, SecretSpec};
use shoal_model::spec::mount::MountOptions;
use shoal_model::spec::{Job, Mount, MountKind, RestartCondition};
use shoal_model::stack::{
    Condition, Content, Dependency, DeployOptions, DeploymentState, Item, SecretData, StackPart,
    StackSecret, StackService,
};
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::{DeploymentId, Labels, Meta, SecretId, ServiceSpec, TaskState};
use shoal_rules::deployment::steps::Steps;
use shoal_rules::requests::stack::EXPIRY;
use shoal_rules::requests::stack_commit::{next_stack, trial};
use shoal_rules::validate::preview;
use shoal_rules::{Failure, Moment};
use std::sync::Arc;
use std::time::Duration;

pub(super) const LONG: Duration = Duration::from_secs(30);
pub(super) const PRUNE: DeployOptions = DeployOptions {
    prune: true,
    eager: false,
    timeout_ms: None,
    canary: None,
    expires_after_ms: None,
    ignore_existing_data: false,
};

#[test]
fn no_task_gets_the_new_version_before_its_dependency_is_ready() {
    let mut world = deployed();
    hold_db(&mut world, "2");
    world.scale("web", 3);
    world.report_end("web.1", TaskState::Failed);
    world.restart_loops();
    world.wait(Duration::from_secs(3));
    assert_eq!(web(&world), ["1 1"; 3]);
    world.starting.clear();
    world.wait(LONG);
    assert_eq!((web(&world), stages(&world)), (vec!["2 2".to_owned(); 3], CONVERGED.to_owned()));
}

#[test]
fn a_secret_is_needed_until_the_deployment_that_drops_it_has_ended() {
    let mut world = deployed();
    let items = vec![service("db", "1", &[]), service("web", "2", &[]), service("new", "1", &[])];
    deploy(&mut world, items, DeployOptions::default());
    world.settle();
    world.starting.insert(world.service("new").id);
    world.scale("new", 2);
    world.wait(LONG);
    assert_eq!(stages(&world), "Releasing Converged Converged Released");
    let may_remove = |world: &World| {
        let secret = world.state.secret_by_name(SecretKind::Secret, "key").unwrap();
        shoal_rules::guards::secrets::check_removal(&world.state, secret).is_ok()
    };
    assert!(!may_remove(&world));
    world.starting.clear();
    world.wait(LONG);
    assert!(may_remove(&world));
}

#[test]
fn a_new_deployment_takes_over_from_a_stuck_one() {
    let mut world = deployed();
    hold_db(&mut world, "2");
    deploy(&mut world, shop("3"), PRUNE);
    world.starting.clear();
    world.wait(LONG);
    assert_eq!((web(&world), stages(&world)), (vec!["3 3".to_owned()], CONVERGED.to_owned()));
    assert!(!world.state.stack_parts().any(|part| part.item.has_secret_data()));
}

#[test]
fn a_failed_job_holds_back_its_dependents_and_pruning() {
    let mut world = World::new();
    world.add_node("a", &[]);
    deploy(&mut world, vec![service("old", "1", &[])], PRUNE);
    world.wait(LONG);
    let mut migrate = service("migrate", "1", &[]);
    let Content::Service(job) = &mut migrate.content else { unreachable!() };
    job.spec.job = Some(Job { max_concurrent: 1 });
    job.spec.task.restart.condition = RestartCondition::None;
    let items = vec![migrate, service("web", "1", &["migrate"])];
    for (end, expected, services) in [
        (TaskState::Failed, r#"Skipped("not deployed: it depends on migrate")"#, "old migrate"),
        (TaskState::Complete, CONVERGED, "migrate web"),
    ] {
        deploy(&mut world, items.clone(), PRUNE);
        world.wait(LONG);
        world.report_end("migrate.1", end);
        world.wait(LONG);
        assert!(stages(&world).ends_with(expected), "{}", stages(&world));
        let names: Vec<_> = world.state.services().map(|it| it.spec.name.as_str()).collect();
        assert_eq!(names.join(" "), services);
    }
}

#[test]
fn a_waiting_service_is_left_alone_after_a_removal_or_the_timeout() {
    let mut world = deployed();
    hold_db(&mut world, "2");
    world.remove_service("db");
    world.wait(LONG);
    assert!(stages(&world).ends_with(r#"Skipped("not deployed: db was removed")"#));
    deploy(&mut world, shop("3"), DeployOptions { timeout_ms: Some(0), ..PRUNE });
    world.wait(LONG);
    assert!(stages(&world).ends_with(r#"Skipped("timed out: waiting for db")"#));
    assert_eq!(web(&world), ["1 1"]);
}

#[test]
fn a_jump_of_the_clock_does_not_time_a_deployment_out() {
    for is_new_leader in [false, true] {
        let mut world = deployed();
        world.starting.insert(world.service("db").id);
        deploy(&mut world, shop("2"), DeployOptions { timeout_ms: Some(60_000), ..PRUNE });
        world.settle();
        world.jump(DAY_S);
        if is_new_leader {
            world.restart_loops();
        }
        world.wait(Duration::from_secs(59));
        assert_eq!(stages(&world), "Releasing Released Waiting");
        world.wait(Duration::from_secs(2));
        assert!(stages(&world).contains("timed out"));
    }
}

#[test]
fn a_later_change_of_a_waiting_service_wins() {
    let mut world = deployed();
    hold_db(&mut world, "2");
    let now = world.wall();
    world.change_service("web", |web| {
        let mut spec = web.spec.clone();
        spec.labels.insert("by".to_owned(), "hand".to_owned());
        web.set_spec(spec, false, now);
    });
    world.starting.clear();
    world.wait(LONG);
    assert!(stages(&world).contains("changed by another command"));
    assert_eq!(web(&world), ["1 1"]);
}

#[test]
fn restored_data_does_not_restart_a_service_that_never_lost_it() {
    let mut world = deployed();
    let before = world.service("web").spec_version;
    hold_db(&mut world, "2");
    deploy(&mut world, shop("1"), PRUNE);
    world.starting.clear();
    world.wait(LONG);
    assert_eq!((world.service("web").spec_version, stages(&world)), (before, CONVERGED.to_owned()));
    assert_eq!(web(&world), ["1 1"]);
}

#[test]
fn a_completed_version_stays_completed_if_deploying_it_again_does_not_end() {
    let mut world = deployed();
    for version in ["1", "1", "2"] {
        deploy(&mut world, shop(version), PRUNE);
    }
    let stack = world.state.stack_by_name("shop").unwrap();
    let earlier: Vec<_> = stack.earlier.iter().map(|it| (it.number, it.state)).collect();
    assert_eq!(earlier, [(1, DeploymentState::Completed)]);
}

#[test]
fn an_obsolete_service_that_was_changed_meanwhile_is_not_pruned() {
    let mut world = deployed();
    world.starting.insert(world.service("db").id);
    deploy(&mut world, vec![service("db", "2", &[]), service("new", "2", &["db"])], PRUNE);
    world.wait(Duration::from_secs(1));
    let now = world.wall();
    world.change_service("web", |web| {
        let mut spec = web.spec.clone();
        spec.labels.insert("by".to_owned(), "hand".to_owned());
        web.set_spec(spec, false, now);
    });
    world.starting.clear();
    world.wait(LONG);
    assert!(stages(&world).starts_with("Failed"), "{}", stages(&world));
    assert_eq!(web(&world), ["1 1"]);
}

#[test]
fn a_service_is_not_pruned_for_a_successor_that_is_refused() {
    let with_data = |mut item: Item| {
        let Content::Service(it) = &mut item.content else { unreachable!() };
        let kind = MountKind::Bind { source: "/data".to_owned(), propagation: String::new() };
        let target = "/data".to_owned();
        let options = MountOptions::default();
        it.spec.task.container.mounts.push(Mount { kind, target, read_only: false, options });
        item
    };
    let mut world = World::new();
    world.add_node("a", &[]);
    deploy(&mut world, vec![with_data(service("old", "1", &[]))], PRUNE);
    world.wait(LONG);
    let mut items = shop("1");
    items[2] = with_data(items[2].clone());
    deploy(&mut world, items, PRUNE);
    // The first pass writes the secret, which is then removed before the turn of its service.
    let now = Moment::from(world.wall());
    let pass = Deployer::default().plan(&world.state, now, &CountingIds::after(1 << 41));
    world.apply(pass.actions);
    let key = ObjectKey::Secret(world.state.secrets().next().unwrap().id);
    world.apply(vec![StoreAction::Remove { key, version: None }]);
    world.wait(LONG);
    assert!(stages(&world).starts_with("Failed Converged Skipped"), "{}", stages(&world));
    assert!(world.state.service_by_name("old").is_some());
}

#[test]
fn the_same_content_keeps_its_number_and_the_history_is_bounded() {
    let mut world = deployed();
    for version in [1, 1].into_iter().chain(2..=13) {
        deploy(&mut world, shop(&version.to_string()), PRUNE);
        world.wait(LONG);
    }
    let stack = world.state.stack_by_name("shop").unwrap();
    assert_eq!(stack.versions().map(|it| it.number).collect::<Vec<_>>(), Vec::from_iter(3..=13));
}

#[test]
fn abandoned_parts_and_emptied_stacks_expire() {
    let mut world = World::new();
    deploy(&mut world, vec![service("web", "1", &[])], PRUNE);
    world.settle();
    world.remove_service("web");
    world.apply(parts(DeploymentId::MAX, &shop("1")));
    world.settle();
    assert_eq!(world.state.stack_parts().count(), 4);
    world.skip(EXPIRY);
    world.restart_loops();
    world.settle();
    assert_eq!((world.state.stacks().count(), world.state.stack_parts().count()), (0, 0));
}

const CONVERGED: &str = "Completed Converged Converged";

fn deployed() -> World {
    let mut world = World::new();
    world.add_node("a", &[]);
    deploy(&mut world, shop("1"), PRUNE);
    world.wait(LONG);
    assert_eq!(stages(&world), CONVERGED);
    world
}

/// Deploys a version whose database does not get ready.
fn hold_db(world: &mut World, version: &str) {
    world.starting.insert(world.service("db").id);
    deploy(world, shop(version), PRUNE);
    world.settle();
    assert_eq!(stages(world), "Releasing Released Waiting");
}

pub(super) fn deploy(world: &mut World, items: Vec<Item>, options: DeployOptions) {
    try_deploy(world, items, options).unwrap();
}

pub(super) fn try_deploy(
    world: &mut World,
    items: Vec<Item>,
    options: DeployOptions,
) -> Result<Deployed, Failure> {
    let follows = world.state.stack_by_name("shop").map(|stack| stack.current.deployment_id);
    let id = DeploymentId::from_bits(world.state.version().0.into());
    let name = "shop".to_owned();
    let ids = Arc::new(CountingIds::after(1 << 40));
    let request = DeployStack {
        name,
        id,
        follows,
        staged: 0,
        items,
        options,
        restores: None,
        plan: false,
        release: Default::default(),
        build_log: None,
        dialect: Default::default(),
        from_backups: None,
        lists: Default::default(),
        guessed_paths: Vec::new(),
        variables: None,
        spared: Vec::new(),
        accepted_losses: None,
        volume_sharers: Vec::new(),
    };
    let items = request.items.iter().collect();
    let now = world.wall();
    let preview = preview::id_after(&world.state, &request);
    let steps = Steps {
        volume_sharers: &request.volume_sharers,
        name: "shop",
        items,
        is_rollback: false,
        preview,
        is_confined: false,
        now,
        ids: &*ids,
    };
    let stack = next_stack(&world.state, &steps, &request, None).unwrap();
    let deployed =
        trial(&mut Forecast::new(world.state.clone(), now, ids.clone()), &steps, stack.clone())?;
    let write = if follows.is_some() { StoreAction::Update } else { StoreAction::Create };
    world.apply([parts(id, &request.items), vec![write(Object::Stack(Box::new(stack)))]].concat());
    // Repeating the request is rejected, because the deployment that it follows is no longer the
    // newest.
    next_stack(&world.state, &steps, &request, None).unwrap_err();
    Ok(deployed)
}

fn parts(deployment_id: DeploymentId, items: &[Item]) -> Vec<StoreAction> {
    let part = |(index, item): (u32, &Item)| {
        let meta = Meta::default();
        let stack = "shop".to_owned();
        let item = item.clone();
        StackPart { deployment_id, index, meta, stack, bytes: 0, item }
    };
    (0..).zip(items).map(|it| StoreAction::Create(Object::StackPart(Box::new(part(it))))).collect()
}

pub(super) fn shop(version: &str) -> Vec<Item> {
    let kind = SecretKind::Secret;
    let name = "key".to_owned();
    let on_change = OnChange::Restart;
    let spec =
        SecretSpec { kind, name: name.clone(), labels: labels(), templated: false, on_change };
    let secret = StackSecret { spec, data: SecretData::New(Redacted(version.into())) };
    let mut web = service("web", version, &["db"]);
    let Content::Service(user) = &mut web.content else { unreachable!() };
    let id = SecretId::MIN;
    let target = name.clone();
    let used = SecretRef {
        kind,
        id,
        name,
        target,
        uid: 0,
        gid: 0,
        mode: 0o400,
        revision: 0,
        is_variable: false,
    };
    user.spec.task.container.secrets.push(used);
    let secret = Item { place: String::new(), content: Content::Secret(Box::new(secret)) };
    vec![secret, service("db", version, &[]), web]
}

pub(super) fn service(name: &str, version: &str, needs: &[&str]) -> Item {
    let mut spec =
        ServiceSpec { name: name.to_owned(), labels: labels(), ..ServiceSpec::default() };
    spec.task.container.image = "busybox".to_owned();
    spec.task.container.args = vec![version.to_owned()];
    let dependency = |name: &&str| Dependency {
        service: (*name).to_owned(),
        condition: Condition::Ready,
        required: true,
        restart: false,
    };
    let dependencies = needs.iter().map(dependency).collect();
    let service = StackService { spec, keeps_replicas: true, dependencies, is_built: false };
    Item { place: String::new(), content: Content::Service(Box::new(service)) }
}

fn labels() -> Labels {
    Labels::from([(STACK_LABEL.to_owned(), "shop".to_owned())])
}

/// The argument and the secret's data of each running task of `web`.
pub(super) fn web(world: &World) -> Vec<String> {
    let tasks = world.running().filter(|task| task.service_name == "web");
    let shown = tasks.map(|task| {
        let container = &task.spec.container;
        let used = &task.spec.container.secrets[0];
        let data = &world.state.secret(used.id).unwrap().revision(used.revision).data.0;
        format!("{} {}", container.args[0], String::from_utf8_lossy(data))
    });
    shown.collect()
}

pub(super) fn stages(world: &World) -> String {
    let stack = world.state.stack_by_name("shop").unwrap();
    let stages: Vec<_> =
        stack.deployment.members.iter().map(|member| format!("{:?}", member.stage)).collect();
    format!("{:?} {}", stack.current.state, stages.join(" "))
}
