//! A cluster with the stacks `shop` and `bank`, and with `dan` and `vera`, who deploy and view
//! `shop`.

use crate::control::tests::World;
use shoal_model::access::{
    Actor, CredentialDigest, CredentialKind, Grant, IdentityKind, NewCredential, Role,
};
use shoal_model::cluster::Redacted;
use shoal_model::cluster::level;
use shoal_model::control::request::{
    CreateIdentity, CreateNetwork, CreateSecret, CreateService, DeployStack,
};
use shoal_model::control::{ControlRequest, ControlResponse, Request, Response};
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::network::NetworkAttachment;
use shoal_model::rpc::RpcError;
use shoal_model::secret::{OnChange, SecretKind, SecretSpec};
use shoal_model::spec::{PortConfig, PublishMode};
use shoal_model::stack::{DeployOptions, Item};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::volume::{BackupPolicy, Repository, Retention, VolumePolicy};
use shoal_model::{
    ClusterSpec, DeploymentId, IdentityId, Labels, NetworkId, NetworkSpec, NodeId, SecretId,
    ServiceId, ServiceSpec, TaskId, Volume, VolumeId, testing,
};
use shoal_store::consensus::Consensus as _;
use std::time::Duration;

pub(super) const NODE: NodeId = NodeId::from_bits(1);
pub(super) const SHOP: Stack = Stack { name: "shop", bits: 100 };
pub(super) const BANK: Stack = Stack { name: "bank", bits: 200 };

/// A stack with one object of each kind, all with the same bits in their ids.
#[derive(Clone, Copy)]
pub(super) struct Stack {
    pub(super) name: &'static str,
    pub(super) bits: u128,
}

impl Stack {
    /// The stack's password, which appears in its environment, command, config, secret and file.
    pub(super) fn password(self) -> String {
        format!("password-of-{}", self.name)
    }

    pub(super) fn named(self, key: &str) -> String {
        format!("{}_{key}", self.name)
    }

    pub(super) fn labels(self) -> Labels {
        Labels::from([(STACK_LABEL.to_owned(), self.name.to_owned())])
    }

    pub(super) fn spec(self, key: &str) -> ServiceSpec {
        let mut spec = testing::mounting(&self.named(key), &[]);
        spec.labels = self.labels();
        let container = &mut spec.task.container;
        container.image = "example/image:1".to_owned();
        container.env = vec![format!("KEY={}", self.password())];
        container.args = vec![self.password()];
        let network_id = NetworkId::from_bits(self.bits);
        spec.task.networks = vec![NetworkAttachment { network_id, aliases: Vec::new() }];
        spec
    }

    pub(super) fn service(self, bits: u128, key: &str) -> CreateService {
        CreateService {
            id: ServiceId::from_bits(bits),
            spec: Box::new(self.spec(key)),
            is_strict: false,
        }
    }

    pub(super) fn network(self, bits: u128, key: &str) -> CreateNetwork {
        let spec =
            NetworkSpec { name: self.named(key), labels: self.labels(), ..NetworkSpec::default() };
        CreateNetwork { id: NetworkId::from_bits(bits), spec: Box::new(spec) }
    }

    pub(super) fn secret(self, bits: u128, kind: SecretKind, key: &str) -> CreateSecret {
        let (name, labels) = (self.named(key), self.labels());
        let spec =
            SecretSpec { kind, name, labels, templated: false, on_change: OnChange::Restart };
        let data = Redacted(format!("RESTIC_PASSWORD={}", self.password()).into_bytes());
        CreateSecret { id: SecretId::from_bits(bits), spec: Box::new(spec), data }
    }

    /// Returns a request that deploys the stack's second version.
    pub(super) fn deployment(self, bits: u128, items: Vec<Item>) -> DeployStack {
        DeployStack {
            name: self.name.to_owned(),
            id: DeploymentId::from_bits(bits),
            follows: Some(DeploymentId::from_bits(self.bits)),
            staged: 0,
            items,
            options: DeployOptions::default(),
            restores: None,
            plan: false,
            release: Default::default(),
            build_log: None,
            dialect: Default::default(),
            from_backups: None,
            lists: Default::default(),
            guessed_paths: Vec::new(),
            variables: None,
            spared: Vec::new(),
            accepted_losses: None,
            volume_sharers: Vec::new(),
        }
    }

    /// Returns the stack's backup repository. Both stacks use the same location.
    pub(super) fn repository(self) -> Repository {
        Repository { location: "/backups".to_owned(), secret: self.named("key") }
    }

    pub(super) fn policy(self) -> VolumePolicy {
        let backup = BackupPolicy {
            repository: self.repository(),
            schedule: None,
            keep: Retention::default(),
            pause_max: Duration::ZERO,
            before: Some(self.password()),
            after: None,
            verify: None,
            verify_every: None,
            check_every: None,
            size_bytes_min: None,
        };
        VolumePolicy { backup: Some(backup), ..VolumePolicy::default() }
    }

    pub(super) fn port(self) -> PortConfig {
        let published = 8_000 + u16::try_from(self.bits).unwrap();
        PortConfig { target: 80, published, mode: PublishMode::Ingress, ..PortConfig::default() }
    }

    async fn create(self, world: &World) {
        let bits = self.bits;
        world.ask(self.network(bits, "net")).await.unwrap();
        world.ask(self.secret(bits, SecretKind::Secret, "key")).await.unwrap();
        world.ask(self.secret(bits + 1, SecretKind::Config, "page")).await.unwrap();
        let mut web = self.service(bits, "web");
        web.spec.endpoint.ports.push(self.port());
        let id = world.ask(web).await.unwrap();
        let first = self.deployment(bits, Item::of_file(&self.password()));
        world.ask(DeployStack { follows: None, ..first }).await.unwrap();
        let state = world.store.view();
        let task = testing::task_of(TaskId::from_bits(bits), state.service(id).unwrap());
        let mut volume = Volume::new(VolumeId::from_bits(bits), self.named("data"), NODE);
        (volume.labels, volume.policy) = (self.labels(), self.policy());
        create(world, [Object::Task(Box::new(task)), Object::Volume(Box::new(volume))]).await;
    }
}

/// Creates a cluster with these stacks. They are created last and in order, so that earlier objects
/// are the same whichever stacks follow.
pub(super) async fn with_stacks(stacks: &[Stack]) -> World {
    let world = World::new();
    world.consensus.propose(vec![StoreAction::RaiseFeatureLevel(level::V0_4)]).await.unwrap();
    let mut cluster = testing::cluster(ClusterSpec::default());
    cluster.worker_secret.secret = Redacted("password-of-root".to_owned());
    let node = testing::ready_node(NODE);
    create(&world, [Object::Cluster(Box::new(cluster)), Object::Node(Box::new(node))]).await;
    for (bits, name, role) in [(1, "dan", Role::Deployer), (2, "vera", Role::Viewer)] {
        let mut grant = Grant::new(role, vec!["shop".parse().unwrap()]);
        if role == Role::Deployer {
            grant.ports.push("8000-9000".parse().unwrap());
        }
        let digest = CredentialDigest::of_token(name);
        let token =
            NewCredential { kind: CredentialKind::Token, digest, lifetime: None, subject: None };
        let identity = CreateIdentity {
            id: IdentityId::from_bits(bits),
            name: name.to_owned(),
            kind: IdentityKind::Token,
            grants: vec![grant],
            lifetime: None,
            credential: Some(token),
        };
        world.ask(identity).await.unwrap();
    }
    for stack in stacks {
        stack.create(&world).await;
    }
    world
}

pub(super) async fn create(world: &World, objects: impl IntoIterator<Item = Object>) {
    let actions = objects.into_iter().map(StoreAction::Create).collect();
    world.consensus.propose(actions).await.unwrap();
}

pub(super) async fn send(
    world: &World,
    user: &str,
    request: ControlRequest,
) -> Result<Vec<ControlResponse>, RpcError> {
    let credential = Some(CredentialDigest::of_token(user).id());
    let actor = Actor { name: user.to_owned(), credential };
    world.api.answer_user(actor, request).await?.collect().await
}

pub(super) async fn as_dan<R: Request>(world: &World, request: R) -> Result<R::Response, RpcError> {
    Response::from_frames(send(world, "dan", request.into()).await?)
}
