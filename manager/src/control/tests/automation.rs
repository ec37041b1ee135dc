//! Tests autoscaling and automatic image updates, while a user changes the same service.

use super::{ID, World, spec};
use crate::automation::{self, Sources};
use crate::context::Context;
use crate::registries::Registries;
use crate::testing::{CountingIds, ManualClock};
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use shoal_model::access::allowance::Allowed;
use shoal_model::cluster::level;
use shoal_model::control::Steering;
use shoal_model::control::request::{
    ChangeAllowance, CreateNetwork, CreateService, RemoveService, SteerService, UpdateService,
};
use shoal_model::image::digest::Digest;
use shoal_model::image::reference::Reference;
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::network::NetworkAttachment;
use shoal_model::rpc::{ErrorCode, Method, RpcError};
use shoal_model::service::automation::{Autoscale, Note, ReadTaskLoads, TaskLoad};
use shoal_model::spec::{Job, Mount, MountKind, Platform};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::volume::sharing;
use shoal_model::{
    ClusterSpec, IdentityId, Labels, NetworkId, NetworkSpec, NodeId, Service, ServiceId,
    ServiceMode, ServiceSpec, Task, TaskId, TaskState, TaskStatus, Timestamp, testing,
};
use shoal_store::consensus::{Consensus as _, Leadership};
use shoal_transport::query::{Nodes, OwnNode, answer};
use shoal_transport::{RpcStream, StreamError};
use std::sync::Arc;
use std::time::Duration;

/// The responses of the fake worker and the fake registry.
#[derive(Default)]
struct Answers {
    /// The CPU usage of each task. `None` if the node is unreachable.
    milli_cpus: Option<u64>,
    /// When the period of the samples began.
    began_ms_ago: u64,
    /// The letter of the tag's digest. `None`: the registry is down.
    tag: Option<char>,
    /// The letter of an image that the registry lacks.
    lacks: Option<char>,
    architecture: &'static str,
}

#[derive(Default)]
struct Scripted(Mutex<Answers>);

impl OwnNode for Scripted {
    /// Reports the task loads. It also reports each task twice, and adds a task that is not on this
    /// node.
    fn serve(&self, _: Method, stream: RpcStream) -> BoxFuture<'_, Result<(), StreamError>> {
        let milli_cpus = self.0.lock().milli_cpus;
        let began_ms_ago = self.0.lock().began_ms_ago;
        Box::pin(answer::<ReadTaskLoads>(stream, async move |tasks: Vec<TaskId>| {
            let load = TaskLoad {
                milli_cpus: milli_cpus.ok_or_else(down)?,
                memory_bytes: 0,
                began_ms_ago,
            };
            let ids = tasks.iter().chain(&tasks).copied().chain([TaskId::from_bits(999)]);
            Ok(ids.map(|id| (id, load)).collect())
        }))
    }
}

#[async_trait]
impl Registries for Scripted {
    async fn tag_digest(&self, _: &Reference, _: Option<&str>) -> Result<Digest, RpcError> {
        self.0.lock().tag.map(digest).ok_or_else(down)
    }

    async fn platforms(
        &self,
        name: &Reference,
        _: Option<&str>,
    ) -> Result<Vec<Platform>, RpcError> {
        let answers = self.0.lock();
        if answers.lacks.map(digest).as_ref() == name.digest() {
            return Err(RpcError::new(ErrorCode::NotFound, "manifest unknown"));
        }
        Ok(vec![platform(answers.architecture), platform("s390x")])
    }

    async fn confirm_public(&self, _: &Reference, _: Option<&str>) -> Result<(), RpcError> {
        Err(down())
    }

    async fn confirm_allowed(&self, _: &Reference, _: Option<&str>) -> Result<(), RpcError> {
        Err(down())
    }
}

struct Setup {
    world: World,
    scripted: Arc<Scripted>,
}

impl Setup {
    async fn new(spec: ServiceSpec) -> Self {
        let world = World::new();
        let scripted = Arc::<Scripted>::default();
        let cluster = Object::Cluster(Box::new(testing::cluster(ClusterSpec::default())));
        let node = Object::Node(Box::new(testing::ready_node(NodeId::from_bits(1))));
        world.consensus.propose([cluster, node].map(StoreAction::Create).into()).await.unwrap();
        world.create(spec).await.unwrap();
        // For the loops an hour has passed, so that every task has warmed up.
        let clock = Arc::new(ManualClock::new(Timestamp::from_seconds(3_600)));
        let store = world.store.clone();
        let consensus = world.consensus.clone();
        let context = Context::new(store, consensus, clock, Arc::new(CountingIds::default()));
        let nodes = Nodes {
            own_id: Some(NodeId::from_bits(1)),
            own: scripted.clone(),
            others: None,
            share: None,
        };
        let sources = Sources { nodes, registries: scripted.clone() };
        shoal_spawn::spawn(automation::run(context, Arc::new(sources)));
        Self { world, scripted }
    }

    /// Changes the answers, lets `seconds` pass on the paused clock, and returns the service.
    async fn after(&self, seconds: u64, change: impl FnOnce(&mut Answers)) -> Service {
        change(&mut self.scripted.0.lock());
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        self.service()
    }

    fn service(&self) -> Service {
        Service::clone(self.world.store.view().service(ID).unwrap())
    }

    async fn run_tasks(&self, count: u64) {
        for slot in 1..=count {
            let task_id = TaskId::from_bits(slot.into());
            let node_id = NodeId::from_bits(1);
            let task = Task { slot, ..testing::task_of(task_id, &self.service()) };
            let create = StoreAction::Create(Object::Task(Box::new(task)));
            let version = self.world.consensus.propose(vec![create]).await.unwrap();
            let new_volumes = Vec::new();
            let endpoints = Vec::new();
            let assign = StoreAction::Assign { task_id, version, node_id, new_volumes, endpoints };
            let status =
                Box::new(TaskStatus { ready: true, ..testing::status(TaskState::Running) });
            let actions = vec![assign, StoreAction::SetTaskStatus { task_id, status }];
            self.world.consensus.propose(actions).await.unwrap();
        }
    }

    async fn complete_update(&self) {
        let service = Box::new(Service { update_status: None, ..self.service() });
        self.world
            .consensus
            .propose(vec![StoreAction::Update(Object::Service(service))])
            .await
            .unwrap();
    }

    async fn steer(&self, steering: Steering) {
        self.world.ask(SteerService { id: ID, steering }).await.unwrap();
    }
}

fn down() -> RpcError {
    RpcError::new(ErrorCode::Unavailable, "it is down")
}

fn digest(letter: char) -> Digest {
    format!("sha256:{}", letter.to_string().repeat(64)).parse().unwrap()
}

fn platform(architecture: &str) -> Platform {
    Platform { os: "linux".to_owned(), architecture: architecture.to_owned() }
}

fn autoscaled(min: u64, max: u64) -> ServiceSpec {
    let settings = Autoscale { min, max, cpu_percent: Some(50), ..Autoscale::default() };
    ServiceSpec { autoscale: Some(settings), ..spec("web") }
}

fn following(repository: &str, letter: char) -> ServiceSpec {
    let mut spec = ServiceSpec { follow_image_s: Some(10), ..spec("web") };
    spec.task.container.image = format!("{repository}:1@{}", digest(letter));
    spec
}

fn replicas(service: &Service) -> u64 {
    let ServiceMode::Replicated { replicas } = service.spec.mode else { panic!("it is global") };
    replicas
}

#[track_caller]
fn assert_note(note: Option<Note>, is_problem: bool, words: &str) {
    let note = note.unwrap();
    assert!(note.is_problem == is_problem && note.text.contains(words), "{note:?}");
}

#[tokio::test(start_paused = true)]
async fn the_autoscalers_count_makes_no_version_and_outlasts_updates_and_rollbacks() {
    let setup = Setup::new(autoscaled(2, 10)).await;
    let mut second = autoscaled(2, 10);
    second.task.container.image = "example/image:2".to_owned();
    setup.world.update(second.clone(), false).await.unwrap();
    setup.run_tasks(2).await;
    let read = setup.service();
    let scaled = setup.after(6, |it| it.milli_cpus = Some(1_000)).await;
    assert_eq!((replicas(&read), replicas(&scaled)), (2, 4));
    assert_eq!((&scaled.history, &scaled.update_status), (&read.history, &read.update_status));
    assert_note(scaled.automation.scaling, false, "from 2 to 4: CPU is at 100%");

    // Update the service with a version that was read before it was autoscaled.
    let version = read.meta.version;
    let spec = Box::new(second);
    setup
        .world
        .ask(UpdateService {
            id: ID,
            version,
            spec,
            rollback: false,
            canary: None,
            is_strict: false,
        })
        .await
        .unwrap();
    assert_eq!(setup.service().spec, scaled.spec);
    assert_eq!(setup.service().fallback_spec().unwrap().mode, scaled.spec.mode);
    setup.world.update(scaled.spec, true).await.unwrap();
    let back = setup.service();
    assert_eq!((replicas(&back), back.spec.task.container.image.as_str()), (4, "example/image:1"));
    setup.world.update(autoscaled(1, 3), false).await.unwrap();
    assert_eq!(replicas(&setup.service()), 3);
}

#[tokio::test(start_paused = true)]
async fn a_sample_that_reaches_back_into_the_warm_up_does_not_count() {
    let setup = Setup::new(autoscaled(2, 10)).await;
    setup.run_tasks(2).await;
    // The tasks have served for an hour, and the first 30 s were their warm-up. So a sample that
    // began 3,580 s ago must be ignored.
    let early = setup
        .after(200, |answers| (answers.milli_cpus, answers.began_ms_ago) = (Some(1_000), 3_580_000))
        .await;
    assert_eq!((replicas(&early), early.automation.scaling), (2, None));
    assert_eq!(replicas(&setup.after(6, |answers| answers.began_ms_ago = 3_560_000).await), 4);
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_keeps_the_count_for_the_whole_delay_and_silence_keeps_it_for_ever() {
    let four = ServiceMode::Replicated { replicas: 4 };
    let setup = Setup::new(ServiceSpec { mode: four, ..autoscaled(2, 10) }).await;
    setup.run_tasks(4).await;
    let silent = setup.after(1_000, |_| {}).await;
    assert_eq!(replicas(&silent), 4);
    assert_note(silent.automation.scaling, true, "no metrics are available from any serving task");
    assert_eq!(setup.after(1_000, |_| {}).await.meta.version, silent.meta.version);
    assert_note(
        setup.after(200, |it| it.milli_cpus = Some(0)).await.automation.scaling,
        false,
        "goes on",
    );
    setup.world.consensus.set_leadership(Leadership::Leader { term: 2 });
    assert_eq!(replicas(&setup.after(290, |_| {}).await), 4);
    assert_eq!(replicas(&setup.after(30, |_| {}).await), 2);
}

#[tokio::test(start_paused = true)]
async fn a_service_that_is_stopped_or_whose_update_is_paused_is_not_scaled() {
    let setup = Setup::new(autoscaled(2, 10)).await;
    setup.run_tasks(2).await;
    let mut next = autoscaled(2, 10);
    next.task.force_update = 1;
    setup.world.update(next.clone(), false).await.unwrap();
    setup.steer(Steering::Pause).await;
    let paused = setup.after(200, |it| it.milli_cpus = Some(1_000)).await;
    assert_eq!(replicas(&paused), 2);
    assert_note(paused.automation.scaling, true, "its update is paused");
    setup.steer(Steering::Resume).await;
    let none = ServiceMode::Replicated { replicas: 0 };
    setup.world.update(ServiceSpec { mode: none, ..next.clone() }, false).await.unwrap();
    assert_eq!(replicas(&setup.after(200, |_| {}).await), 0);
    setup.world.update(next, false).await.unwrap();
    assert_eq!(replicas(&setup.service()), 2);
    assert_eq!(replicas(&setup.after(6, |_| {}).await), 4);
}

#[tokio::test(start_paused = true)]
async fn a_version_with_local_data_returns_with_its_own_count() {
    let mut first = spec("web");
    let kind = MountKind::Bind { source: "/srv".to_owned(), propagation: String::new() };
    let target = "/data".to_owned();
    let options = Default::default();
    first.task.container.mounts.push(Mount { kind, target, read_only: false, options });
    let setup = Setup::new(first.clone()).await;
    setup.world.update(autoscaled(2, 10), false).await.unwrap();
    setup.run_tasks(2).await;
    let scaled = setup.after(6, |it| it.milli_cpus = Some(1_000)).await;
    assert_eq!((replicas(&scaled), scaled.fallback_spec()), (4, Some(first.clone())));
    setup.steer(Steering::Abort).await;
    assert_eq!(setup.service().spec, first);
}

#[tokio::test]
async fn what_can_not_be_scaled_or_followed_is_refused() {
    let mounting = |kind, read_only| {
        let mut spec = autoscaled(1, 3);
        let target = "/data".to_owned();
        let options = Default::default();
        spec.task.container.mounts.push(Mount { kind, target, read_only, options });
        spec
    };
    let volume = |name: &str, shared: Option<&str>| MountKind::Volume {
        name: name.to_owned(),
        driver: String::new(),
        options: Default::default(),
        labels: shared.iter().map(|it| (sharing::LABEL.to_owned(), (*it).to_owned())).collect(),
        no_copy: false,
    };
    let bind = || MountKind::Bind { source: "/srv".to_owned(), propagation: String::new() };
    let with = |change: fn(&mut Autoscale)| {
        let mut spec = autoscaled(1, 3);
        spec.autoscale.iter_mut().for_each(change);
        spec
    };
    let mut untagged = following("web", 'a');
    untagged.task.container.image = format!("web@{}", digest('a'));
    let job = Some(Job { max_concurrent: 1 });
    for (spec, refusal) in [
        (mounting(volume("db", None), false), Some("`/data` stores data")),
        (mounting(volume("db", Some("true")), false), Some("`/data` stores data")),
        (mounting(bind(), false), Some("`/data` stores data")),
        (mounting(volume("db", Some("many-writers")), false), None),
        (mounting(volume("", None), false), None),
        (mounting(bind(), true), None),
        (autoscaled(0, 3), Some("`0-3`")),
        (autoscaled(4, 3), Some("`4-3`")),
        (autoscaled(1, u64::MAX), Some("from 1 to")),
        (with(|it| it.cpu_percent = Some(91)), Some("1% to 90%")),
        (with(|it| it.memory_percent = Some(80)), Some("--limit-memory")),
        (with(|it| it.warm_up_ms = Some(u64::MAX)), Some("at most a day")),
        (ServiceSpec { mode: ServiceMode::Global, ..autoscaled(1, 3) }, Some("is global")),
        (ServiceSpec { job, ..following("web", 'a') }, Some("run the job again")),
        (untagged, Some("no tag to check")),
    ] {
        let message = World::new().create(spec).await.err().map(|err| err.message);
        let fits = refusal.map_or(message.is_none(), |refusal| {
            message.as_ref().is_some_and(|text| text.contains(refusal))
        });
        assert!(fits, "{refusal:?}: {message:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_tag_is_followed_but_never_to_a_digest_that_was_rolled_back() {
    let setup = Setup::new(following("reg.test/web", 'a')).await;
    let runs_after = async |letter| {
        let service =
            setup.after(25, |it| (it.tag, it.architecture) = (Some(letter), "amd64")).await;
        service.spec.image_digest().unwrap().to_string().pop().unwrap()
    };
    let first = setup.service().meta.version;
    assert_eq!((runs_after('a').await, setup.service().meta.version), ('a', first));
    assert_eq!(runs_after('b').await, 'b');
    assert_eq!(runs_after('c').await, 'b', "an update is under way");
    setup.steer(Steering::Abort).await;
    setup.complete_update().await;
    assert_eq!(runs_after('b').await, 'a');
    assert_note(setup.service().automation.following, false, "was rolled back");
    // A tag that returns to an earlier image is followed, and doesn't count as a rollback.
    for letter in ['c', 'a', 'c'] {
        assert_eq!(runs_after(letter).await, letter);
        setup.complete_update().await;
    }
    assert_eq!(runs_after('b').await, 'c');
    // Pinning an earlier digest counts as a rollback too, so the newer image is not deployed again.
    setup.world.update(following("reg.test/web", 'a'), false).await.unwrap();
    setup.complete_update().await;
    assert_eq!(runs_after('c').await, 'a');
}

#[tokio::test(start_paused = true)]
async fn a_registry_that_is_down_a_outsiders_image_or_another_platform_changes_nothing() {
    let mut spec = following("acme/web", 'a');
    spec.task.placement.platforms = vec![platform("x86_64"), platform("arm64")];
    type Change = fn(&mut Answers);
    let cases: [(Change, &str); 3] = [
        (|_| {}, "it is down"),
        (|it| (it.tag, it.lacks) = (Some('b'), Some('a')), "not known to come from Docker Hub"),
        (
            |it| (it.tag, it.architecture) = (Some('b'), "riscv64"),
            "none of the service's platforms",
        ),
    ];
    for (change, words) in cases {
        let setup = Setup::new(spec.clone()).await;
        let stuck = setup.after(25, change).await;
        assert_eq!(stuck.spec, spec);
        assert_note(stuck.automation.following, true, words);
        assert_eq!(setup.after(100, |_| {}).await.meta.version, stuck.meta.version);
        let well = Answers { tag: Some('b'), architecture: "amd64", ..Answers::default() };
        let updated = setup.after(15, |it| *it = well).await;
        assert_eq!(updated.spec.task.placement.platforms, [platform("x86_64")]);
        assert_note(updated.automation.following, false, "the tag points to a new image");
    }
}

#[tokio::test(start_paused = true)]
async fn a_deployers_tag_is_followed_only_to_an_allowed_image_and_in_an_open_stack() {
    let labels = Labels::from([(STACK_LABEL.to_owned(), "shop".to_owned())]);
    let mut own = ServiceSpec { labels: labels.clone(), ..following("reg.test/web", 'a') };
    let setup = Setup::new(own.clone()).await;
    let world = &setup.world;
    world.consensus.propose(vec![StoreAction::RaiseFeatureLevel(level::V0_2)]).await.unwrap();
    let network_id = NetworkId::from_bits(1);
    let network = NetworkSpec { name: "shop_net".to_owned(), labels, ..NetworkSpec::default() };
    world.ask(CreateNetwork { id: network_id, spec: Box::new(network) }).await.unwrap();
    own.task.networks = vec![NetworkAttachment { network_id, aliases: Vec::new() }];
    world.update(own.clone(), false).await.unwrap();
    let mut service = Box::new(Service { update_status: None, ..setup.service() });
    service.history.deployer = Some(IdentityId::from_bits(1));
    world.consensus.propose(vec![StoreAction::Update(Object::Service(service))]).await.unwrap();

    let held = setup.after(25, |it| (it.tag, it.architecture) = (Some('b'), "amd64")).await;
    assert_note(held.automation.following, true, "stack allow shop --image reg.test/web");

    let agent = ServiceId::from_bits(2);
    let mut spec = Box::new(ServiceSpec { name: "agent".to_owned(), follow_image_s: None, ..own });
    spec.task.container.privileged = true;
    world.ask(CreateService { id: agent, spec, is_strict: false }).await.unwrap();
    let (stacks, allow) =
        ("shop".parse().unwrap(), vec![Allowed::Image("reg.test/web".to_owned())]);
    world.ask(ChangeAllowance { stacks, allow, disallow: Vec::new() }).await.unwrap();
    let held = setup.after(25, |_| ()).await;
    assert_eq!(held.spec.image_digest(), Some(digest('a')));

    world.ask(RemoveService(agent)).await.unwrap();
    let followed = setup.after(25, |_| ()).await;
    assert_eq!(followed.spec.image_digest(), Some(digest('b')));
    assert!(followed.history.deployer.is_some());
}
