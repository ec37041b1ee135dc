//! Random commands, faults and new leaders. The world checks after each entry that a slot has one
//! writer and that the store's invariants hold, and with each tick that only the primary node
//! writes, and only to the newest data of the present epoch.

use super::scripts::step;
use super::volume_steps::{command, find, show};
use super::world::{Host, World};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use shoal_model::Volume;
use shoal_model::volume::DataSource;
use std::collections::BTreeSet;

const SEEDS: u64 = 24;
const STEPS_PER_SEED: usize = 60;
const NODES: [&str; 3] = ["a", "b", "c"];

/// `H` stands for the primary node, `T` for the target or else any node, `N` for any node.
const STEPS: [&str; 24] = [
    "move data N",
    "move data N",
    "move data",
    "failover data",
    "failover data N",
    "restore data N",
    "reset data",
    "cancel data",
    "copies data 2 60",
    "copies data 2 60",
    "copies data 1",
    "copies data 0",
    "backup data",
    "kill H",
    "kill T",
    "cut H",
    "cut T",
    "heal N",
    "heal N",
    "heal H",
    "slow T",
    "broken T",
    "leader",
    "update db",
];

/// The waits between random steps, in seconds. Most are as long as a few steps of an operation; the
/// last outlasts the fence.
const WAITS: [&str; 8] = ["0", "0", "0.25", "0.25", "0.5", "1", "4", "8"];

#[test]
fn operations_survive_random_faults_and_end_after_healing() {
    let mut seen = BTreeSet::new();
    for seed in 0..SEEDS {
        println!("seed {seed}");
        simulate(seed, &mut seen);
    }
    assert_eq!(Vec::from_iter(seen), ["failover", "given up", "move", "reset", "restore"]);
}

fn simulate(seed: u64, seen: &mut BTreeSet<&'static str>) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut world = World::new();
    for node in NODES {
        play(&mut world, &format!("node {node};btrfs {node}"));
    }
    play(
        &mut world,
        "fence 4;secret;service db 1 volume=data copies=2;wait 3;schedule data 20;backup data;wait 1",
    );
    for _ in 0..STEPS_PER_SEED {
        let before = find(&world, "data");
        let line = choose(&world, &before, &mut random);
        println!("  {}: {line}", show(&world, "data"));
        attempt(&mut world, &line);
        play(&mut world, &format!("wait {}", WAITS.choose(&mut random).unwrap()));
        let after = find(&world, "data");
        assert!(
            after.epoch >= before.epoch
                && (after.node_id == before.node_id || after.epoch > before.epoch)
        );
        seen.extend(after.status.last_operation.map(|operation| match operation.source {
            _ if operation.error.is_some() => "given up",
            DataSource::Holder => "move",
            DataSource::Copy => "failover",
            DataSource::Backup { .. } => "restore",
            DataSource::Empty => "reset",
            DataSource::Local(_) => "adoption",
        }));
    }
    NODES.iter().for_each(|node| attempt(&mut world, &format!("heal {node}")));
    play(&mut world, "wait 5");
    // Only one state needs the user's help: the volume awaits its data, because its switchover was
    // superseded by an operation that then failed.
    if find(&world, "data").status.awaits_data {
        play(&mut world, "restore data;wait 2");
    }
    play(&mut world, "copies data 0;copies data 2 60;wait 8;containers 1");
    let Volume { status, .. } = find(&world, "data");
    assert!(status.operation.is_none() && status.is_failover_armed, "{status:?}");
    assert!(status.copies.iter().filter(|it| it.as_of.is_some()).count() == 2, "{status:?}");
    assert!(status.former.iter().all(|it| it.retained_as.is_some()), "{status:?}");
}

fn choose(world: &World, volume: &Volume, random: &mut StdRng) -> String {
    let any = *NODES.choose(random).unwrap();
    let target = volume
        .status
        .operation
        .as_ref()
        .map_or(any.to_owned(), |operation| world.state.node_name(operation.target));
    let line = STEPS.choose(random).unwrap().replace('N', any).replace('T', &target);
    line.replace('H', &world.state.node_name(volume.node_id))
}

/// Runs the step, unless the operator would have to confirm something false. The command may be
/// refused.
fn attempt(world: &mut World, line: &str) {
    let words: Vec<_> = line.split(' ').collect();
    let is_cut = matches!(world.hosts[&find(world, "data").node_id], Host::Cut(_));
    match words[..] {
        ["failover" | "restore" | "reset", ..] if is_cut => {}
        ["kill" | "cut", node] if world.hosts[&world.node(node)] != Host::Up => {}
        ["heal", node] => play(world, &format!("{line};quick {node};mended {node}")),
        _ => match command(world, &words) {
            Some(actions) => actions.into_iter().for_each(|actions| world.apply(actions)),
            None => step(world, line),
        },
    }
    world.settle();
}

fn play(world: &mut World, script: &str) {
    for line in script.split(';') {
        step(world, line);
        world.settle();
    }
}
