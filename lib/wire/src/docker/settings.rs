//! Shoal-specific settings, for which Docker's specs have no fields. They are stored under the key
//! `Shoal` of their object.
//!
//! Each setting also has a label, through which Docker's client can read and write it: see
//! [`super::labels`].

use super::affinity::{AFFINITIES, Affinity};
use super::autoscale::Autoscale;
use super::bind_rule::{self, BindRule};
use super::labels::{
    BLOCKS, BLOCKS_OR_NONE, BYTES, COUNT, Direction, Form, LIST, LabelError, MILLISECONDS,
    MILLISECONDS_OR_ZERO, SECONDS, SECRET_VARIABLES, TEXT, Transfer,
};
use super::route::{self, Route};
use super::volume_policy::{self, VolumePolicy};
use crate::define::{objects, words};
use ipnet::{IpNet, Ipv4Net};
use std::collections::BTreeMap;

/// A query parameter of the endpoints that list and inspect services, secrets, configs and the
/// cluster. If it is set, the response has the settings in their fields instead of in labels.
pub const AS_FIELDS: &str = "shoalFields";

/// A query parameter of the endpoint that updates a service: the percentage of requests to send to
/// the new spec as a canary.
pub const CANARY: &str = "shoalCanary";

/// A query parameter that enables stricter checks. When creating or updating a service, a second
/// writer of data is rejected even where Docker's clients only get a warning, and a rollback does
/// not undo scaling. When removing a secret or config, the request is rejected if a rollback needs
/// that object.
pub const STRICT: &str = "shoalStrict";

words! {
    /// What a node does with a service's tasks while it has no contact to the managers.
    pub enum OnPartition { Keep = "keep", Stop = "stop" }
    /// Whether the leader rebalances a service's tasks automatically.
    pub enum Rebalance { Off = "off", Auto = "auto" }
    /// Whether containers follow the lifecycle of Swarm's tasks, or that of Compose's containers.
    pub enum Lifecycle { Swarm = "swarm", Compose = "compose" }
    /// Which tasks of the same stack a service's tasks are co-located with: none (`off`), those
    /// that mount the same data (`data`), or also those of all services that set `stack`.
    pub enum Together { Off = "off", Data = "data", Stack = "stack" }
    /// Whether release analysis is enabled, which rolls a release back if its requests fail.
    pub enum Judge { On = "on", Off = "off" }
    /// What happens when a run of a job is due before the last one has ended.
    pub enum Overlap { Skip = "skip", Queue = "queue", Replace = "replace" }
    /// Whether tasks can reach the cloud's metadata service by default, without opting in.
    #[derive(schemars::JsonSchema)]
    pub enum CloudMetadata { Closed = "closed", Open = "open" }
}

objects! {
    /// The Shoal-specific settings of a service. An absent setting has its default value.
    pub struct ServiceSettings {} omitempty {
        on_partition: Option<OnPartition>,
        /// The node timeout: how long a node may be unreachable before the service's tasks are
        /// replaced. It can only extend the cluster's node timeout.
        down_limit_ms: Option<u64>,
        /// Affinity: the services that each task must be placed with.
        near: Vec<Affinity>,
        /// Anti-affinity: the services that the tasks are never placed with. The rule also applies
        /// to those services.
        apart: Vec<Affinity>,
        together: Option<Together>,
        /// The name of the service's replica group, or `off`. Without it, a group is detected.
        replica_group: Option<String>,
        rebalance: Rebalance,
        /// How long a node must be stable before tasks are moved to it.
        rebalance_after_ms: Option<u64>,
        /// An update that makes no progress for this long has failed; zero: no deadline.
        update_deadline_ms: Option<u64>,
        judge: Judge,
        lifecycle: Lifecycle,
        /// The service becomes a job if its program exits with 0 during its stack's first
        /// deployment of it.
        may_be_job: bool,
        /// A canary is promoted after this time, if it has had enough requests and fails no more
        /// than the stable version.
        promote_after_ms: Option<u64>,
        /// The connection draining timeout: how long a stopping task may finish the requests of its
        /// routes before it receives its stop signal.
        drain_timeout_ms: Option<u64>,
        /// Connections of one client go to one task until the client has been idle for this long.
        sticky_seconds: Option<u32>,
        /// The times at which a job runs: five fields of cron, `@daily`, `@every 90s` or `@never`.
        schedule: Option<String>,
        /// The time zone of `Schedule`, such as `Europe/Berlin`. The default is UTC.
        time_zone: Option<String>,
        overlap: Option<Overlap>,
        /// Gives the tasks all capabilities and devices of their nodes.
        privileged: bool,
        /// Lets the tasks reach the cloud's metadata service, even if the cluster blocks it.
        cloud_metadata: bool,
        /// Environment variables whose values come from secrets, as a map from variable name to
        /// secret name.
        secret_env: BTreeMap<String, String>,
        /// Each is `/HOST[:/CONTAINER][:rwm]` or `VENDOR/CLASS=NAME`.
        devices: Vec<String>,
        /// The placement rules of bind mounts, by the mount's target path.
        binds: BTreeMap<String, BindRule>,
        /// The ports that the containers expose, each as `PORT[-PORT][/udp]`. This does not publish
        /// them.
        expose: Vec<String>,
        /// The size of /dev/shm; zero: the node's default.
        shm_size_bytes: i64,
        /// A task's weight when containers compete for a node's CPUs; zero: 1024.
        cpu_shares: u16,
        autoscale: Autoscale,
        /// The interval at which the image's tag is polled for automatic image updates. A new
        /// digest starts an update.
        follow_image_seconds: Option<u32>,
        /// The readiness probe. While it fails, the task is kept out of rotation.
        readiness: Probe,
        /// The liveness probe. When it fails, the task's container is restarted.
        liveness: Probe,
        /// The hosts and paths whose requests go to the tasks.
        routes: Vec<Route>,
        /// The settings of the volumes that the tasks mount, by the name in the mount.
        volumes: BTreeMap<String, VolumePolicy>,
    }

    /// A readiness or liveness probe. A field that is zero has the default for that kind of probe.
    pub struct Probe {} omitempty {
        /// `http:PORT[/PATH]`, `tcp:PORT`, `grpc:PORT[/SERVICE]`, `cmd:COMMAND` or `none`.
        check: Option<String>,
        interval_ms: u64,
        timeout_ms: u64,
        /// The number of consecutive failures after which the probe counts as failed.
        retries: u64,
        /// Liveness only: how long the first success may take.
        start_period_ms: u64,
    }

    /// Shoal's own settings of a port of mode `ingress`.
    pub struct PortSettings {} omitempty {
        /// The addresses of the nodes that it is published on; empty: all.
        addresses: Vec<IpNet>,
        /// The clients that may connect; empty: all.
        allow: Vec<IpNet>,
    }

    /// The Shoal-specific settings of the cluster. In an update, an absent setting keeps its value.
    #[derive(schemars::JsonSchema)]
    pub struct ClusterSettings {} omitempty {
        /// The duration of the lease that a node gets with each acknowledged heartbeat.
        lease_ms: Option<u64>,
        /// The node timeout: how long a node may be unreachable before it counts as down.
        down_limit_ms: Option<u64>,
        /// How long tasks with `OnPartition: stop` run on without contact to the managers.
        fence_timeout_ms: Option<u64>,
        /// The block that the nodes' addresses in the mesh are taken from.
        #[schemars(with = "Option<String>")]
        mesh_pool: Option<Ipv4Net>,
        /// The time after which a node changes its WireGuard key.
        key_rotation_seconds: Option<u32>,
        /// The proxies in front of the ingress nodes whose `X-Forwarded-*` headers are trusted.
        #[schemars(with = "Option<Vec<String>>")]
        trusted_proxies: Option<Vec<IpNet>>,
        /// Connections of trusted proxies begin with a header of the PROXY protocol.
        proxy_protocol: Option<bool>,
        /// The ingress nodes log each request.
        access_log: Option<bool>,
        /// Create routes from the Traefik labels on services.
        traefik_labels: Option<bool>,
        /// Whether tasks can reach the cloud's metadata service. It is `closed` in a new cluster.
        /// If unset, access is open until the operator chooses a value.
        cloud_metadata: Option<CloudMetadata>,
        /// False while the routes from Traefik's labels await review. Setting it to true ends the
        /// review permanently. A change of the Traefik settings that opens a route is rejected
        /// unless the same request sets this to true.
        traefik_reviewed: Option<bool>,
        /// Expose services even if they lack the label `traefik.enable`.
        traefik_exposed_by_default: Option<bool>,
        /// Each is `NAME=VALUE`. If there are any, only the services with one of these labels are
        /// public.
        traefik_public_labels: Option<Vec<String>>,
        /// Unknown Traefik labels that are safe to ignore, because they don't restrict access. Each
        /// is `NAME`, `NAME=VALUE` or `PREFIX*`.
        traefik_harmless_labels: Option<Vec<String>>,
        /// Each is `NAME=http`, `NAME=https` or `NAME=private`.
        traefik_entry_points: Option<Vec<String>>,
        /// The configs that hold the files of Traefik's file provider.
        traefik_configs: Option<Vec<String>>,
    }

    /// Shoal's own settings of a secret or a config.
    pub struct SecretSettings {} omitempty {
        /// How running tasks get new data: `restart` (the default), `signal=NAME` or `none`.
        on_change: Option<String>,
    }
}

type Moved = Result<(), LabelError>;

impl ServiceSettings {
    pub(crate) fn transfer(&mut self, to: &mut Transfer<'_>) -> Moved {
        to.optional("shoal.on-partition", &mut self.on_partition, Form::plain("stop or keep"))?;
        to.optional("shoal.down-limit", &mut self.down_limit_ms, MILLISECONDS)?;
        to.plain("shoal.near", &mut self.near, AFFINITIES)?;
        to.plain("shoal.apart", &mut self.apart, AFFINITIES)?;
        to.optional("shoal.together", &mut self.together, Form::plain("data, stack or off"))?;
        to.optional("shoal.replica-group", &mut self.replica_group, TEXT)?;
        to.plain("shoal.rebalance", &mut self.rebalance, Form::plain("auto or off"))?;
        to.optional("shoal.rebalance-after", &mut self.rebalance_after_ms, MILLISECONDS)?;
        to.optional("shoal.update-deadline", &mut self.update_deadline_ms, MILLISECONDS_OR_ZERO)?;
        to.plain("shoal.judge", &mut self.judge, Form::plain("on or off"))?;
        to.plain("shoal.lifecycle", &mut self.lifecycle, Form::plain("compose or swarm"))?;
        to.plain("shoal.may-be-job", &mut self.may_be_job, Form::plain("true or false"))?;
        to.optional("shoal.promote-after", &mut self.promote_after_ms, MILLISECONDS)?;
        to.optional("shoal.drain-timeout", &mut self.drain_timeout_ms, MILLISECONDS_OR_ZERO)?;
        to.optional("shoal.sticky", &mut self.sticky_seconds, SECONDS)?;
        to.optional("shoal.schedule", &mut self.schedule, TEXT)?;
        to.optional("shoal.time-zone", &mut self.time_zone, TEXT)?;
        to.optional("shoal.overlap", &mut self.overlap, Form::plain("skip, queue or replace"))?;
        to.plain("shoal.privileged", &mut self.privileged, Form::plain("true or false"))?;
        to.plain("shoal.cloud-metadata", &mut self.cloud_metadata, Form::plain("true or false"))?;
        to.plain("shoal.secret-env", &mut self.secret_env, SECRET_VARIABLES)?;
        to.plain("shoal.devices", &mut self.devices, LIST)?;
        to.plain("shoal.expose", &mut self.expose, LIST)?;
        to.plain("shoal.shm-size", &mut self.shm_size_bytes, BYTES)?;
        to.plain("shoal.cpu-shares", &mut self.cpu_shares, Form::plain("a weight up to 65535"))?;
        to.optional("shoal.follow-image", &mut self.follow_image_seconds, SECONDS)?;
        self.autoscale.transfer(to)?;
        self.readiness.transfer("shoal.readiness", to)?;
        self.liveness.transfer("shoal.liveness", to)?;
        bind_rule::transfer(&mut self.binds, to)?;
        volume_policy::transfer(&mut self.volumes, to)?;
        self.transfer_routes(to)
    }

    fn transfer_routes(&mut self, to: &mut Transfer<'_>) -> Moved {
        const LABEL: &str = "shoal.routes";
        let shown = std::mem::take(&mut self.routes);
        let mut text = Vec::from_iter(shown.iter().map(Route::to_string)).join("; ");
        let has_label = to.labels.contains_key(LABEL);
        to.plain(LABEL, &mut text, TEXT)?;
        self.routes = match to.direction {
            Direction::ToLabels => Vec::new(),
            Direction::ToSettings if has_label => route::parse_list(&text)
                .map_err(|err| LabelError { label: LABEL.to_owned(), reason: err.to_string() })?,
            Direction::ToSettings => shown,
        };
        to.refuse_rest("shoal.route", "all routes go into `shoal.routes`, with `;` between them")
    }
}

impl Probe {
    fn transfer(&mut self, label: &str, to: &mut Transfer<'_>) -> Moved {
        to.optional(label, &mut self.check, TEXT)?;
        to.plain(&format!("{label}.interval"), &mut self.interval_ms, MILLISECONDS)?;
        to.plain(&format!("{label}.timeout"), &mut self.timeout_ms, MILLISECONDS)?;
        to.plain(&format!("{label}.retries"), &mut self.retries, COUNT)?;
        to.plain(&format!("{label}.start-period"), &mut self.start_period_ms, MILLISECONDS)?;
        let reason = "expected interval, timeout, retries, or for liveness start-period";
        to.refuse_rest(&format!("{label}."), reason)
    }
}

impl PortSettings {
    /// Moves the settings of all ports of a service between fields and labels. Each port is passed
    /// with its key, such as `80:8080/tcp`.
    pub(crate) fn transfer<'a>(
        ports: impl Iterator<Item = (String, &'a mut Self)>,
        to: &mut Transfer<'_>,
    ) -> Moved {
        for (key, port) in ports {
            to.plain(&format!("shoal.publish.{key}.addr"), &mut port.addresses, BLOCKS)?;
            to.plain(&format!("shoal.publish.{key}.allow"), &mut port.allow, BLOCKS)?;
        }
        let reason =
            "the service publishes no such port, or the name ends in neither .addr nor .allow";
        to.refuse_rest("shoal.publish.", reason)
    }
}

impl ClusterSettings {
    pub(crate) fn transfer(&mut self, to: &mut Transfer<'_>) -> Moved {
        to.optional("shoal.lease", &mut self.lease_ms, MILLISECONDS)?;
        to.optional("shoal.down-limit", &mut self.down_limit_ms, MILLISECONDS)?;
        to.optional("shoal.fence-timeout", &mut self.fence_timeout_ms, MILLISECONDS)?;
        to.optional(
            "shoal.mesh-pool",
            &mut self.mesh_pool,
            Form::plain("a block such as 10.20.0.0/16"),
        )?;
        to.optional(
            "shoal.cloud-metadata",
            &mut self.cloud_metadata,
            Form::plain("closed or open"),
        )?;
        to.optional("shoal.trusted-proxies", &mut self.trusted_proxies, BLOCKS_OR_NONE)?;
        for (label, switch) in [
            ("shoal.proxy-protocol", &mut self.proxy_protocol),
            ("shoal.access-log", &mut self.access_log),
            ("shoal.traefik-labels", &mut self.traefik_labels),
            ("shoal.traefik-reviewed", &mut self.traefik_reviewed),
            ("shoal.traefik-exposed-by-default", &mut self.traefik_exposed_by_default),
        ] {
            to.optional(label, switch, Form::plain("true or false"))?;
        }
        for (label, list) in [
            ("shoal.traefik-public-labels", &mut self.traefik_public_labels),
            ("shoal.traefik-harmless-labels", &mut self.traefik_harmless_labels),
            ("shoal.traefik-entrypoints", &mut self.traefik_entry_points),
            ("shoal.traefik-configs", &mut self.traefik_configs),
        ] {
            to.optional(label, list, LIST)?;
        }
        to.optional("shoal.key-rotation", &mut self.key_rotation_seconds, SECONDS)
    }
}

impl SecretSettings {
    pub(crate) fn transfer(&mut self, to: &mut Transfer<'_>) -> Moved {
        to.optional("shoal.on-change", &mut self.on_change, TEXT)
    }
}
