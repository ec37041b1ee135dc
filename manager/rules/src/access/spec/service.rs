//! Checks a service spec and its task spec.

use super::check::Check;
use shoal_model::primitives::resources::ResourceRequirements;
use shoal_model::primitives::schedule::Schedule;
use shoal_model::service::automation::Autoscale;
use shoal_model::spec::placement::{Affinity, AffinityKind};
use shoal_model::spec::probe::{self, Probe};
use shoal_model::spec::{Job, OnPartition, Placement, RestartPolicy, UpdateConfig};
use shoal_model::{ServiceMode, ServiceSpec, TaskSpec};

/// The label in which a stack records the image reference as written in its file.
const IMAGE_LABEL: &str = "com.docker.stack.image";

/// The longest stop grace period that a deployer may set. It is limited because draining a node and
/// removals wait for a task to stop.
const STOP_GRACE_NS_MAX: u64 = 3_600 * 1_000_000_000;

impl<'a> Check<'a> {
    /// Checks the settings that a service would gain if the leader rolled it back from `present` to
    /// `earlier`.
    pub(crate) fn rollback(&mut self, present: &ServiceSpec, earlier: &'a ServiceSpec) {
        self.inherits(vec![earlier]);
        self.tolerated = Some(Vec::new());
        self.service(present);
        self.tolerate_refusals();
        self.service(earlier);
    }

    /// Checks a service's new spec, including one restored by a rollback.
    pub(crate) fn service(&mut self, spec: &ServiceSpec) {
        let ServiceSpec {
            name,
            labels,
            task,
            endpoint,
            routes,
            volumes,
            affinities,
            // `together` only co-locates services of the same stack.
            together: _,
            // These fields concern the image's registry, and are checked together with the image.
            registry_auth: _,
            follow_image_s: _,
            // These fields only control how many tasks there are, and when they are replaced. See
            // `footprint`.
            mode: ServiceMode::Replicated { replicas: _ } | ServiceMode::Global,
            on_partition: None | Some(OnPartition::Stop | OnPartition::Keep),
            job: None | Some(Job { max_concurrent: _ }),
            schedule: None | Some(Schedule { times: _, zone: _, overlap: _ }),
            autoscale,
            update,
            rollback,
            down_limit_ms: _,
            auto_rebalance: _,
            rebalance_after_ms: _,
            has_rollback: _,
            update_deadline_ms: _,
            may_be_job: _,
            ignores_requests: _,
            promote_after_ms: _,
            drain_timeout_ms: _,
            // Any replica group is allowed, because a group never includes services of another
            // stack.
            replica_group: _,
            omitted: _,
        } = spec;
        own_tasks_only(autoscale.as_ref(), [update, rollback]);
        self.begin("service", name);
        // Every change to a stack checks all its stored services. For stored services, skip the
        // lookups that can't lock the stack.
        if !self.is_stored() {
            self.name(name, self.state.service_by_name(name).map(|stored| stored.stack()));
            self.stack_label(labels);
            let has = self.own_service(name).map(|own| &own.spec.labels);
            self.labels("Labels", labels, has, &[IMAGE_LABEL]);
            self.traefik_labels(spec);
        }
        self.task(task, name);
        self.names_in_networks(spec);
        self.stop_grace_period(spec);
        self.volumes_per_task(spec);
        self.endpoint(endpoint, name);
        routes.iter().for_each(|route| self.route(route));
        volumes.iter().for_each(|(volume, policy)| self.declared_policy(volume, name, policy));
        affinities.iter().for_each(|affinity| self.affinity(affinity));
    }

    pub(super) fn task(&mut self, task: &TaskSpec, service: &str) {
        let TaskSpec {
            container,
            log_driver,
            generic_resources,
            readiness,
            liveness,
            // `task_networks` checks these.
            networks: _,
            node_network: _,
            network_options: _,
            local_networks: _,
            // A bind rule only affects which nodes are chosen. The bind mount itself needs its own
            // exception.
            binds: _,
            // A deployer may use every node and all of its resources.
            resources:
                ResourceRequirements {
                    limits: _,
                    pids_limit: _,
                    reservations: _,
                    swap_bytes: _,
                    swappiness: _,
                },
            placement:
                Placement { constraints: _, spread: _, max_replicas_per_node: _, platforms: _ },
            restart: RestartPolicy { condition: _, delay_ns: _, max_attempts: _, window_ns: _ },
            force_update: _,
            // A slot's host name begins with its service's name, and displaces no other name.
            lifecycle: _,
        } = task;
        self.container(container, service);
        self.task_networks(task);
        log_driver.iter().for_each(|driver| self.log_driver(driver));
        let what = "reserve generic resources, which can give access to devices";
        self.admins_only(!generic_resources.is_empty(), "Resources.GenericResources", what);
        readiness.iter().chain(liveness).for_each(stays_in_task);
    }

    /// Refuses a stop grace period above `STOP_GRACE_NS_MAX`. A service may keep a longer period
    /// that it has already, which does not lock its stack.
    fn stop_grace_period(&mut self, spec: &ServiceSpec) {
        let period = |spec: &ServiceSpec| spec.task.container.stop_grace_period_ns;
        if self.is_stored() || self.is_rollback() || period(spec) <= Some(STOP_GRACE_NS_MAX) {
            return;
        }
        let had = self.own_service(&spec.name).and_then(|own| own.specs().filter_map(period).max());
        let what = "give a task more than an hour to stop";
        self.admins_only(period(spec) > had, "StopGracePeriod", what);
    }

    /// Refuses a volume name that differs for each task. Such a name creates a new volume whenever
    /// a task is replaced, which no quota can prevent. A service that already has such a name may
    /// keep it.
    fn volumes_per_task(&mut self, spec: &ServiceSpec) {
        if self.is_stored() || self.is_rollback() {
            return;
        }
        for name in spec.task.named_volumes().filter(|name| is_per_task(name)) {
            let mounts = |had: &ServiceSpec| had.task.named_volumes().any(|it| it == name);
            let had = self.own_service(&spec.name).is_some_and(|own| own.specs().any(mounts));
            let what = format!(
                "mount `{name}`, which leaves a volume behind for every task: use \
                 `{{{{.Task.Slot}}}}`, or a volume without a name"
            );
            self.admins_only(!had, "Mounts", what);
        }
    }

    /// Checks the target service of an affinity, because `Apart` constrains that service too, and
    /// `Near` reveals where it runs.
    fn affinity(&mut self, affinity: &Affinity) {
        let Affinity {
            service,
            kind: AffinityKind::Near | AffinityKind::Apart,
            label: _,
            is_preference: _,
        } = affinity;
        let holder = self.state.service_by_name(service).map(|other| other.stack());
        let is_outside = !self.is_stored() && !self.is_own_object(service, holder);
        let what = format_args!(
            "set an affinity or anti-affinity to `{service}`, which is not a service of the stack"
        );
        self.admins_only(is_outside, "Placement", what);
    }
}

/// Whether the volume name differs for each task. A simple scan is enough, because volume names
/// contain only plain placeholders and no expressions.
fn is_per_task(volume: &str) -> bool {
    let mut placeholders = volume.split("{{").filter_map(|rest| rest.split_once("}}"));
    placeholders.any(|(inner, _)| matches!(inner.trim(), ".Task.ID" | ".Task.Name"))
}

/// Lets a deployer set any probe, because no form of a probe names a host.
fn stays_in_task(probe: &Probe) {
    let Probe { check, interval_ms: _, timeout_ms: _, retries: _, start_period_ms: _ } = probe;
    let (None
    | Some(
        probe::Check::Command(_)
        | probe::Check::Http { port: _, path: _, host: _ }
        | probe::Check::Tcp { port: _ }
        | probe::Check::Grpc { port: _, service: _ },
    )) = probe::Check::parse(check);
}

/// Allows any autoscaling and update settings, because the autoscaler reads only the load of the
/// service's own tasks, and an update replaces only those tasks.
fn own_tasks_only(autoscale: Option<&Autoscale>, rollouts: [&UpdateConfig; 2]) {
    let (None
    | Some(Autoscale {
        min: _,
        max: _,
        cpu_percent: _,
        memory_percent: _,
        down_delay_ms: _,
        warm_up_ms: _,
    })) = autoscale;
    let [
        UpdateConfig {
            parallelism: _,
            delay_ns: _,
            failure_action: _,
            monitor_ns: _,
            max_failure_permille: _,
            order: _,
            states_stop_first: _,
            states_pause: _,
        },
        _,
    ] = rollouts;
}
