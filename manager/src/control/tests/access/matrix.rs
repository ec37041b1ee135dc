//! Every request, with each role, against the objects of the caller's stack and of another.

use super::team::{BANK, NODE, SHOP, Stack, send, with_stacks};
use shoal_model::control::request as ask;
use shoal_model::control::{ControlRequest, ControlResponse, PlannedChange, Steering};
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::secret::SecretKind;
use shoal_model::stack::{Content, DeployOptions, Item, StackService};
use shoal_model::task::one_off::OneOffSpec;
use shoal_model::volume::DataSource;
use shoal_model::volume::restore::{Goal, NamedVolume, Pick};
use shoal_model::{
    DeploymentId, NetworkId, OperationId, SecretId, ServiceId, ServiceSpec, TaskId, Timestamp,
    Version, VolumeId, codec,
};
use std::collections::BTreeSet;

const USERS: [&str; 2] = ["vera", "dan"];

/// The bits of the ids of new objects.
const NEW: u128 = 900;

type Outcome = Result<Vec<ControlResponse>, RpcError>;

#[tokio::test]
async fn another_stack_changes_no_answer_and_no_request_changes_it() {
    let with_bank = with_stacks(&[SHOP, BANK]).await;
    let without = with_stacks(&[SHOP]).await;
    let before = with_bank.store.view();
    for user in USERS {
        for request in [reads(BANK), reads(SHOP), writes(BANK)].concat() {
            let outcome = send(&with_bank, user, request.clone()).await;
            assert_eq!(outcome, send(&without, user, request.clone()).await, "{user}: {request:?}");
            assert!(with_bank.store.view() == before, "{user}: {request:?}");
        }
    }
}

#[tokio::test]
async fn a_viewer_reads_its_stack_without_passwords_and_changes_nothing() {
    let world = with_stacks(&[SHOP, BANK]).await;
    let before = world.store.view();
    for request in reads(SHOP) {
        let outcome = send(&world, "vera", request.clone()).await;
        assert!(outcome.is_ok() && !has(&outcome, "password-of"), "{request:?}: {outcome:?}");
    }
    for request in writes(SHOP) {
        let refusal = send(&world, "vera", request.clone()).await.unwrap_err();
        assert!(refusal.message.contains("--role deployer"), "{request:?}: {refusal}");
    }
    assert!(world.store.view() == before);
}

#[tokio::test]
async fn a_deployer_is_refused_none_of_these_in_its_own_stack() {
    let mut with_password = BTreeSet::new();
    for request in [reads(SHOP), writes(SHOP)].concat() {
        let world = with_stacks(&[SHOP, BANK]).await;
        let outcome = send(&world, "dan", request.clone()).await;
        let code = outcome.as_ref().err().map(|error| error.code);
        let is_refused = matches!(code, Some(ErrorCode::PermissionDenied | ErrorCode::NotFound));
        // Only `RemoveOneOff` may be refused, because the task that it names is a replica and not a
        // one-off task.
        assert!(!is_refused || kind(&request) == "RemoveOneOff", "{request:?}: {outcome:?}");
        assert!(!has(&outcome, "bank") && !has(&outcome, "password-of-root"), "{request:?}");
        with_password.extend(has(&outcome, &SHOP.password()).then(|| kind(&request)));
    }
    for kind in ["GetService", "ListTasks", "ListSecrets", "ListVolumes", "GetStackVersion"] {
        assert!(with_password.contains(kind), "{kind}: {with_password:?}");
    }
}

/// Every request that is not listed in `reads` or `writes` must be denied to non-admins. New
/// request types are covered automatically, because they appear in the samples.
#[tokio::test]
async fn all_other_requests_need_an_admin() {
    let world = with_stacks(&[SHOP, BANK]).await;
    let before = world.store.view();
    let mut open: BTreeSet<_> = [reads(SHOP), writes(SHOP)].concat().iter().map(kind).collect();
    open.extend(["LogOut", "CreateBrowserLink"].map(str::to_owned));
    let mut closed = shoal_formats::samples::<ControlRequest>();
    closed.retain(|request| !open.contains(&kind(request)));
    assert!(closed.len() > 50, "{}", closed.len());
    closed.extend(beyond_the_stack());
    for (user, request) in closed.iter().flat_map(|request| USERS.map(|user| (user, request))) {
        let refusal = send(&world, user, request.clone()).await.unwrap_err();
        assert_eq!(refusal.code, ErrorCode::PermissionDenied, "{user}: {request:?}: {refusal}");
    }
    assert!(world.store.view() == before);
}

fn kind(request: &ControlRequest) -> String {
    format!("{request:?}").split('(').next().unwrap().to_owned()
}

/// Whether the encoded outcome contains `text`. It searches the bytes, because `Debug` omits
/// secrets.
fn has(outcome: &Outcome, text: &str) -> bool {
    codec::encode(outcome).unwrap().windows(text.len()).any(|bytes| bytes == text.as_bytes())
}

/// Returns the requests that a viewer of the stack may make.
fn reads(stack: Stack) -> Vec<ControlRequest> {
    let bits = stack.bits;
    let service_id = ServiceId::from_bits(bits);
    let mut all: Vec<ControlRequest> = vec![
        ask::GetCluster.into(),
        ask::GetIssuers.into(),
        ask::GetAccessPort.into(),
        ask::ListNodes.into(),
        ask::GetNode(NODE).into(),
        ask::FindNode(NODE.to_string()).into(),
        ask::ListServices.into(),
        ask::GetService(service_id).into(),
        ask::ExplainService(service_id).into(),
        ask::GetProgress(service_id).into(),
        ask::ListTasks { service_id: None, node_id: None, with_one_offs: true }.into(),
        ask::ListTasks { service_id: Some(service_id), node_id: None, with_one_offs: true }.into(),
        ask::ListRepairedTasks.into(),
        ask::GetTask(TaskId::from_bits(bits)).into(),
        ask::ListVolumes.into(),
        ask::ListNetworks.into(),
        ask::GetNetwork(NetworkId::from_bits(bits)).into(),
        ask::ListSecrets { id: None, config_data: true }.into(),
        ask::ListSecrets { id: Some(SecretId::from_bits(bits + 1)), config_data: true }.into(),
        ask::ListRoutes { host: None }.into(),
        ask::ListCertificates.into(),
        ask::ListPreviews.into(),
        ask::ListLockedStacks.into(),
        ask::ListStacks.into(),
        ask::GetStack(stack.name.to_owned()).into(),
    ];
    // Look each object up by name, by id, by a unique id prefix, and by a prefix that the ids of
    // both stacks share.
    let id = service_id.to_string();
    let texts = |key| [stack.named(key), id.clone(), id[..24].to_owned(), id[..5].to_owned()];
    all.extend(texts("web").map(|text| ControlRequest::from(ask::FindService(text))));
    all.extend(texts("web.1").map(|text| ControlRequest::from(ask::FindTask(text))));
    all.extend(texts("net").map(|text| ControlRequest::from(ask::FindNetwork(text))));
    all.extend(texts("data").map(|text| ControlRequest::from(ask::FindVolume(text))));
    let kind = SecretKind::Secret;
    all.extend(texts("key").map(|text| ControlRequest::from(ask::FindSecret { kind, text })));
    all
}

/// Returns the requests that need the deployer role in the stack.
fn writes(stack: Stack) -> Vec<ControlRequest> {
    [service_writes(stack), stack_writes(stack), volume_writes(stack)].concat()
}

fn service_writes(stack: Stack) -> Vec<ControlRequest> {
    let bits = stack.bits;
    let id = ServiceId::from_bits(bits);
    let spec = || Box::new(stack.spec("web"));
    let version = Version::default();
    let update = |rollback| ask::UpdateService {
        id,
        version,
        spec: spec(),
        rollback,
        canary: None,
        is_strict: false,
    };
    let page = stack.secret(bits + 1, SecretKind::Config, "page");
    let command = Box::new(OneOffSpec { args: vec!["true".to_owned()], ..OneOffSpec::default() });
    let (task_id, new_id) = (TaskId::from_bits(bits), TaskId::from_bits(NEW));
    let plan = ask::PlanChanges::default;
    vec![
        stack.service(NEW, "new").into(),
        update(false).into(),
        update(true).into(),
        ask::SteerService { id, steering: Steering::RollBackTo(1) }.into(),
        ask::SteerService { id, steering: Steering::Abort }.into(),
        ask::ReviewNewVolumes { spec: spec(), lists: Default::default() }.into(),
        ask::ReviewService { spec: spec(), rollback: false }.into(),
        ask::RemoveService(id).into(),
        ask::RebalanceServices(vec![id]).into(),
        ask::PlanRebalance(vec![id]).into(),
        ask::PlanChanges { remove: vec![id], ..plan() }.into(),
        ask::PlanChanges { roll_back: vec![id], ..plan() }.into(),
        ask::PlanChanges { services: vec![stack.service(NEW, "web")], ..plan() }.into(),
        ask::PlanChanges { secrets: vec![page.clone()], ..plan() }.into(),
        ask::PlanChanges { networks: vec![stack.network(NEW, "new")], ..plan() }.into(),
        ask::PlanBuilds(Vec::new()).into(),
        ask::ListAllowances.into(),
        ask::MayEnter(task_id).into(),
        ask::CreateOneOff { id: new_id, service_id: id, slot: None, node_id: None, spec: command }
            .into(),
        ask::RemoveOneOff(task_id).into(),
        stack.network(NEW, "new").into(),
        ask::RemoveNetwork(NetworkId::from_bits(bits)).into(),
        stack.secret(NEW, SecretKind::Secret, "new").into(),
        ask::RemoveSecret { id: page.id, is_strict: false }.into(),
        ask::UpdateSecret { id: page.id, version, spec: page.spec, data: None, new_revision: true }
            .into(),
    ]
}

fn stack_writes(stack: Stack) -> Vec<ControlRequest> {
    let name = || stack.name.to_owned();
    let id = DeploymentId::from_bits(NEW);
    let services = vec![item(stack.spec("web"))];
    let deploy = stack.deployment(NEW, services.clone());
    let options = DeployOptions::default();
    let review = PlannedChange::Stack { services: services.clone(), names: BTreeSet::new() };
    vec![
        ask::GetStackVersion { name: name(), number: 1 }.into(),
        ask::StageStack { name: name(), id, first: 0, items: services }.into(),
        ask::DeployStack { plan: true, ..deploy.clone() }.into(),
        deploy.into(),
        ask::ReviewChange { change: review, force: false }.into(),
        ask::RollBackStack {
            name: name(),
            id,
            to: Some(1),
            options,
            plan: false,
            restores_secrets: true,
            included: Vec::new(),
            lists: Default::default(),
        }
        .into(),
        ask::MayBuild(name()).into(),
        ask::GetStackBasis(name()).into(),
        ask::GetVariables(name()).into(),
        ask::EditVariables(shoal_model::stack::variables::VariableEdit {
            stack: name(),
            ..Default::default()
        })
        .into(),
        ask::CompareSecrets {
            stack: name(),
            fingerprints: shoal_model::cluster::Redacted(Default::default()),
        }
        .into(),
        ask::PromoteStack(name()).into(),
        ask::AbortStack(name()).into(),
        ask::RemoveStack(name()).into(),
        ask::TearDownStack(name()).into(),
        ask::FailDeployment { stack: name(), id: DeploymentId::MIN, reason: String::new() }.into(),
    ]
}

fn volume_writes(stack: Stack) -> Vec<ControlRequest> {
    let volume_id = VolumeId::from_bits(stack.bits);
    let id = OperationId::from_bits(NEW);
    let policy = || Box::new(stack.policy());
    let review = PlannedChange::VolumePolicy { id: volume_id, policy: policy() };
    vec![
        ask::RemoveVolume { id: volume_id }.into(),
        ask::CancelVolumeOperation(volume_id).into(),
        ask::AcknowledgeFailover(volume_id).into(),
        ask::BackUpVolume { volume_id, id, applies_to_earlier: false }.into(),
        ask::CheckRepository { volume_id, id }.into(),
        ask::RehearseVolume { volume_id, id }.into(),
        ask::UpdateVolume { id: volume_id, before: policy(), policy: Box::default() }.into(),
        ask::ReviewChange { change: review, force: false }.into(),
        reset(stack).into(),
        restore(stack).into(),
        ask::GetBackupCredentials(stack.repository()).into(),
    ]
}

/// Returns the variants of a deployer's requests that need an admin even within the deployer's own
/// stack.
fn beyond_the_stack() -> Vec<ControlRequest> {
    let directory =
        DataSource::Local(shoal_model::volume::found::LocalData::Directory("/etc".to_owned()));
    let choice = shoal_model::volume::status::BackupChoice {
        volume: SHOP.named("data"),
        volume_id: None,
        snapshot: Some("abcdef".to_owned()),
        at: None,
    };
    let any_snapshot = DataSource::Backup { repository: SHOP.repository(), choice };
    vec![
        ask::ReplaceVolumeData { holder_is_off: true, ..reset(SHOP) }.into(),
        ask::ReplaceVolumeData { source: directory, ..reset(SHOP) }.into(),
        ask::ReplaceVolumeData { source: any_snapshot, ..reset(SHOP) }.into(),
        ask::RestoreVolumes { holder_is_off: true, ..restore(SHOP) }.into(),
        ask::RestoreVolumes { goal: Goal::All, ..restore(SHOP) }.into(),
        ask::RestoreVolumes { repository: BANK.repository(), ..restore(SHOP) }.into(),
        ask::RebalanceServices(Vec::new()).into(),
        ask::ReviewChange { change: PlannedChange::Drain(NODE), force: false }.into(),
    ]
}

fn reset(stack: Stack) -> ask::ReplaceVolumeData {
    ask::ReplaceVolumeData {
        volume_id: VolumeId::from_bits(stack.bits),
        id: OperationId::from_bits(NEW),
        source: DataSource::Empty,
        target: None,
        holder_is_off: false,
        force: false,
    }
}

pub(super) fn restore(stack: Stack) -> ask::RestoreVolumes {
    let named =
        NamedVolume { name: stack.named("data"), id: Some(VolumeId::from_bits(stack.bits)) };
    ask::RestoreVolumes {
        id: OperationId::from_bits(NEW),
        goal: Goal::Group(named),
        repository: stack.repository(),
        pick: Pick::Newest,
        until: None,
        node_id: None,
        holder_is_off: false,
        force: false,
        lists: Vec::new(),
        listed_at: Timestamp(1),
    }
}

pub(super) fn item(spec: ServiceSpec) -> Item {
    let service =
        StackService { spec, keeps_replicas: false, dependencies: Vec::new(), is_built: false };
    Item { place: String::new(), content: Content::Service(Box::new(service)) }
}
