//! Tasks that write to their uploaded bind mounts.

use super::scripts::step;
use super::stacks::{LONG, PRUNE, deploy, service};
use super::world::World;
use shoal_model::spec::mount::ImageMount;
use shoal_model::spec::placement::Together;
use shoal_model::stack::{Content, Item};
use shoal_model::storage::uploaded_mount::{Written, repository};
use shoal_model::{Availability, NodeState};
use shoal_rules::data::uploaded_mounts::report;
use shoal_rules::data::uploaded_mounts::review::Review;
use shoal_rules::data::uploaded_mounts::scan::{self, CopyAnswers};

#[test]
fn a_renamed_service_gets_the_copy_even_before_the_leader_has_heard_of_a_write() {
    let mut world = on_the_fuller_node(Together::Data);
    release(&mut world, app("renamed", "1", Together::Data));
    assert_eq!(nodes_of(&world, "renamed"), "a");
}

#[test]
fn a_copy_is_forgotten_only_if_it_is_unused_and_its_node_finds_nothing_in_it() {
    for (written_on, records, node) in [("a", 1, "a"), ("", 0, "b")] {
        let mut world = on_the_fuller_node(Together::Data);
        find(&mut world, "");
        scale(&mut world, 0);
        assert!(scan::writes(&world.state, &CopyAnswers::new(), world.wall()).is_empty());
        find(&mut world, written_on);
        assert_eq!(world.state.project_copies().count(), records);
        scale(&mut world, 1);
        assert_eq!(nodes_of(&world, "app"), node);
    }
}

#[test]
fn a_task_leaves_its_written_copy_if_it_must_and_never_returns_to_an_older_one() {
    for (written_on, node) in [("a", "a"), ("ab", "b")] {
        let mut world = on_the_fuller_node(Together::Data);
        find(&mut world, "a");
        world.set_availability("a", Availability::Drain);
        world.wait(LONG);
        assert_eq!(nodes_of(&world, "app"), "b");
        assert!(report::of_service(&world.state, &world.service("app"))[0].is_stranded());
        world.set_availability("a", Availability::Active);
        scale(&mut world, 0);
        find(&mut world, written_on);
        scale(&mut world, 1);
        assert_eq!(nodes_of(&world, "app"), node);
    }
}

#[test]
fn replicas_gather_at_a_written_copy_unless_they_are_spread_or_have_their_own() {
    for (together, written_on, nodes) in
        [(Together::Data, "a", "aa"), (Together::Data, "ab", "ab"), (Together::Off, "a", "ab")]
    {
        let mut world = on_the_fuller_node(together);
        scale(&mut world, 2);
        assert_eq!(nodes_of(&world, "app"), "ab");
        find(&mut world, written_on);
        assert_eq!(nodes_of(&world, "app"), nodes);
    }
}

#[test]
fn new_files_wait_for_a_silent_node_unless_it_is_down() {
    let mut world = on_the_fuller_node(Together::Data);
    assert_eq!(review_in_silence(&world, "1"), Ok(0));
    assert!(review_in_silence(&world, "2").unwrap_err().contains("has not reported"));
    world.set_node_state(world.node("a"), NodeState::Down);
    assert_eq!(review_in_silence(&world, "2"), Ok(1));
}

#[test]
fn a_written_copy_is_guarded_and_named_after_its_service_has_gone() {
    let mut world = on_the_fuller_node(Together::Data);
    find(&mut world, "a");
    assert!(report::set_aside(&world.state, world.node("a")).is_empty());
    world.remove_service("app");
    world.wait(LONG);
    assert_eq!(report::set_aside(&world.state, world.node("a")).len(), 1);
    assert!(review_in_silence(&world, "2").unwrap_err().contains("has written `/conf`"));
}

/// `app` runs on node `a`, and node `b` is empty.
fn on_the_fuller_node(together: Together) -> World {
    let mut world = World::new();
    world.add_node("a", &[]);
    step(&mut world, "service filler 3");
    release(&mut world, app("app", "1", together));
    world.add_node("b", &[]);
    world
}

fn app(name: &str, files: &str, together: Together) -> Item {
    let mut item = service(name, "1", &[]);
    let Content::Service(app) = &mut item.content else { unreachable!() };
    app.spec.together = together;
    app.spec.task.container.image_mounts = vec![ImageMount {
        image: format!("{}:{files}", repository("shop", "./conf")),
        target: "/conf".to_owned(),
        ..ImageMount::default()
    }];
    item
}

fn release(world: &mut World, item: Item) {
    deploy(world, vec![item], PRUNE);
    world.wait(LONG);
}

fn scale(world: &mut World, replicas: u64) {
    world.scale("app", replicas);
    world.wait(LONG);
}

/// Simulates a response from every node. The nodes whose one-letter names are in `written_on`
/// report a modified file.
fn find(world: &mut World, written_on: &str) {
    let answers = scan::questions(&world.state, None).into_iter().map(|(id, images)| {
        let written = written_on.contains(&world.state.node_name(id)).then_some(Written::File);
        (id, images.into_iter().map(|image| (image, written.clone())).collect())
    });
    let writes = scan::writes(&world.state, &answers.collect(), world.wall());
    if !writes.is_empty() {
        world.apply(writes);
    }
    world.wait(LONG);
}

/// Reviews a version with these files. Returns the number of warnings, or the reason for the
/// refusal.
fn review_in_silence(world: &World, files: &str) -> Result<usize, String> {
    let item = app("app", files, Together::Data);
    let review = Review {
        state: &world.state,
        stack: "shop",
        specs: vec![&item.service().unwrap().spec.task],
        may_leave_writes: false,
        guessed_paths: &["./conf".to_owned()],
        answers: &CopyAnswers::new(),
    };
    review.check().map(|warnings| warnings.len()).map_err(|failure| failure.error.message)
}

fn nodes_of(world: &World, service: &str) -> String {
    let tasks = world.running().filter(|task| task.service_name == service);
    let mut names: Vec<_> =
        tasks.map(|task| world.state.node_name(task.node_id.unwrap())).collect();
    names.sort();
    names.concat()
}
