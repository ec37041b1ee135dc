//! The refusals and warnings that every client gets. The cluster is at the feature level of 0.1.0
//! throughout.

use super::{ID, World, spec};
use shoal_model::control::request::{ListHeldVolumes, ReviewChange, ReviewService};
use shoal_model::control::{PlannedChange, Review};
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::route::traefik::TraefikSettings;
use shoal_model::spec::{Mount, MountKind, OnPartition};
use shoal_model::stack::{Content, Item, StackService};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::volume::status::StandbyCopy;
use shoal_model::volume::{CopyPolicy, SlotKey, VolumePolicy};
use shoal_model::{
    Labels, Node, NodeId, NodeState, NodeStatus, ServiceSpec, Timestamp, Volume, VolumeId, testing,
};
use shoal_store::consensus::{Consensus as _, Leadership};
use std::time::Duration;

const HOLDER: NodeId = NodeId::from_bits(2);
const STANDBY: NodeId = NodeId::from_bits(3);
const VOLUME: VolumeId = VolumeId::from_bits(7);

#[tokio::test]
async fn a_node_with_the_data_of_a_replica_is_drained_only_by_force() {
    let world = with_database(NodeState::Ready).await;
    assert_eq!(review(&world, PlannedChange::Drain(STANDBY), false).await, Review::default());
    assert_refused(&world, PlannedChange::Drain(HOLDER), "volume `data` of db.1").await;
    let forced = review(&world, PlannedChange::Drain(HOLDER), true).await;
    assert_eq!(forced.refusal, None);
    assert!(forced.warnings[0].contains("its tasks stop until"), "{forced:?}");
    assert_eq!(world.ask(ListHeldVolumes(HOLDER)).await.unwrap()[0].id, VOLUME);

    // Remove the service's mount. The slot stays bound to the volume, but no task needs the data,
    // so a drain gets no warning.
    world.update(spec("db"), false).await.unwrap();
    assert_eq!(review(&world, PlannedChange::Drain(HOLDER), false).await, Review::default());
}

#[tokio::test]
async fn a_node_that_is_down_is_drained_and_removed_with_a_warning() {
    let world = with_database(NodeState::Down).await;
    for change in [PlannedChange::Drain(HOLDER), PlannedChange::RemoveNode(HOLDER)] {
        let review = review(&world, change, false).await;
        assert_eq!(review.refusal, None);
        assert!(review.warnings[0].contains("volume `data` of db.1"), "{review:?}");
    }
}

#[tokio::test]
async fn a_machine_stays_while_it_has_a_volume_or_its_last_copy() {
    let removal = |id| PlannedChange::RemoveMachine { id, purge: false };
    let world = with_database(NodeState::Ready).await;
    assert_refused(&world, removal(HOLDER), "in the volumes `data`").await;
    assert_eq!(review(&world, removal(STANDBY), false).await, Review::default());
    let world = with_database(NodeState::Down).await;
    assert_refused(&world, removal(STANDBY), "may be its only remaining data").await;
    let world = World::new();
    create(&world, Object::Node(Box::new(testing::ready_node(HOLDER)))).await;
    assert_refused(&world, removal(HOLDER), "it is the last node").await;
}

#[tokio::test]
async fn a_manager_refuses_by_itself_while_the_leader_may_be_too_old() {
    let world = with_database(NodeState::Ready).await;
    world.consensus.set_leadership(Leadership::Follower { leader: None });
    assert_refused(&world, PlannedChange::Drain(HOLDER), "volume `data` of db.1").await;
}

#[tokio::test]
async fn labels_open_a_route_only_by_force() {
    let settings = TraefikSettings { is_reviewed: true, ..TraefikSettings::default() };
    let mut shop = spec("shop");
    shop.labels.insert("traefik.http.routers.shop.rule".to_owned(), "Host(`shop.test`)".to_owned());
    shop.labels
        .insert("traefik.http.services.shop.loadbalancer.server.port".to_owned(), "80".to_owned());
    let world = World::new();
    world.create(shop).await.unwrap();
    let closed = PlannedChange::TraefikLabels(Box::new(settings.clone()));
    assert_eq!(review(&world, closed, false).await.refusal, None);
    let exposing = Box::new(TraefikSettings { exposed_by_default: true, ..settings });
    let opening = PlannedChange::TraefikLabels(exposing);
    assert_refused(&world, opening.clone(), "would open `shop.test`").await;
    assert_eq!(review(&world, opening, true).await.refusal, None);
}

#[tokio::test]
async fn a_mistyped_volume_and_a_setting_among_the_labels_of_containers_are_warned_of() {
    let world = with_database(NodeState::Ready).await;
    let warnings = async |change: fn(&mut ServiceSpec)| {
        let mut spec = Box::new(database(Labels::new()));
        change(&mut spec);
        world.ask(ReviewService { spec, rollback: false }).await.unwrap().concat()
    };
    let mistyped = warnings(|spec| {
        if let MountKind::Volume { name, .. } = &mut spec.task.container.mounts[0].kind {
            name.pop();
        }
    });
    assert!(mistyped.await.contains("no longer has volume `data` at /data"));
    let misplaced = warnings(|spec| {
        spec.task.container.labels.insert("shoal.readiness".to_owned(), "tcp:80".to_owned());
    });
    assert!(misplaced.await.contains("`deploy.labels`"));
    assert_eq!(warnings(|spec| spec.task.container.mounts[0].read_only = true).await, "");
}

#[tokio::test]
async fn keep_is_not_called_safe_on_shared_storage() {
    let world = World::new();
    for (kind, is_safe) in [("ext4", true), ("nfs", false)] {
        let mut spec = Box::new(database(Labels::new()));
        spec.on_partition = Some(OnPartition::Stop);
        if let MountKind::Volume { options, .. } = &mut spec.task.container.mounts[0].kind {
            options.insert("type".to_owned(), kind.to_owned());
        }
        let warnings = world.ask(ReviewService { spec, rollback: false }).await.unwrap().concat();
        assert!(warnings.contains("`--on-partition stop`"), "{warnings}");
        assert_eq!(warnings.contains("keep` is safe"), is_safe, "{warnings}");
    }
}

#[tokio::test]
async fn fencing_is_warned_of_once() {
    let world = World::new();
    let fenced = ServiceSpec { on_partition: Some(OnPartition::Stop), ..spec("db") };
    let request = ReviewService { spec: Box::new(fenced.clone()), rollback: false };
    let warnings = world.ask(request.clone()).await.unwrap();
    assert!(warnings[0].contains("`db` has `--on-partition stop`"), "{warnings:?}");
    world.create(fenced).await.unwrap();
    assert_eq!(world.ask(request).await.unwrap(), Vec::<String>::new());
}

#[tokio::test]
async fn a_stack_is_told_that_a_volume_keeps_its_options() {
    let world = with_database(NodeState::Ready).await;
    let deployment = |options: Labels| {
        let spec = database(options);
        let service =
            StackService { spec, keeps_replicas: false, dependencies: Vec::new(), is_built: false };
        let item = Item { place: String::new(), content: Content::Service(Box::new(service)) };
        PlannedChange::Stack { services: vec![item], names: ["db".to_owned()].into() }
    };
    assert_eq!(review(&world, deployment(Labels::new()), false).await, Review::default());
    let options = [("type".to_owned(), "tmpfs".to_owned())].into();
    let changed = review(&world, deployment(options), false).await;
    assert!(changed.warnings[0].contains("keeps its old `driver_opts`"), "{changed:?}");
}

#[tokio::test]
async fn automatic_failover_is_warned_of() {
    let world = with_database(NodeState::Ready).await;
    let change = |failover_within| {
        let every = Duration::from_secs(1);
        let copies = CopyPolicy {
            count: 1,
            every,
            size_bytes: None,
            bytes_per_second_max: None,
            failover_within,
        };
        let policy = Box::new(VolumePolicy { copies: Some(copies), ..VolumePolicy::default() });
        PlannedChange::VolumePolicy { id: VOLUME, policy }
    };
    assert_eq!(review(&world, change(None), false).await, Review::default());
    let armed = review(&world, change(Some(Duration::from_secs(60))), false).await;
    assert!(armed.warnings[0].contains("without confirmation"), "{armed:?}");
}

/// The slot `db.1` has its volume on [`HOLDER`], and a whole copy on [`STANDBY`].
async fn with_database(holder_state: NodeState) -> World {
    let world = World::new();
    let status = NodeStatus { state: holder_state, ..NodeStatus::default() };
    let holder = Node { status, ..testing::node(HOLDER) };
    let standby = Node { public_key_digest: [1; 32], ..testing::ready_node(STANDBY) };
    for node in [holder, standby] {
        create(&world, Object::Node(Box::new(node))).await;
    }
    world.create(database(Labels::new())).await.unwrap();
    let mut volume = Volume::new(VOLUME, "data".to_owned(), HOLDER);
    volume.bound_slots.insert(SlotKey { service_id: ID, slot: 1 });
    let as_of = Some(Timestamp(1));
    volume.status.copies.push(StandbyCopy {
        node_id: STANDBY,
        as_of,
        problem: None,
        snapshots: Vec::new(),
        serial: None,
        images: Vec::new(),
    });
    create(&world, Object::Volume(Box::new(volume))).await;
    world
}

fn database(options: Labels) -> ServiceSpec {
    let labels = [(STACK_LABEL.to_owned(), "shop".to_owned())].into();
    let name = "data".to_owned();
    let kind = MountKind::Volume { name, driver: String::new(), options, labels, no_copy: false };
    let target = "/data".to_owned();
    let mut spec = spec("db");
    spec.task.container.mounts.push(Mount {
        options: Default::default(),
        kind,
        target,
        read_only: false,
    });
    spec
}

async fn create(world: &World, object: Object) {
    world.consensus.propose(vec![StoreAction::Create(object)]).await.unwrap();
}

async fn review(world: &World, change: PlannedChange, force: bool) -> Review {
    world.ask(ReviewChange { change, force }).await.unwrap()
}

async fn assert_refused(world: &World, change: PlannedChange, text: &str) {
    let review = review(world, change, false).await;
    assert!(review.refusal.as_ref().is_some_and(|refusal| refusal.contains(text)), "{review:?}");
}
