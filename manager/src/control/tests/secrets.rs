//! Secrets: the contents of responses, the revisions that are kept, and the writes that the store
//! refuses.

use super::rollbacks::{complete, roll_back};
use super::{World, spec};
use shoal_model::cluster::Redacted;
use shoal_model::cluster::level;
use shoal_model::control::Steering;
use shoal_model::control::request::{
    CreateSecret, ListSecrets, RemoveSecret, SteerService, UpdateSecret,
};
use shoal_model::secret::{OnChange, SecretKind, SecretRef, SecretSpec};
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::{Labels, Secret, SecretId};
use shoal_store::consensus::Consensus as _;

const ID: SecretId = SecretId::from_bits(9);
const LIST: ListSecrets = ListSecrets { id: None, config_data: true };

#[tokio::test]
async fn only_needed_revisions_are_kept_and_none_is_shown() {
    let world = with_user().await;
    for byte in 2..=4 {
        world.ask(update(&world, byte)).await.unwrap();
    }
    let secret = stored(&world);
    let service = world.service().await.service;
    let data =
        service.specs().map(|spec| secret.revision(spec.task.revision_of(ID).unwrap()).data.0[0]);
    assert_eq!((data.collect(), secret.older.len()), (vec![4, 3, 1], 2));
    let shown = world.ask(LIST).await.unwrap().remove(0);
    assert!(shown.newest.data.0.is_empty() && shown.older.is_empty());
}

#[tokio::test]
async fn new_data_keeps_the_users_pause_and_abort_restores_the_old() {
    let world = with_user().await;
    let id = world.service().await.service.id;
    world.ask(update(&world, 2)).await.unwrap();
    world.ask(SteerService { id, steering: Steering::Pause }).await.unwrap();
    world.ask(update(&world, 3)).await.unwrap();
    assert!(world.service().await.service.update_status.unwrap().state.is_paused());
    world.ask(SteerService { id, steering: Steering::Abort }).await.unwrap();
    assert_eq!(world.service().await.service.spec.task.revision_of(ID), Some(1));
    assert_eq!(stored(&world).revision(1).data.0[0], 1);
}

#[tokio::test]
async fn a_rollback_past_a_scaling_restores_the_old_data_or_is_refused() {
    for (level, revision) in [(level::V0_3, 2), (level::V0_4, 1)] {
        let world = with_user().await;
        world.consensus.propose(vec![StoreAction::RaiseFeatureLevel(level)]).await.unwrap();
        world.ask(update(&world, 2)).await.unwrap();
        complete(&world).await;
        let mut scaled = world.service().await.service.spec;
        scaled.mode = shoal_model::ServiceMode::Replicated { replicas: 3 };
        world.update(scaled, false).await.unwrap();
        assert_eq!(roll_back(&world).await.is_ok(), revision == 1);
        assert_eq!(world.service().await.service.spec.task.revision_of(ID), Some(revision));
    }
}

#[tokio::test]
async fn the_store_refuses_decisions_that_overlooked_a_service() {
    let world = with_user().await;
    let mut newer = stored(&world);
    newer.newest.number += 1;
    for action in [
        StoreAction::Update(Object::Secret(Box::new(newer))),
        StoreAction::Remove { key: ObjectKey::Secret(ID), version: None },
    ] {
        world.consensus.propose(vec![action]).await.unwrap_err();
    }
}

#[tokio::test]
async fn new_data_replaces_the_tasks_with_a_variable_even_if_files_are_rewritten_in_place() {
    let world = World::new();
    world.consensus.propose(vec![StoreAction::RaiseFeatureLevel(level::V0_2)]).await.unwrap();
    let mut secret = creation();
    secret.spec.on_change = OnChange::Nothing;
    world.ask(secret.clone()).await.unwrap();
    let mut spec = spec("web");
    spec.task.container.secrets.push(SecretRef::variable("PW".to_owned(), "pw".to_owned()));
    world.create(spec).await.unwrap();
    let in_place = |byte| UpdateSecret { spec: secret.spec.clone(), ..update(&world, byte) };
    let refusal = world.ask(in_place(0)).await.unwrap_err();
    assert!(refusal.message.contains("NUL"), "{refusal}");
    world.ask(in_place(2)).await.unwrap();
    let service = world.service().await.service;
    assert_eq!((service.spec_version, service.spec.task.revision_of(ID)), (2, Some(2)));
}

#[tokio::test]
async fn a_strict_removal_is_refused_only_until_the_update_has_completed() {
    for (then, is_strict, is_removed) in [
        ("nothing", true, false),
        ("pause", true, false),
        ("update again", true, false),
        ("complete", true, true),
        ("nothing", false, true),
    ] {
        let world = with_user().await;
        let mut next = spec("web");
        world.update(next.clone(), false).await.unwrap();
        let id = world.service().await.service.id;
        next.task.force_update += 1;
        match then {
            "pause" => world.ask(SteerService { id, steering: Steering::Pause }).await.unwrap(),
            "update again" => world.update(next, false).await.unwrap(),
            "complete" => complete(&world).await,
            _ => {}
        }
        match world.ask(RemoveSecret { id: ID, is_strict }).await {
            Ok(()) => assert!(is_removed, "{then}"),
            Err(refusal) => assert!(!is_removed && refusal.message.contains("--force"), "{then}"),
        }
    }
}

fn creation() -> CreateSecret {
    let spec = SecretSpec {
        kind: SecretKind::Secret,
        name: "pw".to_owned(),
        labels: Labels::new(),
        templated: false,
        on_change: OnChange::Restart,
    };
    CreateSecret { id: ID, spec: Box::new(spec), data: Redacted(vec![1]) }
}

fn update(world: &World, byte: u8) -> UpdateSecret {
    let version = stored(world).meta.version;
    let data = Some(Redacted(vec![byte]));
    UpdateSecret { id: ID, version, spec: creation().spec, data, new_revision: true }
}

fn stored(world: &World) -> Secret {
    Secret::clone(world.store.view().secret(ID).unwrap())
}

async fn with_user() -> World {
    let world = World::new();
    world.ask(creation()).await.unwrap();
    let mut spec = spec("web");
    spec.task.container.secrets.push(SecretRef {
        kind: SecretKind::Secret,
        id: ID,
        name: "pw".to_owned(),
        target: "pw".to_owned(),
        uid: 0,
        gid: 0,
        mode: 0o400,
        revision: 0,
        is_variable: false,
    });
    world.create(spec).await.unwrap();
    world
}
