//! Tests of previews: which objects are removed with a preview, and which are kept.

use super::clocks::DAY_S;
use super::stacks::{LONG, PRUNE, deploy, service, shop};
use super::volume_steps::{find, volume_step};
use super::world::{Host, World};
use crate::loops::conditions::ConditionLoop;
use crate::runner::Reconciler as _;
use shoal_model::StackId;
use shoal_model::cluster::level;
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::monitoring::condition::ConditionKind;
use shoal_model::spec::mount::MountOptions;
use shoal_model::spec::{Mount, MountKind};
use shoal_model::stack::{Content, DeployOptions, Item};
use shoal_model::volume::found::FoundData;
use shoal_rules::conditions::Memory;
use shoal_rules::data::volumes::changes::after_recovery;
use shoal_rules::validate::preview;
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3_600);
const FOR_AN_HOUR: DeployOptions = DeployOptions { expires_after_ms: Some(3_600_000), ..PRUNE };

#[test]
fn a_preview_goes_with_all_that_it_has_made_an_hour_after_its_last_deployment() {
    let mut world = World::new();
    world.add_node("a", &[]);
    let items = |version| [shop(version), vec![with_volume("shop_files", "shop_data")]].concat();
    deploy(&mut world, items("1"), FOR_AN_HOUR);
    world.wait(LONG);
    world.skip(HOUR / 2);
    deploy(&mut world, items("2"), PRUNE);
    world.skip(HOUR * 3 / 4);
    world.wait(LONG);
    assert_eq!(counts(&world), [1, 3, 1, 1]);
    world.skip(HOUR / 4);
    world.wait(LONG);
    assert_eq!(counts(&world), [0; 4]);
}

#[test]
fn a_clock_that_is_a_day_ahead_removes_no_preview_early() {
    for is_new_leader in [false, true] {
        let mut world = previewed();
        world.jump(DAY_S);
        if is_new_leader {
            world.restart_loops();
        }
        world.settle();
        world.skip(HOUR * 9 / 10);
        assert_eq!(counts(&world), [1, 1, 0, 1]);
        world.skip(HOUR / 10);
        world.wait(LONG);
        assert_eq!(counts(&world), [0; 4]);
    }
}

#[test]
fn a_volume_that_another_service_mounts_outlives_its_preview() {
    let mut world = previewed();
    let Content::Service(mut other) = with_volume("report", "shop_data").content else {
        unreachable!()
    };
    other.spec.labels.clear();
    world.add_service(other.spec);
    world.skip(HOUR);
    world.wait(LONG);
    assert_eq!(counts(&world), [0, 1, 0, 1]);
    assert!(world.state.volumes().all(|volume| !volume.status.is_discarded));
}

#[test]
fn the_record_of_a_volume_stays_until_its_node_has_removed_the_data() {
    let mut world = previewed();
    world.remove_service("shop_db");
    world.wait(LONG);
    world.power(world.node("a"), Host::Cut(world.since()));
    world.skip(HOUR);
    world.wait(LONG);
    assert_eq!(counts(&world), [1, 0, 0, 1]);
    world.power(world.node("a"), Host::Up);
    world.wait(LONG);
    assert_eq!(counts(&world), [0; 4]);
}

#[test]
fn a_preview_mounts_no_volume_that_it_has_not_made() {
    let mut world = World::new();
    world.add_node("a", &[]);
    deploy(&mut world, vec![with_volume("shop_db", "shop_pr_data")], PRUNE);
    world.wait(LONG);
    let id = StackId::from_bits(7);
    let check = |volume: &str| {
        let spec = preview::adapted(id, &with_volume("db", volume).service().unwrap().spec);
        preview::check_spec(&world.state, "shop_pr", id, &spec)
            .map_err(|refusal| refusal.error.message)
    };
    assert_eq!(check("shop_pr_files"), Ok(()));
    assert!(check("shop_data").unwrap_err().contains("does not begin with"));
    for taken in ["shop_pr_data", "shop_pr_{{.Service.Labels.x}}"] {
        assert!(check(taken).unwrap_err().contains("existed before"), "{taken}");
    }
}

#[test]
fn only_the_data_that_a_preview_has_made_and_still_uses_goes_with_it() {
    // Each case has the operation, the number of volume records that are kept, and the epochs whose
    // data is kept.
    let cases: [(&str, usize, &[u64]); 3] =
        [("move", 0, &[]), ("reset", 0, &[1]), ("restore", 1, &[1, 2])];
    for (operation, records, epochs) in cases {
        let mut world = previewed();
        world.add_node("b", &[]);
        world.volume_agents.backups.push(0);
        assert!(volume_step(&mut world, &["secret"], operation));
        assert!(volume_step(&mut world, &[operation, "shop_data"], operation));
        world.wait(LONG);
        assert_eq!(find(&world, "shop_data").epoch, 2, "{operation}");
        world.skip(HOUR);
        world.wait(LONG);
        assert_eq!(counts(&world), [0, 0, 1, records], "{operation}");
        assert_eq!(world.volume_agents.epochs(), epochs, "{operation}");
    }
}

#[test]
fn data_of_an_epoch_that_the_recovered_state_does_not_know_outlives_the_preview() {
    let mut world = previewed();
    world.remove_service("shop_db");
    world.wait(LONG);
    let marker = Some((find(&world, "shop_data").id, 2));
    let found = FoundData { name: "shop_data".to_owned(), marker, is_retained: false };
    world.change_node("a", |node| node.data.strays = vec![found]);
    recover(&mut world);
    world.wait(LONG);
    world.skip(HOUR * 24);
    world.wait(LONG);
    assert_eq!(counts(&world), [0, 0, 0, 1]);
    assert_eq!(find(&world, "shop_data").epoch, 2);
}

#[test]
fn a_recovery_gives_a_preview_its_whole_time_and_at_least_a_day() {
    for (hours, hours_anew) in [(1_u32, 24), (72, 72)] {
        let mut world = World::new();
        world.add_node("a", &[]);
        let expires_after_ms = Some(u64::from(hours) * 3_600_000);
        let options = DeployOptions { expires_after_ms, ..PRUNE };
        deploy(&mut world, vec![with_volume("shop_db", "shop_data")], options);
        world.wait(LONG);
        world.skip(HOUR * hours - HOUR / 2);
        recover(&mut world);
        world.skip(HOUR * hours_anew - HOUR / 2);
        world.wait(LONG);
        assert_eq!(counts(&world), [1, 1, 0, 1]);
        world.skip(HOUR);
        world.wait(LONG);
        assert_eq!(counts(&world), [0; 4]);
    }
}

#[test]
fn a_recovery_stops_the_removal_of_a_preview_and_of_its_data() {
    let mut world = previewed();
    world.remove_service("shop_db");
    world.wait(LONG);
    world.volume_agents.slow.insert(world.node("a"));
    world.skip(HOUR);
    assert!(find(&world, "shop_data").status.is_discarded);
    recover(&mut world);
    world.volume_agents.slow.clear();
    world.wait(LONG);
    assert!(!find(&world, "shop_data").is_closed());
    assert_eq!((counts(&world), world.volume_agents.epochs()), ([1, 0, 0, 1], vec![1]));
    world.skip(HOUR * 24);
    world.wait(LONG);
    assert_eq!((counts(&world), world.volume_agents.epochs()), ([0; 4], vec![]));
}

#[test]
fn only_a_stack_that_can_have_backups_is_told_that_it_has_none() {
    for (options, is_told) in [(PRUNE, true), (FOR_AN_HOUR, false)] {
        let mut world = World::new();
        world.conditions.insert(ConditionLoop::new(Memory::default)).reset(&world.state);
        world.add_node("a", &[]);
        deploy(&mut world, vec![with_volume("shop_db", "shop_data")], options);
        world.wait(Duration::from_secs(60));
        let mut kinds = world.state.conditions().map(|condition| condition.kind);
        assert_eq!(kinds.any(|kind| kind == ConditionKind::NotBackedUp), is_told);
    }
}

/// Applies the changes that a recovery makes to stacks and volumes.
fn recover(world: &mut World) {
    let (state, now) = (&world.state, world.wall());
    let volumes = state.volumes().filter_map(|volume| after_recovery(volume, level::V0_2, now));
    let stacks = state.stacks().filter_map(|stack| preview::after_recovery(stack, now));
    let actions = volumes.chain(stacks).collect();
    world.apply(actions);
}

fn previewed() -> World {
    let mut world = World::new();
    world.add_node("a", &[]);
    deploy(&mut world, vec![with_volume("shop_db", "shop_data")], FOR_AN_HOUR);
    world.wait(LONG);
    assert_eq!(counts(&world), [1, 1, 0, 1]);
    world
}

fn with_volume(name: &str, volume: &str) -> Item {
    let mut item = service(name, "1", &[]);
    let Content::Service(service) = &mut item.content else { unreachable!() };
    let kind = MountKind::Volume {
        name: volume.to_owned(),
        driver: String::new(),
        options: Default::default(),
        labels: [(STACK_LABEL.to_owned(), "shop".to_owned())].into(),
        no_copy: false,
    };
    let target = "/data".to_owned();
    let mount = Mount { kind, target, read_only: false, options: MountOptions::default() };
    service.spec.task.container.mounts.push(mount);
    item
}

/// The numbers of stacks, services, secrets and volumes.
fn counts(world: &World) -> [usize; 4] {
    let state = &world.state;
    [
        state.stacks().count(),
        state.services().count(),
        state.secrets().count(),
        state.volumes().count(),
    ]
}
