//! A test cluster with the stacks `shop` and `bank`. Objects are stored as an admin, and requests
//! are checked as a deployer.

use crate::Failure;
use crate::access::exceptions;
use crate::access::spec::check::Check;
use crate::service::{self, network, secret};
use shoal_model::access::allowance::Allowed;
use shoal_model::access::{Access, Grant, Role};
use shoal_model::cluster::Redacted;
use shoal_model::cluster::level;
use shoal_model::control::request::{ChangeAllowance, CreateSecret};
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::network::NetworkAttachment;
use shoal_model::primitives::id::AllowanceId;
use shoal_model::rpc::ErrorCode;
use shoal_model::secret::{OnChange, SecretKind, SecretRef, SecretSpec};
use shoal_model::spec::{Mount, MountKind};
use shoal_model::store::command::{Command, Object, Outcome, StoreAction};
use shoal_model::{
    ClusterSpec, Labels, NetworkId, NetworkSpec, Node, NodeDescription, NodeId, SecretId,
    ServiceId, ServiceSpec, Timestamp, Volume, VolumeId, testing,
};
use shoal_store::State;

pub(super) const SHOP_NETWORK: NetworkId = NetworkId::from_bits(1);
pub(super) const BANK_NETWORK: NetworkId = NetworkId::from_bits(2);
const NODE: NodeId = NodeId::from_bits(1);

pub(super) struct Fixture {
    pub(super) state: State,
    access: Access,
}

impl Fixture {
    /// Each stack has a network `default` and a secret `key`. The bank has a service `db` with a
    /// volume `data`.
    pub(super) fn new() -> Self {
        let grant = Grant {
            hosts: vec!["*.example.com".parse().unwrap(), "given.example.com".parse().unwrap()],
            ports: vec!["1-8999".parse().unwrap()],
            ..Grant::new(Role::Deployer, vec!["shop*".parse().unwrap()])
        };
        let mut fixture = Self { state: State::new(), access: Access::new("anna", [grant]) };
        fixture.apply(vec![StoreAction::RaiseFeatureLevel(level::V0_2)]);
        fixture.create(Object::Cluster(Box::new(testing::cluster(ClusterSpec::default()))));
        let control_addr = "192.0.2.1:2377".parse().ok();
        let description = Some(NodeDescription { control_addr, ..NodeDescription::default() });
        fixture.create(Object::Node(Box::new(Node { description, ..testing::ready_node(NODE) })));
        for (stack, id) in [("shop", SHOP_NETWORK), ("bank", BANK_NETWORK)] {
            fixture.add_network(id, &network_spec(stack, "default"));
            fixture.add_secret(secret_spec(stack, "key"));
        }
        fixture.add_volume("bank", "bank_data", &[]);
        fixture.add_service(&of_bank("db"));
        fixture.allow(Allowed::Image("postgres".to_owned()));
        fixture
    }

    pub(super) fn apply(&mut self, actions: Vec<StoreAction>) {
        let command = Command { time: Timestamp(1), author: None, actions };
        let (outcome, _) = self.state.apply(self.state.version().0 + 1, &command);
        assert!(matches!(outcome, Outcome::Applied { .. }), "{outcome:?}");
    }

    pub(super) fn create(&mut self, object: Object) {
        self.apply(vec![StoreAction::Create(object)]);
    }

    pub(super) fn add_network(&mut self, id: NetworkId, spec: &NetworkSpec) {
        self.apply(network::creation(&self.state, id, spec).unwrap());
    }

    pub(super) fn add_secret(&mut self, spec: SecretSpec) {
        let data = Redacted(b"RESTIC_PASSWORD=words".to_vec());
        let id = SecretId::from_bits(self.fresh());
        let request = CreateSecret { id, spec: Box::new(spec), data };
        self.apply(secret::creation(&self.state, &request).unwrap());
    }

    pub(super) fn add_volume(&mut self, stack: &str, name: &str, options: &[(&str, &str)]) {
        let volume = Volume {
            labels: of_stack(stack),
            options: labels(options),
            ..Volume::new(VolumeId::from_bits(self.fresh()), name.to_owned(), NODE)
        };
        self.create(Object::Volume(Box::new(volume)));
    }

    /// Creates the service, or updates it.
    pub(super) fn add_service(&mut self, spec: &ServiceSpec) {
        self.apply(self.writes_for(spec).unwrap());
    }

    /// Returns the reason why even an admin can't give a service this spec, or an empty string if
    /// an admin can.
    pub(super) fn refusal_of_admin(&self, spec: &ServiceSpec) -> String {
        self.writes_for(spec).err().map(|failure| failure.error.message).unwrap_or_default()
    }

    fn writes_for(&self, spec: &ServiceSpec) -> Result<Vec<StoreAction>, Failure> {
        let (state, now) = (&self.state, Timestamp(1));
        match state.service_by_name(&spec.name) {
            Some(stored) => service::update(state, stored, spec.clone(), false, now),
            None => service::creation(state, ServiceId::from_bits(self.fresh()), spec, now),
        }
    }

    pub(super) fn allow(&mut self, entry: Allowed) {
        let stacks = "shop*".parse().unwrap();
        let request = ChangeAllowance { stacks, allow: vec![entry], disallow: Vec::new() };
        let id = AllowanceId::from_bits(self.fresh());
        self.apply(exceptions::change(&self.state, &request, id, false).unwrap().0);
    }

    pub(super) fn secret_ref(&self, name: &str) -> SecretRef {
        let id = self.state.secret_by_name(SecretKind::Secret, name).unwrap().id;
        SecretRef { id, ..SecretRef::variable("KEY".to_owned(), name.to_owned()) }
    }

    /// The refusals of the deployer's request; empty if there are none.
    pub(super) fn ask(&self, request: impl FnOnce(&mut Check<'_>)) -> String {
        let mut check = Check::new(&self.state, &self.access, "shop");
        request(&mut check);
        text(check.finish())
    }

    /// Returns the refusals for the [`web`] service after `change` is applied to it.
    pub(super) fn ask_web(&self, change: impl FnOnce(&mut ServiceSpec)) -> String {
        self.ask(|check| check.service(&web(change)))
    }

    #[track_caller]
    pub(super) fn passes(&self, change: impl FnOnce(&mut ServiceSpec)) {
        assert_eq!(self.ask_web(change), "");
    }

    #[track_caller]
    pub(super) fn refuses(&self, reason: &str, change: impl FnOnce(&mut ServiceSpec)) {
        has(&self.ask_web(change), reason);
    }

    fn fresh(&self) -> u128 {
        u128::from(self.state.version().0) + 100
    }
}

#[track_caller]
pub(super) fn has(refusal: &str, reason: &str) {
    assert!(refusal.contains(reason), "expected {reason:?} in {refusal:?}");
}

pub(super) fn text(outcome: Result<(), Failure>) -> String {
    let Err(Failure { error, .. }) = outcome else { return String::new() };
    assert_eq!(error.code, ErrorCode::PermissionDenied);
    error.message
}

/// Returns the spec of the service `shop_web`, with `change` applied. The unchanged spec satisfies
/// the allowlist.
pub(super) fn web(change: impl FnOnce(&mut ServiceSpec)) -> ServiceSpec {
    let mut spec = service_spec("shop", "web", SHOP_NETWORK);
    change(&mut spec);
    spec
}

pub(super) fn of_bank(name: &str) -> ServiceSpec {
    service_spec("bank", name, BANK_NETWORK)
}

fn service_spec(stack: &str, name: &str, network_id: NetworkId) -> ServiceSpec {
    let mut spec = ServiceSpec {
        name: format!("{stack}_{name}"),
        labels: of_stack(stack),
        ..ServiceSpec::default()
    };
    spec.task.container.image = "postgres:17".to_owned();
    spec.task.container.labels = of_stack(stack);
    spec.task.networks = vec![NetworkAttachment { network_id, aliases: vec![name.to_owned()] }];
    spec
}

pub(super) fn network_spec(stack: &str, name: &str) -> NetworkSpec {
    NetworkSpec {
        name: format!("{stack}_{name}"),
        labels: of_stack(stack),
        ..NetworkSpec::default()
    }
}

pub(super) fn secret_spec(stack: &str, name: &str) -> SecretSpec {
    SecretSpec {
        kind: SecretKind::Secret,
        name: format!("{stack}_{name}"),
        labels: of_stack(stack),
        templated: false,
        on_change: OnChange::Restart,
    }
}

pub(super) fn of_stack(stack: &str) -> Labels {
    labels(&[(STACK_LABEL, stack)])
}

pub(super) fn labels(pairs: &[(&str, &str)]) -> Labels {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

pub(super) fn words(text: &str) -> Vec<String> {
    text.split(' ').map(str::to_owned).collect()
}

/// Gives the service one writable mount.
pub(super) fn mount(spec: &mut ServiceSpec, kind: MountKind) -> &mut Mount {
    let target = "/data".to_owned();
    let mounts = &mut spec.task.container.mounts;
    *mounts = vec![Mount { kind, target, read_only: false, options: Default::default() }];
    &mut mounts[0]
}

pub(super) fn bind(source: &str) -> MountKind {
    MountKind::Bind { source: source.to_owned(), propagation: String::new() }
}

pub(super) fn volume(name: &str) -> MountKind {
    volume_with(name, "", &[], &[])
}

pub(super) fn volume_with(
    name: &str,
    driver: &str,
    options: &[(&str, &str)],
    marks: &[(&str, &str)],
) -> MountKind {
    MountKind::Volume {
        name: name.to_owned(),
        driver: driver.to_owned(),
        options: labels(options),
        labels: labels(marks),
        no_copy: false,
    }
}

/// Returns a closure that adds this mount to a service spec.
pub(super) fn mounting(kind: MountKind) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| {
        mount(spec, kind);
    }
}
