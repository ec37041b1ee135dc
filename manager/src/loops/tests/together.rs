//! Services that share data get one node on which all of them fit, and leave it together.

use super::scripts;
use super::stacks::{self, PRUNE};
use super::world::World;
use shoal_model::control::request::UpdateService;
use shoal_model::service::automation::Autoscale;
use shoal_model::spec::placement::Together;
use shoal_model::stack::{Content, Item};
use shoal_model::volume::Protection;
use shoal_model::{ServiceMode, ServiceSpec};
use shoal_rules::data::volumes::restore_target::check_company;
use shoal_rules::requests;

#[test]
fn replicas_get_one_volume_also_when_they_are_added_later() {
    let mut world = deployed("web 2 volume=files many");
    run(&mut world, "= web.1@a web.2@a; scale web 3; = web.1@a web.2@a web.3@a");
    run(&mut world, "kill a; wait 20; scale web 4; containers 0; refused web.4 that node is `a`");
    assert_eq!(world.state.volumes().count(), 1);
}

#[test]
fn the_first_task_goes_where_the_members_that_come_later_fit_too() {
    for (others, last) in [
        ("", "constraint=node.hostname==c"),
        ("service z 2 port=80; service y 3 constraint=node.hostname==c", "port=80"),
        ("service z 2 cpus=3; service y 3 constraint=node.hostname==c", "cpus=4"),
    ] {
        let mut world = cluster();
        run(&mut world, others);
        let file =
            format!("m 1 volume=vx cpus=2; n 1 volume=vy; o 1 volume=vx volume=vy after=m {last}");
        let plan = deploy(&mut world, &file).unwrap();
        assert_eq!(
            plan,
            "`m`, `n` and `o` run on one node, because they share volume `vx` and volume `vy`"
        );
        assert!(world.show().starts_with("m.1@c n.1@c o.1@c"), "{last}: {}", world.show());
    }
}

#[test]
fn no_other_task_takes_the_capacity_of_a_member_that_comes_later() {
    let mut world = cluster();
    run(&mut world, "drain c; service z 3 constraint=node.hostname==b");
    deploy(&mut world, "m 1 volume=vx; n 1 cpus=5 after=m; o 1 volume=vx cpus=5 after=n").unwrap();
    assert!(world.show().starts_with("m.1@a n.1@b o.1@a"), "{}", world.show());
}

#[test]
fn a_contradiction_is_refused() {
    let apart = "m 1 volume=vx; n 1 volume=vy";
    for (before, file, expected) in [
        ("", "m 2 volume=vx", "`x-one-writer: false`"),
        ("", "m 2 volume=vx many port=80", "several tasks of `m` need the same host port 80"),
        ("", "m 1 volume=vx cpus=5; n 1 volume=vx cpus=5", "reserve more CPU"),
        (
            "",
            "m 1 volume=vx constraint=node.hostname==a; n 1 volume=vx constraint=node.hostname==b",
            "no node can run them all",
        ),
        (apart, "m 1 volume=vx; n 1 volume=vx volume=vy many", "`shoal volume move vy a`"),
        (
            apart,
            "m 1 volume=vx; o 1 volume=vx many constraint=node.hostname==b",
            "node that stores their data",
        ),
        ("m 2 volume=vx off", "m 2 volume=vx many", "each have a volume `vx`"),
    ] {
        let refusal = deploy(&mut deployed(before), file).unwrap_err();
        assert!(refusal.contains(expected), "{file}: {refusal}");
    }
}

#[test]
fn a_group_that_has_lost_its_node_can_be_repaired_one_service_at_a_time() {
    let mut world = cluster();
    let bound = "volume=vx constraint=node.labels.db==yes";
    run(&mut world, "label a db yes");
    deploy(&mut world, &format!("m 1 {bound}; n 1 {bound}")).unwrap();
    run(&mut world, "label a db no");
    deploy(&mut world, &format!("m 1 volume=vx; n 1 {bound}")).unwrap();
}

#[test]
fn scaling_meets_the_rules_of_a_deployment() {
    let scale: fn(&mut ServiceSpec) = |spec| spec.mode = ServiceMode::Replicated { replicas: 2 };
    let autoscale: fn(&mut ServiceSpec) = |spec| {
        let (cpu_percent, memory_percent, down_delay_ms, warm_up_ms) = Default::default();
        spec.autoscale = Some(Autoscale {
            min: 1,
            max: 2,
            cpu_percent,
            memory_percent,
            down_delay_ms,
            warm_up_ms,
        });
    };
    for (options, change, expected) in [
        ("", scale, "`x-one-writer: false`"),
        ("", autoscale, "or scale manually"),
        ("many port=80", scale, "need the same host port 80"),
        ("many cpus=5", scale, "reserve more CPU"),
        ("many cpus=4", scale, "accepted"),
    ] {
        let world = deployed(&format!("m 1 volume=vx {options}"));
        let stored = world.service("m");
        let mut spec = Box::new(stored.spec.clone());
        change(&mut spec);
        let request = UpdateService {
            id: stored.id,
            version: stored.meta.version,
            spec,
            rollback: false,
            canary: None,
            is_strict: false,
        };
        let answer =
            requests::service::change(&world.state, &request, false, &|_| true, world.wall());
        let answer = answer.map_or_else(|failure| failure.error.message, |_| "accepted".to_owned());
        assert!(answer.contains(expected), "{options}: {answer}");
    }
}

const ONE_NODE: &str = "m 1 volume=vx cpus=2 whole; n 1 volume=vy cpus=2 whole; o 1 cpus=2 whole";

#[test]
fn a_move_takes_the_whole_group_to_a_node_with_capacity_for_all() {
    let mut world = deployed(ONE_NODE);
    run(&mut world, "service z 1 cpus=3; no move vx b : reserve more CPU");
    run(&mut world, "move vx; wait 10; = m.1@c n.1@c o.1@c z.1@b");
    run(&mut world, "drain c; wait 10; containers 1; move vy; wait 10; = m.1@a n.1@a o.1@a z.1@b");
}

#[test]
fn a_failover_takes_the_whole_group_or_nothing() {
    let mut world = deployed(ONE_NODE);
    run(
        &mut world,
        "btrfs a; btrfs b; btrfs c; copies vx 1 60; wait 8; armed vx `vy` has no standby copies",
    );
    run(&mut world, "copies vy 1 60; wait 8; armed vx yes; kill a; wait 30; = m.1@b n.1@b o.1@b");
}

#[test]
fn restores_bring_the_volumes_of_a_group_to_one_node() {
    let mut world = deployed(ONE_NODE);
    world.volume_agents.backups.push(0);
    run(&mut world, "secret; kill a; wait 20; restore vx c; wait 5; restore vy; wait 5");
    run(&mut world, "= m.1@c n.1@c o.1@c");
}

#[test]
fn a_restore_takes_no_volume_away_from_a_group_whose_node_answers() {
    let mut world = deployed(ONE_NODE);
    let check = |world: &World| {
        let volume = world.state.volumes().find(|volume| volume.name == "vx").unwrap();
        let other = world.state.nodes().find(|node| node.id != volume.node_id).unwrap();
        check_company(&world.state, &[&**volume], other.id).map_err(|why| why.to_string())
    };
    assert!(check(&world).unwrap_err().contains("volume `vy`, which stays on node `a`"));
    run(&mut world, "kill a; wait 20");
    check(&world).unwrap();
}

#[test]
fn a_group_without_data_outlives_its_node() {
    let mut world = deployed("m 1 whole; n 1 whole after=m");
    run(&mut world, "= m.1@a n.1@a; kill a; wait 20; heal a; wait 5; = m.1@b n.1@b");
    run(&mut world, "drain b; wait 5; = m.1@a n.1@a");
}

#[test]
fn an_update_frees_the_port_that_its_new_task_needs_on_the_groups_node() {
    let mut world = deployed("m 1 whole volume=vx; n 1 whole port=80");
    deploy(&mut world, "m 1 whole volume=vx; n 1 whole port=80 run=new").unwrap();
    run(&mut world, "= m.1@a n.1@a/2");
}

#[test]
fn a_new_group_waits_as_a_whole_for_a_label() {
    let mut world = deployed("m 1 volume=vx; n 1 volume=vx constraint=node.labels.db==yes");
    run(&mut world, "refused m.1 `n` could not run there; label b db yes; = m.1@b n.1@b");
}

fn cluster() -> World {
    let mut world = World::new();
    run(&mut world, "node a; node b; node c");
    world
}

fn deployed(file: &str) -> World {
    let mut world = cluster();
    if !file.is_empty() {
        deploy(&mut world, file).unwrap();
    }
    world
}

/// Runs the steps of [`scripts`], separated by `;`.
fn run(world: &mut World, script: &str) {
    for line in script.split_terminator(';') {
        scripts::step(world, line.trim());
        world.settle();
    }
}

/// Deploys `file`. Returns the warnings and the services that are co-located, or the reason for the
/// refusal.
fn deploy(world: &mut World, file: &str) -> Result<String, String> {
    let answer = stacks::try_deploy(world, file.split(';').map(item).collect(), PRUNE);
    let deployed = answer.map_err(|failure| failure.error.message)?;
    world.wait(stacks::LONG);
    Ok([deployed.warnings, deployed.together].concat().join("\n"))
}

/// A service as in a script. `after=NAME` is a dependency, `many` allows several writers, and
/// `whole` and `off` are the other values of [`Together`].
fn item(line: &str) -> Item {
    let is_own =
        |word: &&str| ["many", "whole", "off"].contains(word) || word.starts_with("after=");
    let (own, words): (Vec<_>, Vec<_>) = line.split_whitespace().partition(is_own);
    let needs: Vec<_> = own.iter().filter_map(|word| word.strip_prefix("after=")).collect();
    let mut item = stacks::service(words[0], "1", &needs);
    let Content::Service(service) = &mut item.content else { unreachable!() };
    let mut spec = scripts::service(words[0], words[1], &words[2..]);
    spec.labels.clone_from(&service.spec.labels);
    spec.task.container.image = "busybox".to_owned();
    for (number, mount) in spec.task.container.mounts.iter_mut().enumerate() {
        mount.target = format!("/{number}");
    }
    spec.together = match own.first() {
        Some(&"whole") => Together::Stack,
        Some(&"off") => Together::Off,
        _ => Together::Data,
    };
    for name in spec.task.named_volumes().filter(|_| own.contains(&"many")) {
        spec.volumes.entry(name.to_owned()).or_default().off.insert(Protection::OneWriter);
    }
    service.spec = spec;
    item
}
