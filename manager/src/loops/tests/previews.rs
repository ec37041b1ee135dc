//! Previews: what goes with them, and what stays.

use super::stacks::{LONG, PRUNE, deploy, service, shop};
use super::world::{Host, World};
use crate::rules::preview;
use shoal_model::StackId;
use shoal_model::mount::MountOptions;
use shoal_model::netstate::STACK_LABEL;
use shoal_model::spec::{Mount, MountKind};
use shoal_model::stack::{Content, DeployOptions, Item};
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
        assert!(check(taken).unwrap_err().contains("was there before"), "{taken}");
    }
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
