//! Tests attempts to bypass access checks: through chosen ids, labels, texts and watches, and
//! through changes between the check and the write.

use super::matrix::{item, restore};
use super::team::{BANK, NODE, SHOP, as_dan, create, send, with_stacks};
use crate::control::tests::World;
use crate::loops::deployer::Deployer;
use crate::runner::Reconciler as _;
use crate::testing::CountingIds;
use futures_util::StreamExt as _;
use shoal_model::access::CredentialDigest;
use shoal_model::control::request::{
    DeployStack, FindService, GetService, LogOut, MayBuild, MayEnter, PlanChanges, RemoveNetwork,
    RemoveSecret, RemoveService, RestoreVolumes, ReviewNewVolumes, StageStack, UpdateService,
};
use shoal_model::control::{ControlRequest, WatchEvent, WatchKind, WatchRequest, WatchStart};
use shoal_model::rpc::ErrorCode;
use shoal_model::secret::{SecretKind, SecretRef};
use shoal_model::stack::{Item, Stage};
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::volume::DataSource;
use shoal_model::volume::feed::ListedBackup;
use shoal_model::volume::found::LocalData;
use shoal_model::volume::restore::{
    BackupList, Decision, Goal, ListKey, NamedVolume, Pick, RestoreAnswer,
};
use shoal_model::{
    DeploymentId, Labels, NetworkId, OperationId, SecretId, ServiceId, ServiceSpec, TaskId,
    Timestamp, Version, Volume, VolumeId,
};
use shoal_rules::Moment;
use shoal_rules::access::Gate;
use shoal_rules::data::volumes::changes::operation;
use shoal_store::consensus::Consensus as _;
use std::collections::BTreeSet;
use std::sync::Arc;

const WEB: ServiceId = ServiceId::from_bits(SHOP.bits);

#[tokio::test]
async fn a_search_for_old_backups_opens_no_repository_that_the_caller_may_not_use() {
    let world = with_stacks(&[SHOP, BANK]).await;
    let mut spec = Box::new(SHOP.spec("db"));
    let mounting = shoal_model::testing::mounting("db", &[("shop_new", "/data")]);
    spec.task.container.mounts = mounting.task.container.mounts;
    spec.volumes.insert("shop_new".to_owned(), BANK.policy());
    let request = ReviewNewVolumes { spec, lists: Default::default() };
    for user in ["dan", "vera"] {
        let refusal = send(&world, user, request.clone().into()).await.err();
        assert_eq!(refusal.map(|it| it.code), Some(ErrorCode::PermissionDenied));
    }
    assert!(world.ask(request).await.unwrap().halt.is_some());
}

#[tokio::test]
async fn an_id_that_the_caller_chooses_reaches_no_other_stack() {
    let world = with_stacks(&[SHOP, BANK]).await;
    let staged = |name: &str, first| StageStack {
        name: name.to_owned(),
        id: DeploymentId::from_bits(7),
        first,
        items: Item::of_file("text"),
    };
    world.ask(staged("bank", 0)).await.unwrap();
    let before = world.store.view();
    let secret = SHOP.secret(BANK.bits, SecretKind::Secret, "new");
    let requests: [ControlRequest; 6] = [
        SHOP.service(BANK.bits, "new").into(),
        SHOP.network(BANK.bits, "new").into(),
        PlanChanges { secrets: vec![secret.clone()], ..PlanChanges::default() }.into(),
        secret.into(),
        staged("shop", 1).into(),
        // The deployment's id must be rejected too, because a failed deployment discards the staged
        // parts with its id.
        SHOP.deployment(7, Vec::new()).into(),
    ];
    for request in requests {
        let refusal = send(&world, "dan", request.clone()).await.unwrap_err();
        assert!(refusal.message.contains("is taken: choose another"), "{request:?}: {refusal}");
    }
    assert!(world.store.view() == before);
}

#[tokio::test]
async fn a_label_moves_no_object_whoever_changes_it() {
    let world = with_stacks(&[SHOP, BANK]).await;
    for labels in [BANK.labels(), Labels::new()] {
        let request = update(&world, WEB, |spec| spec.labels = labels);
        assert_eq!(as_dan(&world, request).await.unwrap_err().code, ErrorCode::PermissionDenied);
    }
    let theirs = ServiceId::from_bits(BANK.bits);
    world.ask(update(&world, theirs, |spec| spec.labels = SHOP.labels())).await.unwrap();
    let found = as_dan(&world, FindService("bank_web".to_owned())).await;
    assert_eq!(found.unwrap_err().code, ErrorCode::NotFound);

    // A deployer's deployment does not prune the other stack's service, although that now has the
    // labels of `shop`.
    let mut pruning = SHOP.deployment(7, Vec::new());
    pruning.options.prune = true;
    as_dan(&world, pruning).await.unwrap();
    run_deployer(&world).await;
    let state = world.store.view();
    assert_eq!(Vec::from_iter(state.live_services().map(|service| service.id)), [theirs]);
}

#[tokio::test]
async fn an_error_names_only_what_the_caller_sees() {
    let world = with_stacks(&[SHOP, BANK]).await;
    let owners = [(SHOP, "by service `shop_web`"), (BANK, "another stack publishes port")];
    for (stack, holder) in owners {
        let mut request = SHOP.service(7, "new");
        request.spec.endpoint.ports.push(stack.port());
        let refusal = as_dan(&world, request).await.unwrap_err();
        assert!(refusal.message.contains(holder) && !refusal.message.contains("bank"), "{refusal}");
    }
    let mut guest = BANK.service(7, "guest");
    guest.spec.name = "guest".to_owned();
    guest.spec.task.networks = SHOP.spec("web").task.networks;
    world.ask(guest).await.unwrap();
    let refusal = as_dan(&world, RemoveNetwork(NetworkId::from_bits(SHOP.bits))).await.unwrap_err();
    assert!(refusal.message.contains("services `<hidden>`, `shop_web`"), "{refusal}");
}

#[tokio::test]
async fn a_version_is_checked_with_the_rights_of_who_commits_it() {
    let world = with_stacks(&[SHOP]).await;
    let mut spec = SHOP.spec("root");
    spec.task.container.privileged = true;
    let id = DeploymentId::from_bits(7);
    let piece = StageStack { name: "shop".to_owned(), id, first: 0, items: vec![item(spec)] };
    world.ask(piece).await.unwrap();
    let commit = DeployStack { staged: 1, ..SHOP.deployment(7, Vec::new()) };
    assert_eq!(as_dan(&world, commit).await.unwrap_err().code, ErrorCode::PermissionDenied);
}

#[tokio::test]
async fn each_entry_of_a_deployer_that_follows_staged_parts_makes_the_others_stale() {
    let world = with_stacks(&[SHOP]).await;
    let id = DeploymentId::from_bits(7);
    let piece =
        |first| StageStack { name: "shop".to_owned(), id, first, items: Item::of_file("a") };
    let seal = || world.store.view().stack_part(id, 0).unwrap().meta.version;
    for first in [0, 1] {
        as_dan(&world, piece(first)).await.unwrap();
        assert_eq!(seal(), world.store.view().version());
    }
    as_dan(&world, DeployStack { staged: 2, ..SHOP.deployment(7, Vec::new()) }).await.unwrap();
    assert_eq!(seal(), world.store.view().stack_by_name("shop").unwrap().meta.version);
}

#[tokio::test]
async fn a_service_is_not_released_with_a_secret_that_has_become_anothers_since_the_commit() {
    let world = with_stacks(&[SHOP]).await;
    world.ask(SHOP.secret(7, SecretKind::Secret, "late")).await.unwrap();
    let mut spec = SHOP.spec("new");
    spec.task.container.secrets.push(SecretRef::variable("LATE".to_owned(), SHOP.named("late")));
    as_dan(&world, SHOP.deployment(7, vec![item(spec)])).await.unwrap();

    world.ask(RemoveSecret { id: SecretId::from_bits(7), is_strict: false }).await.unwrap();
    let mut theirs = SHOP.secret(8, SecretKind::Secret, "late");
    theirs.spec.labels = BANK.labels();
    world.ask(theirs).await.unwrap();
    run_deployer(&world).await;
    let state = world.store.view();
    assert!(state.service_by_name("shop_new").is_none());
    let stage = &state.stack_by_name("shop").unwrap().deployment.members[0].stage;
    assert!(matches!(stage, Stage::Skipped(why) if why.contains("permission denied")), "{stage:?}");
}

#[tokio::test]
async fn a_request_is_admitted_again_in_a_newer_state_and_writes_only_to_its_stack() {
    let world = with_stacks(&[SHOP, BANK]).await;
    let state = world.store.view();
    let dan = state.access_of(Some(CredentialDigest::of_token("dan").id()), Timestamp(1)).unwrap();
    let gate = Gate::open(&state, &dan, &RemoveService(WEB).into()).unwrap();
    let removal = |key| [StoreAction::Remove { key, version: None }];
    gate.admit_writes(&state, &removal(ObjectKey::Service(WEB))).unwrap();
    let theirs = ObjectKey::Volume(VolumeId::from_bits(BANK.bits));
    for key in [theirs, ObjectKey::Node(NODE), ObjectKey::Cluster] {
        let refusal = gate.admit_writes(&state, &removal(key)).unwrap_err().error;
        assert!(refusal.message.ends_with("--role admin`"), "{refusal}");
    }

    world.ask(update(&world, WEB, |spec| spec.task.container.privileged = true)).await.unwrap();
    gate.readmit(&world.store.view()).unwrap_err();
}

#[tokio::test]
async fn a_deployer_makes_only_its_own_stack_and_begins_no_adoption() {
    let state = with_stacks(&[SHOP, BANK]).await.store.view();
    let dan = state.access_of(Some(CredentialDigest::of_token("dan").id()), Timestamp(1)).unwrap();
    let gate = Gate::open(&state, &dan, &RemoveService(WEB).into()).unwrap();
    let may_make = |name| {
        let stack = Object::Stack(Box::new(state.stack_by_name(name).unwrap().clone()));
        gate.admit_writes(&state, &[StoreAction::Create(stack)]).is_ok()
    };
    assert_eq!(["shop", "bank"].map(may_make), [true, false]);
    let may_begin = |source| {
        let mut volume = Volume::clone(state.volume(VolumeId::from_bits(SHOP.bits)).unwrap());
        volume.status.operation = Some(operation(OperationId::MIN, source, NODE, Timestamp(1)));
        gate.admit_writes(&state, &[StoreAction::Update(Object::Volume(Box::new(volume)))]).is_ok()
    };
    let adoption = DataSource::Local(LocalData::Directory("/etc".to_owned()));
    assert_eq!([DataSource::Empty, adoption].map(may_begin), [true, false]);
}

#[tokio::test]
async fn a_repeated_request_counts_as_done_only_if_it_removes_what_is_gone() {
    let state = with_stacks(&[SHOP]).await.store.view();
    let vera =
        state.access_of(Some(CredentialDigest::of_token("vera").id()), Timestamp(1)).unwrap();
    let is_done = |request: ControlRequest| {
        Gate::finds_it_done(&request, &Gate::open(&state, &vera, &request).unwrap_err())
    };
    assert!(is_done(RemoveService(ServiceId::MIN).into()));
    assert!(!is_done(RemoveService(WEB).into()) && !is_done(GetService(ServiceId::MIN).into()));
}

#[tokio::test]
async fn a_viewer_may_write_the_end_of_its_own_login() {
    let state = with_stacks(&[SHOP]).await.store.view();
    let id = CredentialDigest::of_token("vera").id();
    let vera = state.access_of(Some(id), Timestamp(1)).unwrap();
    let removal = StoreAction::Remove { key: ObjectKey::Credential(id), version: None };
    Gate::open(&state, &vera, &LogOut.into()).unwrap().admit_writes(&state, &[removal]).unwrap();
}

#[tokio::test]
async fn no_part_of_a_plan_gets_past_the_lock_of_its_stack() {
    let world = with_stacks(&[SHOP]).await;
    world.ask(update(&world, WEB, |spec| spec.task.container.privileged = true)).await.unwrap();
    let empty = PlanChanges::default;
    for plan in [
        PlanChanges { remove: vec![WEB], ..empty() },
        PlanChanges { roll_back: vec![WEB], ..empty() },
        PlanChanges { networks: vec![SHOP.network(7, "new")], ..empty() },
        PlanChanges { secrets: vec![SHOP.secret(7, SecretKind::Config, "new")], ..empty() },
        PlanChanges { services: vec![SHOP.service(7, "new")], ..empty() },
        PlanChanges { services: vec![SHOP.service(SHOP.bits, "web")], ..empty() },
    ] {
        let refusal = send(&world, "dan", plan.into()).await.unwrap_err();
        assert!(refusal.message.contains("only admins can change or enter"), "{refusal}");
    }
}

#[tokio::test]
async fn a_locked_stack_takes_no_build_of_a_deployer() {
    let world = with_stacks(&[SHOP]).await;
    let build = || MayBuild(SHOP.name.to_owned());
    as_dan(&world, build()).await.unwrap();
    world.ask(update(&world, WEB, |spec| spec.task.container.privileged = true)).await.unwrap();
    let refusal = as_dan(&world, build()).await.unwrap_err();
    assert!(refusal.message.contains("only admins can change or enter"), "{refusal}");
}

#[tokio::test]
async fn a_task_that_is_older_than_its_services_spec_is_entered_by_its_own() {
    let world = with_stacks(&[SHOP]).await;
    let state = world.store.view();
    let mut old = shoal_model::Task::clone(state.task(TaskId::from_bits(SHOP.bits)).unwrap());
    old.id = TaskId::from_bits(7);
    Arc::make_mut(&mut old.spec).container.privileged = true;
    create(&world, [Object::Task(Box::new(old))]).await;
    as_dan(&world, MayEnter(TaskId::from_bits(SHOP.bits))).await.unwrap();
    let refusal = as_dan(&world, MayEnter(TaskId::from_bits(7))).await.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::PermissionDenied);
}

#[tokio::test]
async fn a_restore_from_a_shared_repository_takes_only_backups_of_the_own_stack() {
    for (of, is_restored) in [(SHOP, true), (BANK, false)] {
        let world = with_stacks(&[SHOP, BANK]).await;
        // Only the volume id in the repository shows whose backup this is: a volume with the same
        // name may have belonged to another stack.
        let backup = ListedBackup {
            snapshot: "abcdef01".repeat(8),
            at: Timestamp(0),
            volume: SHOP.named("data"),
            volume_id: Some(VolumeId::from_bits(of.bits)),
            host: String::new(),
            backup_id: None,
            with: Vec::new(),
            instant: None,
            caveat: None,
        };
        let key = ListKey { repository: SHOP.repository(), volume: None };
        let id = Some(VolumeId::from_bits(SHOP.bits));
        let request = RestoreVolumes {
            goal: Goal::Into {
                source: NamedVolume { name: SHOP.named("data"), id },
                target: NamedVolume { name: SHOP.named("copy"), id: None },
            },
            pick: Pick::Snapshot("abcdef01".to_owned()),
            node_id: Some(NODE),
            lists: vec![BackupList { key, backups: vec![backup] }],
            ..restore(SHOP)
        };
        let answer = as_dan(&world, request).await;
        let is_begun = matches!(&answer, Ok(RestoreAnswer::Decided { decisions, .. })
            if matches!(decisions[..], [Decision::Begun { .. }]));
        let state = world.store.view();
        let copy = state.volume_by_name(NODE, "shop_copy").map(|copy| Volume::stack(copy));
        assert_eq!(
            (is_begun, copy),
            (is_restored, is_restored.then_some(Some("shop"))),
            "{answer:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_tells_nothing_of_another_stack_also_when_it_resumes() {
    let world = with_stacks(&[SHOP, BANK]).await;
    let (all, position) = round(&world, WatchStart::Snapshot).await;
    let own = ["reset", "shop_data", "shop_key", "shop_net", "shop_page", "shop_web", "shop_web.1"];
    assert_eq!(Vec::from_iter(all), own);
    for stack in [SHOP, BANK] {
        world
            .ask(RemoveSecret { id: SecretId::from_bits(stack.bits + 1), is_strict: false })
            .await
            .unwrap();
        world.ask(stack.service(stack.bits + 7, "new")).await.unwrap();
    }
    let removed = format!("removed {}", SecretId::from_bits(SHOP.bits + 1));
    assert_eq!(
        round(&world, WatchStart::After(position)).await.0,
        BTreeSet::from([removed, SHOP.named("new")])
    );
}

/// Collects the events that a viewer's watch sends up to its first position.
async fn round(world: &World, start: WatchStart) -> (BTreeSet<String>, Version) {
    use WatchKind::{Config, Network, Secret, Service, Task, Volume};
    let kinds = [Service, Task, Network, Volume, Secret, Config].into();
    let vera = Some(CredentialDigest::of_token("vera").id());
    let mut events = world.api.watch_as(vera, WatchRequest { kinds, service_id: None, start });
    let mut names = BTreeSet::new();
    loop {
        let event = events.next().await.unwrap().unwrap();
        assert!(!format!("{event:?}").contains("password-of"), "{event:?}");
        names.insert(match event {
            WatchEvent::Synced(position) => return (names, position),
            WatchEvent::Reset => "reset".to_owned(),
            WatchEvent::Service(view) => view.service.spec.name,
            WatchEvent::Task(task, _) => task.name(),
            WatchEvent::Network(network) => network.spec.name,
            WatchEvent::Volume(volume) => volume.name,
            WatchEvent::Secret(secret) => secret.spec.name,
            WatchEvent::Removed(_, key) => format!("removed {}", key.id_text()),
            WatchEvent::Node(_) => unreachable!("nodes are not asked for"),
        });
    }
}

pub(super) fn update(
    world: &World,
    id: ServiceId,
    change: impl FnOnce(&mut ServiceSpec),
) -> UpdateService {
    let state = world.store.view();
    let stored = state.service(id).unwrap();
    let mut spec = Box::new(stored.spec.clone());
    change(&mut spec);
    UpdateService {
        id,
        version: stored.meta.version,
        spec,
        rollback: false,
        canary: None,
        is_strict: false,
    }
}

/// Runs the leader's loop until it has nothing to do.
pub(super) async fn run_deployer(world: &World) {
    let now = Moment::from(Timestamp(1));
    // Derive the ids from the store's version, so that they differ from those of earlier runs.
    let first_id = (1 + world.store.view().version().0) << 40;
    let (mut deployer, ids) = (Deployer::default(), CountingIds::after(first_id));
    loop {
        let actions = deployer.plan(&world.store.view(), now, &ids).actions;
        if actions.is_empty() {
            return;
        }
        world.consensus.propose(actions).await.unwrap();
    }
}

#[tokio::test]
async fn of_two_deployments_at_once_only_one_becomes_the_writer_of_a_volume() {
    let world = with_stacks(&[SHOP, BANK]).await;
    let [shop, bank] = [SHOP, BANK].map(|stack| {
        let mut spec = stack.spec("db");
        let mounting = shoal_model::testing::mounting("db", &[("orders", "/data")]);
        spec.task.container.mounts = mounting.task.container.mounts;
        stack.deployment(stack.bits + 7, vec![item(spec)])
    });
    let (shop, bank) = tokio::join!(world.ask(shop), world.ask(bank));
    let refusals = Vec::from_iter(shop.err().into_iter().chain(bank.err()));
    assert!(
        matches!(&refusals[..], [one] if one.message.contains("second writer")),
        "{refusals:?}"
    );
}
