//! Tests of deployments that roll back, and of deployments with a canary.

use super::stacks::{LONG, PRUNE, deploy, service, shop, stages, web};
use super::world::World;
use shoal_model::cluster::Redacted;
use shoal_model::network::NetworkAttachment;
use shoal_model::route::RouteSpec;
use shoal_model::service::UpdateStatus;
use shoal_model::service::history::Rollout;
use shoal_model::spec::mount::MountOptions;
use shoal_model::spec::{FailureAction, Job, Mount, MountKind, RestartCondition};
use shoal_model::stack::{CanaryStage, Content, DeployOptions, Item};
use shoal_model::store::command::StoreAction;
use shoal_model::task::{ExitCause, ExitRecord};
use shoal_model::{ServiceSpec, TaskState};
use shoal_rules::deployment::order::Order;
use shoal_rules::orchestrator::rollback;
use shoal_rules::requests::stack::abort;
use shoal_rules::service::secret;
use shoal_rules::service::{pinned, update};
use std::time::Duration;

const CANARY: DeployOptions = DeployOptions { canary: Some(50), ..PRUNE };
const MOMENT: Duration = Duration::from_millis(500);

#[test]
fn the_others_follow_a_rollback_but_for_those_with_data_and_new_ones() {
    let mut world = deployed(vec![db("1"), worker("1"), site("1", &[]), service("old", "1", &[])]);
    deploy(
        &mut world,
        vec![db("2"), worker("2"), site("crash", &[]), service("new", "2", &[])],
        PRUNE,
    );
    world.wait(MOMENT);
    world.restart_loops();
    world.wait(LONG);
    assert_eq!(running(&world), "db=2 new=2 old=1 web=1 worker=1");
    assert_eq!(fates(&world), "Failed Stays(HasData) Returns Returns Stays(IsNew)");
    let left = world.service("worker").history.earlier.last().unwrap().rollout;
    assert_eq!(left, Rollout::Failed);
}

#[test]
fn a_worker_that_crashes_stops_first_and_takes_its_stack_back() {
    let mut world = deployed(vec![worker("1"), site("1", &[])]);
    assert!(!world.service("worker").starts_first());
    deploy(&mut world, vec![worker("crash"), site("2", &[])], PRUNE);
    world.wait(LONG);
    assert_eq!(running(&world), "web=1 worker=1");
    assert_eq!(fates(&world), "Failed Returns Returns");
}

#[test]
fn a_worker_that_keeps_crashing_after_its_update_takes_back_a_deployment_that_still_runs() {
    for (crashes, is_running, version) in [(2, true, 1), (1, true, 2), (2, false, 2)] {
        let mut world = deployed(vec![worker("1"), site("1", &[])]);
        if is_running {
            world.starting.insert(world.service("web").id);
        }
        deploy(&mut world, vec![worker("2"), site("2", &[])], PRUNE);
        world.wait(LONG);
        let task = world.running().find(|task| task.service_name == "worker").unwrap().clone();
        let (at, reason, cause) = (world.wall(), String::new(), ExitCause::Program);
        let mut status = Box::new(task.status.clone());
        status.exits =
            vec![ExitRecord { container_id: None, at, exit_code: 1, reason, cause }; crashes];
        status.restarts = crashes.try_into().unwrap();
        world.apply(vec![StoreAction::SetTaskStatus { task_id: task.id, status }]);
        world.settle();
        world.starting.clear();
        world.wait(LONG);
        assert_eq!(running(&world), format!("web={version} worker={version}"));
    }
}

#[test]
fn a_service_with_data_or_without_a_version_that_has_worked_takes_nothing_back() {
    let too_large =
        edited(worker("1"), |spec| spec.task.resources.reservations.memory_bytes = 1 << 50);
    for (first, second) in [(db("1"), db("crash")), (too_large, worker("crash"))] {
        let mut world = deployed(vec![first, site("1", &[])]);
        deploy(&mut world, vec![second, site("2", &[])], PRUNE);
        world.wait(LONG);
        assert!(running(&world).contains("web=2"), "{}", running(&world));
        assert_eq!(fates(&world), "Failed - -");
    }
}

#[test]
fn a_failed_migration_takes_back_those_that_did_not_wait_for_it() {
    let mut world = migrated();
    deploy(&mut world, vec![migration("2"), worker("2"), site("2", &["migrate"])], PRUNE);
    world.wait(LONG);
    world.report_end("migrate.1", TaskState::Failed);
    world.wait(LONG);
    assert_eq!(running(&world), "web=1 worker=1");
    assert_eq!(fates(&world), "Failed Stays(IsJob) Returns -");
}

#[test]
fn after_a_migration_only_those_that_fail_go_back() {
    for (version, expected) in [("2", "web=1 worker=2"), ("crash", "web=1 worker=1")] {
        let mut world = migrated();
        let worker = service("worker", version, &["migrate"]);
        deploy(&mut world, vec![migration("2"), worker, site("crash", &["migrate"])], PRUNE);
        world.wait(MOMENT);
        world.report_end("migrate.1", TaskState::Complete);
        world.wait(LONG);
        assert_eq!(running(&world), expected);
        assert!(stages(&world).starts_with("Failed"), "{}", stages(&world));
    }
}

#[test]
fn an_abort_after_a_migration_takes_back_only_what_has_not_become_ready() {
    let mut world = migrated();
    let web = world.service("web").id;
    world.starting.insert(web);
    deploy(&mut world, vec![migration("2"), worker("2"), site("2", &["migrate"])], PRUNE);
    world.wait(MOMENT);
    world.report_end("migrate.1", TaskState::Complete);
    world.wait(LONG);
    let name = world.state.stacks().next().unwrap().name.clone();
    world.apply(abort(&world.state, &name, world.wall()).unwrap());
    world.wait(MOMENT);
    world.starting.clear();
    world.wait(LONG);
    assert_eq!(running(&world), "web=1 worker=2");
}

#[test]
fn a_rollback_after_the_end_is_followed_except_by_what_was_changed_by_hand() {
    let all = |version| vec![service("mine", version, &[]), worker(version), site(version, &[])];
    let mut world = deployed(all("1"));
    deploy(&mut world, all("2"), PRUNE);
    world.wait(LONG);
    assert!(stages(&world).starts_with("Completed"));
    set_version(&mut world, "mine", "3");
    let now = world.wall();
    world.change_service("web", |web| {
        let previous = web.previous_spec.take().unwrap();
        web.set_spec(*previous, true, now);
        web.spec_version += 1;
        web.update_status = Some(UpdateStatus::rolling_back(now, "too many errors".to_owned()));
    });
    world.wait(LONG);
    assert_eq!(running(&world), "mine=3 web=1 worker=1");
    assert_eq!(fates(&world), "Failed Stays(WasChanged) Returns Returns");
}

#[test]
fn the_failure_of_a_later_update_by_hand_takes_no_other_service_back() {
    let mut world = deployed(vec![worker("1"), site("1", &[])]);
    deploy(&mut world, vec![worker("2"), site("2", &[])], PRUNE);
    world.wait(LONG);
    set_version(&mut world, "web", "crash");
    world.wait(LONG);
    assert_eq!((running(&world), fates(&world)), ("web=2 worker=2".into(), "Completed - -".into()));
}

#[test]
fn a_deployment_that_took_over_also_takes_back_the_earlier_one() {
    let mut world = deployed(vec![worker("1"), site("1", &[])]);
    world.starting.insert(world.service("web").id);
    deploy(&mut world, vec![worker("2"), site("2", &[])], PRUNE);
    world.wait(LONG);
    deploy(&mut world, vec![worker("2"), site("crash", &[])], PRUNE);
    world.settle();
    world.starting.clear();
    world.wait(LONG);
    assert_eq!(running(&world), "web=1 worker=1");
}

#[test]
fn a_deployment_during_the_way_back_completes() {
    for version in ["1", "3"] {
        let mut world = deployed(vec![worker("1"), site("1", &[])]);
        deploy(&mut world, vec![worker("2"), site("crash", &[])], PRUNE);
        world.wait(Duration::from_secs(2));
        assert_eq!(fates(&world), "Releasing Returns Returns");
        deploy(&mut world, vec![worker(version), site(version, &[])], PRUNE);
        world.wait(LONG);
        assert_eq!(running(&world), format!("web={version} worker={version}"));
        assert_eq!(fates(&world), "Completed - -");
    }
}

#[test]
fn a_rollback_keeps_a_secret_that_was_replaced_before_its_update() {
    let mut items = shop("1");
    items[2] =
        edited(items[2].clone(), |spec| spec.update.failure_action = FailureAction::Rollback);
    let mut world = deployed(items);
    let key = world.state.secrets().next().unwrap().clone();
    let data = Redacted(b"new".to_vec());
    let rotation =
        secret::replacement(&world.state, &key, &key.spec, Some(&data), &|_| false, world.wall());
    world.apply(rotation.unwrap());
    world.wait(MOMENT);
    set_version(&mut world, "web", "crash");
    world.wait(LONG);
    assert_eq!(web(&world), ["1 new"]);
}

#[test]
fn a_new_secret_stays_only_if_a_database_keeps_it_and_is_not_the_only_change() {
    for (is_shared, expected) in [(true, "1 2"), (false, "1 1")] {
        let all = |data, version: &str| {
            let mut items = shop(data);
            let secrets = items[2].service().unwrap().spec.task.container.secrets.clone();
            let for_db = if is_shared { secrets.clone() } else { Vec::new() };
            items[1] = edited(db("1"), |spec| spec.task.container.secrets = for_db);
            items[2] = edited(site(version, &[]), |spec| spec.task.container.secrets = secrets);
            items
        };
        let mut world = deployed(all("1", "1"));
        deploy(&mut world, all("2", "crash"), PRUNE);
        world.wait(LONG);
        assert_eq!(web(&world), [expected]);
        assert_eq!(notes(&world).contains("previous data of secret `key`"), !is_shared);

        deploy(&mut world, all("3", "1"), PRUNE);
        world.wait(MOMENT);
        let failing = world.service("web");
        let old = rollback::fallback(&world.state, &failing).unwrap();
        assert_ne!(old.task, failing.spec.task);
    }
}

#[test]
fn a_service_whose_update_has_paused_without_an_old_task_is_called_down() {
    let mut world = deployed(vec![worker("1"), site("1", &[])]);
    let pausing = edited(worker("crash"), |spec| spec.update.states_pause = true);
    deploy(&mut world, vec![pausing, site("2", &[])], PRUNE);
    world.wait(LONG);
    assert!(notes(&world).starts_with("it is down"), "{}", notes(&world));
}

#[test]
fn a_canary_holds_the_others_until_a_member_is_promoted() {
    let mut world = at_canary();
    let now = world.wall();
    world.change_service("api", |api| api.update_status = Some(UpdateStatus::updating(now)));
    world.wait(LONG);
    assert_eq!(running(&world), "api=2 db=2 web=2 worker=2");
    assert!(stages(&world).starts_with("Completed"), "{}", stages(&world));
}

#[test]
fn the_abort_of_one_canary_aborts_all() {
    let mut world = at_canary();
    let api = world.service("api");
    let stable = api.stable_spec().unwrap();
    world.apply(update(&world.state, &api, stable, true, world.wall()).unwrap());
    world.wait(LONG);
    assert_eq!(running(&world), "api=1 db=1 web=1 worker=1");
    assert_eq!(fates(&world), "Failed - - Returns Returns");
}

/// A stack whose `api` and `web` have had a canary for longer than the deployment's timeout.
pub(super) fn at_canary() -> World {
    let mut world = World::new();
    world.add_node("a", &[]);
    world.describe_wireguard("a");
    world.add_network("net", "10.1.0.0/24");
    let network_id = world.network("net");
    let routed = |item| {
        edited(item, |spec| {
            let key = format!("{}.test", spec.name).parse().unwrap();
            spec.routes.push(RouteSpec::new(key, 80));
            spec.task.networks.push(NetworkAttachment { network_id, aliases: Vec::new() });
        })
    };
    let all = |version| {
        let api = routed(service("api", version, &["db"]));
        vec![db(version), worker(version), api, routed(site(version, &["api"]))]
    };
    deploy(&mut world, all("1"), PRUNE);
    world.wait(LONG);
    deploy(&mut world, all("2"), DeployOptions { timeout_ms: Some(25_000), ..CANARY });
    world.wait(LONG);
    world.restart_loops();
    assert_eq!(running(&world), "api=1 api=2 db=1 web=1 web=2 worker=1");
    assert_eq!(
        world.state.stack_by_name("shop").unwrap().deployment.canary_stage,
        CanaryStage::Ready
    );
    world
}

fn deployed(items: Vec<Item>) -> World {
    let mut world = World::new();
    world.add_node("a", &[]);
    deploy(&mut world, items, PRUNE);
    world.wait(LONG);
    world
}

fn migrated() -> World {
    let mut world = deployed(vec![migration("1"), worker("1"), site("1", &["migrate"])]);
    world.report_end("migrate.1", TaskState::Complete);
    world.wait(LONG);
    world
}

fn set_version(world: &mut World, name: &str, version: &str) {
    let stored = world.service(name);
    let mut spec = stored.spec.clone();
    spec.task.container.args = vec![version.to_owned()];
    let spec = pinned(&world.state, &spec, Some(&stored.spec));
    world.apply(update(&world.state, &stored, spec, false, world.wall()).unwrap());
}

/// The service `web`, which rolls back automatically.
fn site(version: &str, needs: &[&str]) -> Item {
    edited(service("web", version, needs), |spec| {
        spec.update.failure_action = FailureAction::Rollback
    })
}

fn worker(version: &str) -> Item {
    service("worker", version, &[])
}

fn db(version: &str) -> Item {
    edited(service("db", version, &[]), |spec| {
        let kind = MountKind::Bind { source: "/data".to_owned(), propagation: String::new() };
        let options = MountOptions::default();
        spec.task.container.mounts.push(Mount {
            kind,
            target: "/data".to_owned(),
            read_only: false,
            options,
        });
    })
}

fn migration(version: &str) -> Item {
    edited(service("migrate", version, &[]), |spec| {
        spec.job = Some(Job { max_concurrent: 1 });
        spec.task.restart.condition = RestartCondition::None;
    })
}

fn edited(mut item: Item, edit: impl FnOnce(&mut ServiceSpec)) -> Item {
    let Content::Service(service) = &mut item.content else { unreachable!() };
    edit(&mut service.spec);
    item
}

/// The service and the version of each running task.
fn running(world: &World) -> String {
    let shown = world
        .running()
        .map(|task| format!("{}={}", task.service_name, task.spec.container.args[0]));
    let mut shown: Vec<_> = shown.collect();
    shown.sort();
    shown.join(" ")
}

fn fates(world: &World) -> String {
    let stack = world.state.stack_by_name("shop").unwrap();
    let fates = stack.deployment.members.iter().map(|member| member.fate.as_ref());
    let fates: Vec<_> =
        fates.map(|fate| fate.map_or("-".to_owned(), |fate| format!("{fate:?}"))).collect();
    format!("{:?} {}", stack.current.state, fates.join(" "))
}

/// Returns the note that the user is shown for each service.
fn notes(world: &World) -> String {
    let stack = world.state.stack_by_name("shop").unwrap();
    let now = world.wall();
    let views = Order::new(&world.state, stack, now.into()).views(&world.state, stack, now);
    let notes: Vec<_> = views.into_iter().filter_map(|view| Some(view.standing?.note)).collect();
    notes.join("; ")
}
