//! Tests of affinity, anti-affinity, rebalancing, and the plans of nodes. Requests go through the
//! real handlers.

use super::scripts::step;
use super::world::World;
use crate::context::Context;
use crate::control::ControlApi;
use crate::testing::{CountingIds, LocalConsensus, ManualClock};
use proptest::prelude::*;
use shoal_model::cluster::level::{FEATURE_LEVEL, V0_3};
use shoal_model::control::request::{
    ExplainService, PlanDrain, PlanNodeLoss, PlanRebalance, PlanReplacement, RebalanceServices,
    UpdateService,
};
use shoal_model::control::{NodeLoss, Request, Rescue, Response, ServicePlan};
use shoal_model::messages::session::ManagerPeer;
use shoal_model::rpc::{Method, RpcError};
use shoal_model::spec::placement::{Affinity, AffinityKind, Rebalance};
use shoal_model::spec::{Mount, MountKind};
use shoal_model::store::command::StoreAction;
use shoal_model::task::ContainerStatus;
use shoal_model::{NodeState, RaftNodeId, ServiceSpec, TaskId, TaskState, TaskStatus, Volume};
use shoal_rules::data::volumes::changes::backup_as_of;
use shoal_rules::task::in_rotation;
use shoal_store::Store;
use shoal_store::consensus::Consensus as _;
use shoal_transport::{Connector, Expect, RpcStream, TransportError};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// `web` has four tasks on `a`, and `b` has just come back.
const LOPSIDED: &str = "node a\nnode b\nservice web 4\nkill b\nwait 4\nheal b\non web a:4";

/// Plays the steps of [`step`], and `set NAME [near=SERVICE] [apart=SERVICE] [auto]`,
/// `rebalance NAME…`, `skip SECONDS`, `on NAME NODE:TASKS…` (the wanted ones), `moved NAME N`,
/// `requested NAME true|false` and `explain NAME TEXT`.
fn play(world: &mut World, script: &str) {
    for line in script.lines().map(str::trim) {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["set", name, ref options @ ..] => {
                world.change_service(name, |service| set(&mut service.spec, options));
            }
            ["rebalance", ref names @ ..] => {
                let asked = Rebalance { requested_at: Some(world.wall()), ..Rebalance::default() };
                for name in names {
                    world.change_service(name, |it| {
                        it.rebalance = Rebalance { current: it.rebalance.current, ..asked.clone() };
                    });
                }
            }
            ["on", name, ref nodes @ ..] => {
                assert_eq!(spread(world, name), nodes.join(" "), "{line}")
            }
            ["skip", seconds] => world.skip(Duration::from_secs(seconds.parse().unwrap())),
            ["moved", name, count] => {
                assert_eq!(world.service(name).rebalance.moved.to_string(), count, "{line}");
            }
            ["requested", name, word] => {
                let is_requested = world.service(name).rebalance.requested_at.is_some();
                assert_eq!(is_requested.to_string(), word, "{line}");
            }
            ["explain", name, ref text @ ..] => {
                let summary =
                    ask(world, &[], ExplainService(world.service(name).id)).unwrap().summary;
                assert!(summary.contains(&text.join(" ")), "{line}: {summary}");
            }
            _ => step(world, line),
        }
        world.settle();
    }
}

fn world_after(script: &str) -> World {
    let mut world = World::new();
    play(&mut world, script);
    world
}

fn set(spec: &mut ServiceSpec, options: &[&str]) {
    (spec.affinities, spec.auto_rebalance) = (Vec::new(), options.contains(&"auto"));
    for (kind, text) in options.iter().filter_map(|option| option.split_once('=')) {
        spec.affinities.push(Affinity {
            kind: if kind == "near" { AffinityKind::Near } else { AffinityKind::Apart },
            service: text.split(',').next().unwrap().to_owned(),
            label: text.contains(",by=zone").then(|| "zone".to_owned()),
            is_preference: text.ends_with(",prefer"),
        });
    }
}

fn spread(world: &World, name: &str) -> String {
    let mut counts = BTreeMap::<String, u32>::new();
    let tasks = world.state.tasks_by_service(world.service(name).id);
    for task in tasks.filter(|task| task.desired <= TaskState::Running) {
        let node = task.node_id.map_or("-".to_owned(), |id| world.state.node_name(id));
        *counts.entry(node).or_default() += 1;
    }
    Vec::from_iter(counts.iter().map(|(node, count)| format!("{node}:{count}"))).join(" ")
}

fn containers(world: &World) -> Vec<TaskId> {
    world.containers.keys().copied().collect()
}

#[test]
fn a_task_with_a_volume_that_only_its_image_declares_stays() {
    let mut world = world_after(LOPSIDED);
    let container_id = "ab".repeat(32).parse().unwrap();
    let container = Some(ContainerStatus { container_id, pid: 7, exit_code: 0, has_volumes: true });
    let running = world.state.tasks().filter(|task| in_rotation(&world.state, task));
    let reports = running.map(|task| StoreAction::SetTaskStatus {
        task_id: task.id,
        status: Box::new(TaskStatus { container: container.clone(), ..task.status.clone() }),
    });
    let reports = reports.collect();
    world.apply(reports);
    play(&mut world, "rebalance web\nwait 30\non web a:4\nmoved web 0");
}

struct NoNetwork;

#[async_trait::async_trait]
impl Connector for NoNetwork {
    async fn open(&self, _: SocketAddr, _: Expect, _: Method) -> Result<RpcStream, TransportError> {
        Err(TransportError::NoIdentity)
    }
}

/// Sends the request to a leader that has a copy of the world's store, and `managers` as its
/// voters.
fn ask<R: Request>(world: &World, managers: &[&str], request: R) -> Result<R::Response, RpcError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let store = Store::new();
        let clock = Arc::new(ManualClock::new(world.wall()));
        store.install(world.state.clone());
        let consensus = Arc::new(LocalConsensus::new(store.clone(), clock.clone()));
        for (name, number) in managers.iter().zip(1..) {
            let addr = ([127, 0, 0, 1], 1).into();
            let peer = ManagerPeer { node_id: world.node(name), addr, key: None };
            consensus.add_member(RaftNodeId(number), peer).await.unwrap();
        }
        let context = Context::new(store, consensus, clock, Arc::new(CountingIds::after(1 << 40)));
        let api = ControlApi::new(context, Arc::new(NoNetwork), world.node("a"));
        Response::from_frames(api.answer(world.node("a"), request.into()).await?.collect().await?)
    })
}

/// Formats the steps of the plans, like `web.2 Move b>a`. Each service's steps are preceded by its
/// minimum number of serving tasks.
fn steps(plans: &[ServicePlan]) -> String {
    let lines = plans.iter().flat_map(|plan| {
        let tasks = plan.tasks.iter().map(|task| {
            let [from, to] = [&task.from, &task.to].map(|it| it.as_deref().unwrap_or("-"));
            format!("{} {:?} {from}>{to}", task.name, task.step)
        });
        let outcome = if plan.obstacle.is_some() { "stuck" } else { "fits" };
        [format!("{outcome} {}", plan.serving_min)].into_iter().chain(tasks)
    });
    lines.collect::<Vec<_>>().join(", ")
}

#[test]
fn a_request_levels_a_service_once_the_node_is_stable_and_then_touches_nothing() {
    let mut world = world_after(&format!(
        "{LOPSIDED}
         wait 2
         skip 600
         wait 2
         on web a:4
         kill b
         wait 4
         heal b
         rebalance web
         wait 9
         on web a:4
         wait 14
         on web a:2 b:2
         moved web 2
         requested web false"
    ));
    let before = containers(&world);
    play(&mut world, "rebalance web\nwait 2\nrequested web false\nmoved web 0");
    assert_eq!(containers(&world), before);
}

#[test]
fn one_task_moves_at_a_time_and_any_leader_finishes_the_move() {
    world_after(
        "node a
         service web 4 monitor=20
         service api 2
         node b
         stuck a
         rebalance api
         wait 17
         on api a:1 b:1
         rebalance web
         wait 30
         on web a:4
         unstuck a
         wait 15
         on web a:4 b:1
         explain web `web.4` is being moved to node `b`
         leader
         wait 4
         on web a:4 b:1
         wait 3
         on web a:3 b:2
         wait 29
         on web a:2 b:2
         containers 6",
    );
}

#[test]
fn services_of_one_replica_are_levelled_together() {
    let services = "service v 1\nservice w 1\nservice x 1\nservice y 1\nservice z 4";
    let mut world =
        world_after(&format!("node a\n{services}\nnode b\nrebalance v w x y z\nwait 40"));
    play(&mut world, "on z a:2 b:2\nrequested v false");
    assert_eq!(world.state.usage(world.node("b")).tasks, 4);
    let moved = world.state.services().map(|service| service.rebalance.moved);
    assert_eq!(moved.sum::<u64>(), 4);
}

#[test]
fn auto_waits_five_minutes_and_a_node_that_flaps_causes_no_moves() {
    let mut world = world_after(&format!("{LOPSIDED}\nset web auto"));
    let before = containers(&world);
    for _ in 0..4 {
        play(&mut world, "wait 2\nskip 280\nwait 2\nkill b\nwait 4\nheal b");
    }
    play(&mut world, "wait 2\nskip 286\nwait 2");
    assert_eq!(containers(&world), before);
    play(&mut world, "wait 30\non web a:2 b:2");
    let after = containers(&world);
    play(&mut world, "leader\nskip 700\nwait 2");
    assert_eq!(containers(&world), after);
}

#[test]
fn a_failed_move_leaves_the_old_task_alone_and_is_not_repeated_at_once() {
    let mut world = world_after(&format!("{LOPSIDED}\nset web auto\nsick web failed"));
    let before = containers(&world);
    play(
        &mut world,
        "wait 2\nskip 300\nwait 5\nexplain web to node `b` was abandoned: the new task has failed",
    );
    let tasks = world.state.tasks_len();
    play(&mut world, "well web\nskip 880\nwait 5");
    assert_eq!((containers(&world), world.state.tasks_len()), (before, tasks));
    play(&mut world, "wait 30\non web a:2 b:2");
}

#[test]
fn a_move_gives_way_to_a_lost_node_an_update_and_a_smaller_scale() {
    let moving = "node a\nservice web 2 monitor=20\nnode b\nrebalance web\nwait 12\non web a:2 b:1";
    for (script, end) in [
        ("kill b\nwait 5\nexplain web the node is lost", "a:2"),
        ("kill a\nwait 5", "b:2"),
        ("drain b\nwait 10", "a:2"),
        ("drain a\nwait 30", "b:2"),
        ("scale web 1\nwait 30", "a:1"),
        ("update web\nwait 90\nstate web completed", "a:1 b:1"),
    ] {
        let world = world_after(&format!("{moving}\n{script}\non web {end}"));
        assert_eq!(world.service("web").rebalance.current, None, "{script}");
    }
}

#[test]
fn without_proofs_the_old_task_stays_while_the_new_node_is_silent_or_the_leader_is_new() {
    let mut world = World::at_level(V0_3);
    play(&mut world, "node a\nservice web 2 monitor=20\nnode b\nrebalance web\nwait 12");
    world.set_node_state(world.node("b"), NodeState::Unknown);
    play(&mut world, "wait 25\non web a:2 b:1");
    play(&mut world, "leader\nheal b\nwait 23\non web a:2 b:1\nwait 2\non web a:1 b:1");
}

#[test]
fn tasks_with_data_or_a_fence_are_never_moved() {
    let mut world = world_after(
        "node a
         service db 2 volume=data
         service one 2 stop
         service port 1 port=80
         node b",
    );
    let before = containers(&world);
    play(&mut world, "rebalance db one port\nwait 20\nrequested db false");
    assert_eq!(containers(&world), before);
    let refused = ask(&world, &[], RebalanceServices(vec![world.service("db").id])).unwrap_err();
    assert!(refused.message.contains("`db` are not moved: its tasks have volumes"), "{refused}");
}

#[test]
fn apart_binds_both_services_and_a_refusal_names_the_rule() {
    world_after(
        "node a
         node b
         service db 1
         service web 0
         set web apart=db
         scale web 3
         on web b:3
         scale db 2
         on db a:2
         pause a
         scale db 3
         refused db.3 `--apart db` of `web`: `web` has a task on `b`
         refused db.3 `shoal svc update --apart-add db,prefer web`
         explain db `--apart db` of `web`: met by all
         set web apart=db,prefer
         on db a:2 b:1
         explain web `--apart db,prefer`: not met by 3",
    );
}

#[test]
fn a_service_apart_from_itself_has_one_task_in_each_zone_through_a_death_and_an_update() {
    world_after(
        "node a zone=east
         node b zone=east
         node c zone=west
         service web 0
         set web apart=web,by=zone
         scale web 3
         on web -:1 a:1 c:1
         scale web 2
         kill a
         wait 4
         on web b:1 c:1
         update web start-first
         update web
         wait 5
         state web completed
         on web b:1 c:1",
    );
}

#[test]
fn near_waits_for_the_other_service_and_follows_it() {
    world_after(
        "node a
         node b
         service app 0
         set app near=db
         scale app 2
         refused app.1 `--near db`: there is no service `db`
         service db 1
         on app a:2
         update db constraint=node.hostname==b
         wait 5
         on db b:1
         on app a:2
         wait 20
         on app b:2",
    );
}

#[test]
fn a_new_rule_moves_only_the_tasks_that_break_it_and_never_keeps_one_from_its_data() {
    let mut world = world_after("node a\nnode b\nservice db 1 volume=data\nservice web 2\nwait 20");
    let before = containers(&world);
    play(&mut world, "set db apart=web\nfail db.1\non db a:1\nwait 17\non web b:2\nmoved web 1");
    assert_eq!(containers(&world).iter().filter(|id| before.contains(id)).count(), 1);
    play(&mut world, "no move data b : it would break `--apart web`");
}

#[test]
fn a_task_that_another_is_near_does_not_run_from_it() {
    let mut world = world_after(
        "node a
         service db 1
         service app 0
         set app near=db,prefer auto
         set db auto
         scale app 3
         node b",
    );
    let before = containers(&world);
    play(&mut world, "wait 2\nskip 400\nwait 5");
    assert_eq!(containers(&world), before);
}

#[test]
fn a_replaced_task_stays_with_those_that_are_near_it() {
    for order in ["", "start-first"] {
        world_after(&format!(
            "node a
             service db 1
             service app 0 volume=data
             set app near=db
             scale app 1
             node b
             update db {order}
             update db
             wait 10
             state db completed
             on db a:1
             drain a
             wait 5
             on db b:1"
        ));
    }
}

#[test]
fn an_update_leaves_only_one_task_with_those_that_are_near_it() {
    world_after(
        "node a
         service db 3
         service app 0
         set app near=db
         scale app 1
         node b
         node c
         update db
         wait 20
         state db completed
         on db a:1 b:1 c:1",
    );
}

#[test]
fn a_refusal_by_a_label_says_that_nodes_lack_it() {
    world_after(
        "node a
         node b
         service web 0
         set web apart=web,by=zone
         scale web 2
         refused web.2 `shoal node update --label-add zone=VALUE NODE`",
    );
}

#[test]
fn the_old_task_stays_if_the_new_node_dies_unseen_during_the_monitor_window() {
    for level in [V0_3, FEATURE_LEVEL] {
        let mut world = World::at_level(level);
        play(&mut world, "node a\nservice web 2 monitor=2\nnode b\nrebalance web\nwait 11");
        let before = world.service("web").rebalance.current.unwrap().old;
        play(&mut world, "kill b\nwait 10\nexplain web the node is lost\non web a:2");
        assert!(containers(&world).contains(&before));
    }
}

#[test]
fn wrong_settings_are_refused_with_the_way_out() {
    let world = world_after(
        "node a
         service all global
         service db 1 volume=data
         service app 1
         set app near=db",
    );
    for (name, option, text) in [
        ("db", "near=app", "`app` has `--near db`, so neither service could start first"),
        ("db", "near=db", "an affinity to itself"),
        ("db", "auto", "never moved: its tasks have volumes"),
        ("db", "apart=a/b", "not a valid service name"),
        ("all", "apart=db", "use `--constraint`"),
    ] {
        let service = world.service(name);
        let mut spec = Box::new(service.spec.clone());
        spec.task.container.image = "busybox".to_owned();
        set(&mut spec, &[option]);
        let id = service.id;
        let version = service.meta.version;
        let request =
            UpdateService { id, version, spec, rollback: false, canary: None, is_strict: false };
        let refused = ask(&world, &[], request).unwrap_err();
        assert!(refused.message.contains(text), "{refused}");
    }
}

#[test]
fn the_plan_of_a_rebalance_is_what_then_happens() {
    let mut world = world_after(LOPSIDED);
    let plans = ask(&world, &[], PlanRebalance(Vec::new())).unwrap();
    assert_eq!(steps(&plans), "fits 4, web.2 Move a>b, web.4 Move a>b");
    play(&mut world, "rebalance web\nwait 25\n= web.1@a web.2@b web.3@a web.4@b");
    assert_eq!(ask(&world, &[], PlanRebalance(Vec::new())).unwrap(), []);
}

#[test]
fn the_plan_of_a_drain_tells_what_fits_with_and_without_its_volumes() {
    let world = world_after(
        "node a
         node b
         service db 1 volume=data
         service big 2 cpus=5
         service web 2
         wait 2",
    );
    let plan = |move_volumes| {
        steps(&ask(&world, &[], PlanDrain { nodes: vec![world.node("a")], move_volumes }).unwrap())
    };
    let others = "stuck 1, big.2 Wait a>-, fits 1, web.2 Move a>b";
    assert_eq!(plan(false), format!("stuck 0, db.1 Wait a>-, {others}"));
    assert_eq!(plan(true), format!("fits 0, db.1 Move a>b, {others}"));
}

#[test]
fn what_if_names_the_quorum_the_services_and_the_data() {
    let mut world = world_after(
        "node a
         node b
         node c
         btrfs a
         btrfs b
         service db 1 volume=data
         service web 3
         service lock 1 stop constraint=node.hostname==c
         wait 2",
    );
    let what_if = |world: &World, managers: &[&str]| -> NodeLoss {
        ask(world, managers, PlanNodeLoss(world.node("a"))).unwrap()
    };
    let loss = what_if(&world, &["a", "b", "c"]);
    assert!(loss.keeps_quorum());
    assert_eq!(steps(&loss.services), "stuck 0, db.1 Wait a>-, fits 2, web.3 Move a>b");
    assert_eq!((&*loss.volumes[0].name, &loss.volumes[0].copy), ("data", &None));

    play(&mut world, "copies data 1 60\nwait 6\nvolume data = a/2 +b armed");
    let loss = what_if(&world, &["a", "b", "c"]);
    assert!(steps(&loss.services).starts_with("fits 0, db.1 Move a>b"), "{loss:?}");
    assert_eq!(loss.volumes[0].failover_to.as_deref(), Some("b"));

    let loss = what_if(&world, &["a", "b"]);
    assert!(!loss.keeps_quorum() && loss.volumes[0].failover_to.is_none());
    let stopped = "fits 0, db.1 Stop a>-, fits 2, web.3 Stop a>-, fits 0, lock.1 Stop c>-";
    assert_eq!(steps(&loss.services), stopped);
}

#[test]
fn a_replacement_takes_the_newest_data_that_is_left() {
    let mut world = world_after(
        "node a\nbtrfs a\nsecret\nservice db 1 volume=data\nwait 2\nnode b\nbtrfs b\nnode c",
    );
    let mut rescue_after = |script: &str| {
        play(&mut world, script);
        let plan = ask(&world, &[], PlanReplacement(world.node("a"))).unwrap();
        assert_eq!(plan.volumes[0].used_by, ["db.1"]);
        assert_eq!(plan.refusal.is_some(), plan.volumes[0].rescue == Rescue::Stranded);
        plan.volumes[0].rescue.clone()
    };
    assert_eq!(rescue_after("wait 1"), Rescue::Move);
    assert_eq!(rescue_after("kill a\nwait 5"), Rescue::Stranded);
    let backed_up = "heal a\nwait 3\nschedule data 86400\nbackup data\nwait 3\nkill a\nwait 5";
    assert!(matches!(rescue_after(backed_up), Rescue::Restore { .. }));
    let copied = rescue_after("heal a\nwait 3\ncopies data 1\nwait 8\nkill a\nwait 5");
    assert!(matches!(&copied, Rescue::Failover { node, .. } if node == "b"), "{copied:?}");
    assert!(matches!(rescue_after("kill b\nwait 5"), Rescue::Restore { .. }));
}

#[test]
fn a_backup_is_as_old_as_its_start_however_long_it_took() {
    let mut world = world_after(
        "node a\nsecret\nservice db 1 volume=data\nwait 2\nnode b\nschedule data 86400\nwait 3",
    );
    let asked_at = world.wall();
    play(&mut world, "backup data\nwait 3\nkill a\nwait 5");
    let stored = world.state.volumes_by_node(world.node("a")).next().unwrap();
    let mut volume = Volume::clone(stored);
    let ended_at = asked_at.plus(Duration::from_secs(3_600));
    volume.status.backups.last_success.as_mut().unwrap().at = ended_at;
    assert_eq!(backup_as_of(&world.state, &volume), Some(asked_at));
    let plan = ask(&world, &[], PlanReplacement(world.node("a"))).unwrap();
    assert_eq!(plan.volumes[0].rescue, Rescue::Restore { at: asked_at });
}

#[test]
fn a_replacement_needs_force_where_a_service_would_start_without_its_data() {
    let mut world = world_after(
        "node a
         service store global volume=blobs
         service pinned 1 constraint=node.hostname==a",
    );
    let bind = |source: &str| Mount {
        kind: MountKind::Bind { source: source.to_owned(), propagation: String::new() },
        target: source.to_owned(),
        read_only: false,
        options: Default::default(),
    };
    world.change_service("pinned", |service| {
        service.spec.task.container.mounts = vec![bind("/srv/files"), bind("/run/some.sock")];
    });
    play(&mut world, "wait 2");
    let plan = ask(&world, &[], PlanReplacement(world.node("a"))).unwrap();
    assert_eq!(plan.volumes[0].rescue, Rescue::PerNode);
    assert_eq!(plan.pins[0].service, "pinned");
    let refusal = plan.refusal.unwrap();
    assert!(refusal.contains("`blobs` would start empty"), "{refusal}");
    assert!(refusal.contains("`/srv/files`") && !refusal.contains("some.sock"), "{refusal}");
}

const EVENTS: [&str; 20] = [
    "kill b",
    "kill c",
    "cut b",
    "heal b",
    "heal c",
    "drain a",
    "active a",
    "stuck a",
    "unstuck a",
    "scale web 5",
    "scale web 1",
    "update web",
    "sick web failed",
    "well web",
    "leader",
    "rebalance web api",
    "rebalance web api",
    "wait 4",
    "wait 11",
    "wait 11",
];

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, ..ProptestConfig::default() })]
    #[test]
    fn whatever_interrupts_the_moves_the_services_end_whole_and_level(
        events in proptest::collection::vec(proptest::sample::select(&EVENTS[..]), 1..30),
    ) {
        let mut world = world_after(
            "node a\nservice web 4 monitor=3\nservice api 3 monitor=3\nnode b\nnode c\nrebalance web api\nwait 10",
        );
        play(&mut world, &events.join("\n"));
        play(&mut world, "well web\nheal b\nheal c\nactive a\nunstuck a\nupdate web\nwait 70");
        // By then the scheduler has forgotten on which nodes tasks have failed.
        play(&mut world, "skip 300\nwait 30");
        play(&mut world, "rebalance web api\nwait 70\nrequested web false\non api a:1 b:1 c:1");
        let web = world.service("web");
        let shoal_model::ServiceMode::Replicated { replicas } = web.spec.mode else { unreachable!() };
        let serving = world.state.tasks_by_service(web.id).filter(|it| in_rotation(&world.state, it));
        prop_assert_eq!(serving.count() as u64, replicas, "{}", world.show());
        prop_assert_eq!(world.containers() as u64, replicas + 3, "{}", world.show());
        let loads = ["a", "b", "c"].map(|name| world.state.usage(world.node(name)).tasks);
        prop_assert!(loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1, "{:?}", loads);
    }
}
