//! The stacks of the year: a shop that is released every day, and previews of it.

use crate::specs;
use crate::volumes::user::Database;
use shoal_model::cluster::Redacted;
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::network::NetworkAttachment;
use shoal_model::primitives::schedule::{Overlap, Schedule};
use shoal_model::primitives::zone::Zone;
use shoal_model::route::RouteTls;
use shoal_model::secret::{OnChange, SecretKind, SecretRef, SecretSpec};
use shoal_model::spec::{Job, UpdateOrder};
use shoal_model::stack::{Content, Item, SecretData, StackNetwork, StackSecret, StackService};
use shoal_model::{Labels, NetworkId, NetworkSpec, SecretId, ServiceMode, ServiceSpec};

pub(super) const SHOP: &str = "shop";
pub(super) const WEB_REPLICAS: u64 = 2;

/// One version of a stack. Its numbers are written with a fixed width, so that no text gets longer
/// in the course of the year.
pub(super) struct Release<'a> {
    pub(super) stack: &'a str,
    pub(super) day: u64,
}

impl Release<'_> {
    /// The web application and the jobs get a new image and a new config each day, and a new secret
    /// each week. The database never changes.
    pub(super) fn shop(&self) -> Vec<Item> {
        let mut migrate = self.application("migrate", 1);
        migrate.job = Some(Job { max_concurrent: 1 });
        let mut report = self.application("report", 1);
        report.job = Some(Job { max_concurrent: 1 });
        report.schedule = Some(daily());
        let mut database = self.service("db", 1);
        let mut policy = Database::BackedUp.policy();
        policy.backup.iter_mut().for_each(|backup| backup.schedule = Some(daily()));
        database.task.container.mounts.push(specs::volume_mount("shop_data".to_owned()));
        database.volumes.insert("shop_data".to_owned(), policy);
        let backup = self.secret(SecretKind::Secret, "backup".to_owned(), "RESTIC_PASSWORD=year\n");
        self.items([backup].into_iter().chain([database, migrate, report].map(service)))
    }

    pub(super) fn preview(&self) -> Vec<Item> {
        self.items([])
    }

    fn items(&self, further: impl IntoIterator<Item = Content>) -> Vec<Item> {
        let mut web = self.application("web", WEB_REPLICAS);
        web.update.order = UpdateOrder::StartFirst;
        let mut route = specs::route(&format!("{}.test", self.stack));
        route.options.tls = RouteTls::Required;
        web.routes.push(route);
        let spec = NetworkSpec {
            name: self.name("default"),
            labels: self.labels(),
            ..NetworkSpec::default()
        };
        let network = StackNetwork { id: self.network_id(), spec, is_external: false };
        let contents = [
            Content::Network(Box::new(network)),
            self.secret(SecretKind::Config, self.name("settings"), &format!("{:03}", self.day)),
            self.secret(SecretKind::Secret, self.name("password"), &format!("{:02}", self.day / 7)),
        ];
        let contents = contents.into_iter().chain(further).chain([service(web)]);
        contents.map(|content| Item { place: String::new(), content }).collect()
    }

    fn application(&self, name: &str, replicas: u64) -> ServiceSpec {
        let mut spec = self.service(name, replicas);
        spec.task.container.image = format!("shop:{:03}", self.day);
        let files = [(SecretKind::Config, "settings"), (SecretKind::Secret, "password")];
        spec.task.container.secrets.extend(files.map(|(kind, key)| SecretRef {
            kind,
            // The id is a placeholder, because the leader finds the secret or config by its name.
            id: SecretId::from_bits(0),
            name: self.name(key),
            target: key.to_owned(),
            uid: 0,
            gid: 0,
            mode: 0o444,
            revision: 0,
            is_variable: false,
        }));
        spec
    }

    fn service(&self, name: &str, replicas: u64) -> ServiceSpec {
        let mut spec = specs::service(self.name(name), ServiceMode::Replicated { replicas });
        spec.labels = self.labels();
        spec.task
            .networks
            .push(NetworkAttachment { network_id: self.network_id(), aliases: Vec::new() });
        spec
    }

    fn secret(&self, kind: SecretKind, name: String, data: &str) -> Content {
        let spec = SecretSpec {
            kind,
            name,
            labels: self.labels(),
            templated: false,
            on_change: OnChange::Restart,
        };
        let data = SecretData::New(Redacted(data.as_bytes().to_vec()));
        Content::Secret(Box::new(StackSecret { spec, data }))
    }

    /// The id to send for the stack's network. A client draws a new id for each deployment, and the
    /// leader finds an existing network by its name.
    fn network_id(&self) -> NetworkId {
        NetworkId::from_bits(unique(self.day, self.stack))
    }

    fn name(&self, key: &str) -> String {
        format!("{}_{key}", self.stack)
    }

    fn labels(&self) -> Labels {
        [(STACK_LABEL.to_owned(), self.stack.to_owned())].into()
    }
}

/// Returns the bits of the client-chosen id for the object `name` on `day`.
pub(super) fn unique(day: u64, name: &str) -> u128 {
    let digest = shoal_transport::ca::sha256(format!("{day} {name}").as_bytes());
    digest.iter().take(16).fold(0, |bits, byte| bits << 8 | u128::from(*byte))
}

fn service(spec: ServiceSpec) -> Content {
    Content::Service(Box::new(StackService {
        spec,
        keeps_replicas: false,
        dependencies: Vec::new(),
        is_built: false,
    }))
}

fn daily() -> Schedule {
    Schedule { times: "@daily".to_owned(), zone: Zone::named(""), overlap: Overlap::Skip }
}
