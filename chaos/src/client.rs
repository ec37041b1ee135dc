//! A simulated user that creates, updates, reads and removes services through the control API of
//! any manager, and records which writes were acknowledged.

use crate::api::Api;
use crate::world::{LEAVER, World, host};
use crate::{Register, specs};
use rand::RngExt as _;
use shoal_model::control::Request;
use shoal_model::control::request::{
    CreateNetwork, CreateService, GetService, RemoveService, UpdateService,
};
use shoal_model::network::{NetworkAttachment, NetworkSpec};
use shoal_model::primitives::schedule::{Overlap, Schedule};
use shoal_model::primitives::zone::Zone;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::spec::{EndpointMode, Job, OnPartition, UpdateOrder};
use shoal_model::{NetworkId, Service, ServiceId, ServiceMode, ServiceSpec};
use shoal_transport::CallError;
use std::collections::BTreeMap;
use std::time::Duration;

/// The pause between two requests.
const PERIOD: Duration = Duration::from_millis(150);

/// The network that services are in.
const NETWORK: NetworkId = NetworkId::from_bits(1_000_000);

/// The maximum number of services to create.
const SERVICES_MAX: u128 = 16;

/// Writes until the faults end.
pub(crate) async fn run(world: World) {
    let api = Api::new(world.clone());
    let mut client = Client { world, api, made: 0, changes: 0, has_network: false };
    while !client.world.have_faults_ended() {
        client.act().await;
        tokio::time::sleep(PERIOD).await;
    }
}

struct Client {
    world: World,
    api: Api,
    /// The number of services created so far.
    made: u128,
    /// The number of specs generated so far, which makes each spec unique.
    changes: u64,
    /// Whether the services' network has been created.
    has_network: bool,
}

impl Client {
    async fn act(&mut self) {
        if !self.has_network {
            self.has_network = self.create_network().await;
            return;
        }
        let choice = self.api.random.random_range(0..10);
        if self.made < SERVICES_MAX && choice < 4 {
            return self.create().await;
        }
        let Some((id, register)) = self.pick() else {
            return;
        };
        if register.is_leaving() || (choice == 9 && register.is_present()) {
            self.remove(id).await;
        } else if register.is_present() && choice < 7 {
            self.update(id).await;
        } else {
            drop(self.read(id).await);
        }
    }

    fn pick(&mut self) -> Option<(ServiceId, Register)> {
        let registers = self.world.registers();
        let left: Vec<_> =
            registers.into_iter().filter(|(_, register)| !register.is_gone()).collect();
        let place = self.api.random.random_range(0..left.len().max(1));
        left.into_iter().nth(place)
    }

    /// Requests the creation of the network, and returns whether it was acknowledged.
    async fn create_network(&mut self) -> bool {
        let request = CreateNetwork {
            id: NETWORK,
            spec: Box::new(NetworkSpec { name: "backend".to_owned(), ..NetworkSpec::default() }),
        };
        self.api.ask(request).await.is_ok()
    }

    async fn create(&mut self) {
        self.made += 1;
        let id = ServiceId::from_bits(self.made);
        let spec = self.spec(self.made);
        let request = CreateService { id, spec: Box::new(spec.clone()), is_strict: false };
        self.write(id, request, Some(spec)).await;
    }

    async fn update(&mut self, id: ServiceId) {
        let Some(service) = self.read(id).await.filter(|one| !one.pending_delete) else {
            return;
        };
        let mut spec = service.spec.clone();
        self.changes += 1;
        spec.labels.insert("change".to_owned(), self.changes.to_string());
        if let Some(route) = spec.routes.first_mut() {
            *route = specs::route(&format!("{}.test/{}", spec.name, self.changes));
        }
        if let ServiceMode::Replicated { replicas } = &mut spec.mode
            && self.api.random.random_range(0..3) > 0
        {
            *replicas = self.api.random.random_range(0..5);
        } else {
            spec.task.force_update += 1;
        }
        let request = UpdateService {
            id,
            version: service.meta.version,
            spec: Box::new(spec.clone()),
            rollback: false,
            canary: None,
            is_strict: false,
        };
        self.write(id, request, Some(spec)).await;
    }

    async fn remove(&mut self, id: ServiceId) {
        self.world.with_registers(|all| all.entry(id).or_default().leave());
        self.write(id, RemoveService(id), None).await;
    }

    /// A linearizable read, checked against what was acknowledged.
    async fn read(&mut self, id: ServiceId) -> Option<Service> {
        let service = match self.api.ask(GetService(id)).await {
            Ok(view) => Some(view.service),
            Err(CallError::Remote(RpcError { code: ErrorCode::NotFound, .. })) => None,
            Err(_) => return None,
        };
        let value = service.as_ref().filter(|one| !one.pending_delete);
        let allowed = self.world.with_registers(|all| all.entry(id).or_default().read(value));
        if !allowed {
            let rule = format!("a read of service {id} found {value:?}, which can't be");
            self.world.trace().violation(rule);
        }
        service
    }

    async fn write(&mut self, id: ServiceId, request: impl Request, value: Option<ServiceSpec>) {
        let answer = self.api.ask(request).await;
        let trace = self.world.trace();
        let kind = match &value {
            Some(_) => "write",
            None => "removal",
        };
        match &answer {
            Ok(_) => trace.note(format_args!("{kind} of {id} is acknowledged")),
            // Leave the error message out of the trace, because it may contain a data root, which
            // differs from run to run.
            Err(CallError::Remote(err)) => {
                trace.note(format_args!("{kind} of {id}: {:?}", err.code))
            }
            Err(err) => trace.note(format_args!("{kind} of {id}: {err}")),
        }
        if let Err(CallError::Remote(err)) = &answer {
            self.api.check_refusal(err);
        }
        self.world.with_registers(|all: &mut BTreeMap<_, Register>| {
            let register = all.entry(id).or_default();
            match answer {
                Ok(_) => register.acknowledged(value),
                // Even a rejected request may have taken effect in an earlier attempt by the
                // forwarding manager.
                Err(_) => register.unknown(value),
            }
        });
    }

    /// Services of several kinds: replicated and global, fenced and not, with a volume, in a
    /// network, found by name, with a port on every node, with a schedule, with a route.
    fn spec(&mut self, number: u128) -> ServiceSpec {
        let mode = match number % 8 {
            7 => ServiceMode::Global,
            _ => ServiceMode::Replicated { replicas: self.api.random.random_range(1..5) },
        };
        let mut spec = specs::service(format!("service{number}"), mode);
        spec.on_partition = (number % 2 == 1).then_some(OnPartition::Stop);
        if number % 4 == 1 || number.is_multiple_of(8) {
            spec.update.order = UpdateOrder::StartFirst;
        }
        if number % 5 == 1 && spec.mode != ServiceMode::Global {
            // With only one possible node, a replacement has nowhere to go.
            spec.task.placement.constraints.push(format!("node.hostname=={}", host(LEAVER - 1)));
        }
        if number % 8 == 2 {
            let times = "@every 2s".to_owned();
            spec.schedule = Some(Schedule { times, zone: Zone::named(""), overlap: Overlap::Skip });
            spec.job = Some(Job { max_concurrent: 4 });
        }
        if number.is_multiple_of(3) {
            spec.task.networks.push(NetworkAttachment { network_id: NETWORK, aliases: Vec::new() });
        }
        if number.is_multiple_of(6) {
            spec.endpoint.mode = EndpointMode::DnsRoundRobin;
        } else if number % 4 == 1 {
            spec.endpoint.ports.push(specs::published_port());
        }
        if number % 5 == 4 {
            spec.task.placement.constraints.push(format!("node.hostname!={}", host(LEAVER)));
            spec.task.container.mounts.push(specs::volume_mount(format!("data{number}")));
        }
        if number % 4 == 3 || number.is_multiple_of(12) {
            spec.routes.push(specs::route(&format!("service{number}.test")));
        }
        spec
    }
}
