//! The policies of volumes, their secrets, and what `svc explain` says about copies.

use super::{ID, World, spec};
use crate::loops::forecast::Forecast;
use crate::testing::CountingIds;
use shoal_model::cluster::Redacted;
use shoal_model::control::request::{CreateSecret, ExplainService, RemoveSecret, UpdateVolume};
use shoal_model::secret::{OnChange, SecretKind, SecretSpec};
use shoal_model::spec::{Mount, MountKind};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::volume::status::StandbyCopy;
use shoal_model::volume::{BackupPolicy, CopyPolicy, Repository, Retention, SlotKey, VolumePolicy};
use shoal_model::{Labels, NodeId, SecretId, ServiceSpec, Timestamp, Volume, VolumeId, testing};
use shoal_store::State;
use shoal_store::consensus::Consensus as _;
use std::sync::Arc;
use std::time::Duration;

const SECRET: SecretId = SecretId::from_bits(9);
const VOLUME: VolumeId = VolumeId::from_bits(7);

#[tokio::test]
async fn a_request_and_a_spec_are_refused_the_same_policies() {
    let world = with_volume(|_| {}).await;
    let every = Duration::from_secs(60);
    let copies = |count, failover_within| {
        let copies = CopyPolicy {
            count,
            every,
            size_bytes: None,
            bytes_per_second_max: None,
            failover_within,
        };
        VolumePolicy { copies: Some(copies), ..VolumePolicy::default() }
    };
    let refused = [
        (backup("rclone:a:b", "backup"), "Backup.To`"),
        (backup("-r", "backup"), "Backup.To`"),
        (backup("/b", "other"), "secret `other` does not exist"),
        (copies(5, None), "Copies.Count`"),
        (copies(1, Some(every)), "`--copy-every`"),
    ];
    for (policy, text) in refused {
        let of_request =
            world.ask(change(VolumePolicy::default(), policy.clone())).await.unwrap_err();
        let volumes = [("data".to_owned(), policy)].into();
        let of_spec = world.create(ServiceSpec { volumes, ..mounting() }).await.unwrap_err();
        assert!(
            of_request.message.contains(text) && of_spec.message.contains(text),
            "{of_request} {of_spec}"
        );
    }
    let volumes = [("other".to_owned(), copies(1, None))].into();
    let unmounted = world.create(ServiceSpec { volumes, ..mounting() }).await.unwrap_err();
    assert!(unmounted.message.contains("mounts no volume of that name"), "{unmounted}");
}

#[tokio::test]
async fn a_shared_volume_gets_no_policy() {
    let world = with_volume(|volume| volume.shared = true).await;
    let refusal =
        world.ask(change(VolumePolicy::default(), backup("/b", "backup"))).await.unwrap_err();
    assert!(refusal.message.contains("shared storage"), "{refusal}");
}

#[tokio::test]
async fn a_secret_stays_while_a_backup_needs_it() {
    let world = with_volume(|_| {}).await;
    let policy = backup("/b", "backup");
    world.ask(change(VolumePolicy::default(), policy.clone())).await.unwrap();
    let refusal = world.ask(RemoveSecret { id: SECRET, is_strict: false }).await.unwrap_err();
    assert!(refusal.message.contains("`shoal volume backup data --off`"), "{refusal}");
    world.ask(change(policy, VolumePolicy::default())).await.unwrap();
    world.ask(RemoveSecret { id: SECRET, is_strict: false }).await.unwrap();
}

#[tokio::test]
async fn a_task_without_its_holder_is_offered_the_best_copy_with_its_age() {
    let world = World::new();
    world.create(mounting()).await.unwrap();
    world.make_tasks(1);
    let [holder, near, far] = [1, 2, 3].map(NodeId::from_bits);
    let mut volume = Volume::new(VOLUME, "data".to_owned(), holder);
    volume.bound_slots.insert(SlotKey { service_id: ID, slot: 1 });
    let copy = |node_id, age: i64| StandbyCopy {
        node_id,
        as_of: Some(Timestamp::from_seconds(-age)),
        problem: None,
        snapshots: Vec::new(),
        serial: None,
        images: Vec::new(),
    };
    volume.status.copies = vec![copy(near, 12), copy(far, 40)];
    let nodes = [testing::node(holder), testing::ready_node(near), testing::ready_node(far)];
    let objects = nodes
        .map(|it| Object::Node(Box::new(it)))
        .into_iter()
        .chain([Object::Volume(Box::new(volume))]);
    world.consensus.propose(objects.map(StoreAction::Create).collect()).await.unwrap();
    let mut loops = Forecast::new(
        State::clone(&world.store.view()),
        Timestamp(3),
        Arc::new(CountingIds::after(99)),
    );
    loops.step().unwrap();
    world.store.install(loops.state);
    let fix = world.ask(ExplainService(ID)).await.unwrap().tasks.remove(0).fix;
    assert!(fix.contains("`shoal volume failover data --node-is-off`"), "{fix}");
    assert!(fix.ends_with(&format!("on node `{near}`, is 12 seconds old")), "{fix}");
}

async fn with_volume(adjust: fn(&mut Volume)) -> World {
    let world = World::new();
    let kind = SecretKind::Secret;
    let name = "backup".to_owned();
    let labels = Labels::new();
    let spec =
        Box::new(SecretSpec { kind, name, labels, templated: false, on_change: OnChange::Restart });
    world
        .ask(CreateSecret { id: SECRET, spec, data: Redacted(b"RESTIC_PASSWORD=x".to_vec()) })
        .await
        .unwrap();
    let mut volume = Volume::new(VOLUME, "data".to_owned(), NodeId::from_bits(1));
    adjust(&mut volume);
    world
        .consensus
        .propose(vec![StoreAction::Create(Object::Volume(Box::new(volume)))])
        .await
        .unwrap();
    world
}

fn change(before: VolumePolicy, policy: VolumePolicy) -> UpdateVolume {
    UpdateVolume { id: VOLUME, before: Box::new(before), policy: Box::new(policy) }
}

fn backup(location: &str, secret: &str) -> VolumePolicy {
    let repository = Repository { location: location.to_owned(), secret: secret.to_owned() };
    let keep = Retention::default();
    let pause_max = Duration::ZERO;
    let backup = BackupPolicy {
        repository,
        schedule: None,
        keep,
        pause_max,
        before: None,
        after: None,
        verify: None,
        verify_every: None,
        check_every: None,
        size_bytes_min: None,
    };
    VolumePolicy { backup: Some(backup), ..VolumePolicy::default() }
}

fn mounting() -> ServiceSpec {
    let name = "data".to_owned();
    let driver = String::new();
    let options = Labels::new();
    let labels = Labels::new();
    let kind = MountKind::Volume { name, driver, options, labels, no_copy: false };
    let mut spec = spec("db");
    spec.task.container.mounts.push(Mount {
        options: Default::default(),
        kind,
        target: "/data".to_owned(),
        read_only: false,
    });
    spec
}
