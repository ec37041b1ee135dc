//! Reads a service's `deploy` key, and the service-level keys that are equivalent to parts of it.

use crate::error::Result;
use crate::fields::{Fields, each, word};
use crate::node::Node;
use crate::report::suggestion;
use crate::schedule::schedule;
use crate::{container, read, volume_policy};
use shoal_wire::docker::autoscale::Autoscale;
use shoal_wire::docker::labels::{MILLISECONDS, MILLISECONDS_OR_ZERO, SECONDS};
use shoal_wire::docker::service::{
    EndpointMode, EndpointSpec, FailureAction, Global, Replicated, ReplicatedJob, ServiceMode,
    ServiceSpec, UpdateConfig, UpdateOrder,
};
use shoal_wire::docker::settings::{Judge, ServiceSettings};
use shoal_wire::docker::task_spec::{
    DiscreteResource, GenericResource, Limits, LogDriver, Placement, PlacementPreference, Platform,
    Reservations, ResourceRequirements, RestartCondition, RestartPolicy, TaskSpec,
};
use shoal_wire::go::is_default;

/// The CDI device kind, and the generic resource, that GPU requests are converted to.
const GPU_DEVICES: &str = "nvidia.com/gpu";
const GPU_RESOURCE: &str = "gpu";

/// The kernel's period for `cpu_quota`, in microseconds.
const CPU_PERIOD_DEFAULT_US: i64 = 100_000;

/// A service's spec without its name, container, networks and ports.
pub(crate) fn deployment(service: &mut Fields<'_>) -> ServiceSpec {
    let mut deploy = service.part("deploy");
    let schedule = either(deploy.take("x-schedule"), service.take("x-schedule"), schedule);
    let mode = mode(&mut deploy, service, schedule.is_some());
    if mode.is_job() {
        deploy.disregard(
            "update_config rollback_config",
            "a job has no rolling update, and runs again when it is changed",
        );
    }
    let mut hardware = Hardware::default();
    let resources = deploy.inner("resources", |it| resources(it, service, &mut hardware));
    hardware
        .devices
        .extend(each(service.items("devices"), container::device).into_iter().flatten());
    // As with cron, a failed run is not retried before its next scheduled time, unless the file
    // asks for that.
    let never = || RestartPolicy { condition: RestartCondition::None, ..RestartPolicy::default() };
    let restart = service.read("restart", restart).or_else(|| schedule.is_some().then(never));
    let placement = Placement {
        platforms: Vec::from_iter(service.with("platform", platform)),
        ..deploy.inner("placement", placement)
    };
    let endpoint_mode =
        deploy.word("endpoint_mode", &[EndpointMode::Vip, EndpointMode::DnsRoundRobin]);
    let spec = ServiceSpec {
        mode,
        labels: deploy.read("labels", read::pairs),
        endpoint_spec: unless_empty(EndpointSpec { mode: endpoint_mode, ports: Vec::new() }),
        update_config: deploy.with("update_config", |node| Fields::whole(node, update_config)),
        rollback_config: deploy.with("rollback_config", rollback_config),
        task_template: TaskSpec {
            resources: unless_empty(resources),
            restart_policy: deploy.with("restart_policy", restart_policy).or(restart),
            placement: unless_empty(placement),
            log_driver: unless_empty(service.inner("logging", logging)),
            ..TaskSpec::default()
        },
        shoal: ServiceSettings {
            privileged: service.read("privileged", read::flag),
            shm_size_bytes: service.read("shm_size", read::bytes),
            cpu_shares: service.read("cpu_shares", cpu_shares),
            devices: hardware.devices,
            drain_timeout_ms: either(
                deploy.take("x-drain-timeout"),
                service.take("x-drain-timeout"),
                drain_timeout,
            ),
            time_zone: schedule.as_ref().and_then(|schedule| schedule.time_zone.clone()),
            overlap: schedule.as_ref().and_then(|schedule| schedule.overlap),
            schedule: schedule.map(|schedule| schedule.times),
            autoscale: either(deploy.take("x-autoscale"), service.take("x-autoscale"), autoscale)
                .unwrap_or_default(),
            judge: either(deploy.take("x-judge"), service.take("x-judge"), evaluate)
                .unwrap_or_default(),
            promote_after_ms: either(
                deploy.take("x-promote-after"),
                service.take("x-promote-after"),
                promote_after,
            ),
            follow_image_seconds: either(
                deploy.take("x-follow-image"),
                service.take("x-follow-image"),
                follow_image,
            ),
            ..ServiceSettings::default()
        },
        ..ServiceSpec::default()
    };
    deploy.done();
    spec
}

fn unless_empty<T: Default + PartialEq>(value: T) -> Option<T> {
    (!is_default(&value)).then_some(value)
}

/// Reads a setting that can be given under either of two keys. If both are given, they must agree.
fn either<T: PartialEq>(
    long: Option<&Node>,
    short: Option<&Node>,
    read: fn(&Node) -> Result<T>,
) -> Option<T> {
    let [long, short] =
        [long, short].map(|it| it.and_then(|it| Some((it, it.reported(read(it))?))));
    if let (Some((long, value)), Some((short, other))) = (&long, &short)
        && value != other
    {
        short.refuse(format!("it contradicts `{}` at {}", long.key, long.place()));
    }
    long.or(short).map(|(_, value)| value)
}

/// Reads the service's mode. A service with a schedule is always a job, whichever mode the file
/// specifies.
fn mode(deploy: &mut Fields<'_>, service: &mut Fields<'_>, has_schedule: bool) -> ServiceMode {
    let long = deploy.take("replicas");
    let short = service.take("scale");
    let replicas = either(long, short, read::count);
    let name = deploy.word("mode", &["replicated", "global", "replicated-job", "global-job"]);
    if let Some(node) = long.or(short).filter(|_| matches!(name, Some("global" | "global-job"))) {
        node.disregard("a global service has one task per node");
    }
    let name = match name {
        Some("global") if has_schedule => Some("global-job"),
        None | Some("replicated") if has_schedule => Some("replicated-job"),
        name => name,
    };
    let mut mode = ServiceMode::default();
    let count = replicas.or(Some(1));
    match name {
        Some("global") => mode.global = Some(Global {}),
        Some("global-job") => mode.global_job = Some(Global {}),
        Some("replicated-job") => {
            mode.replicated_job =
                Some(ReplicatedJob { max_concurrent: count, total_completions: count });
        }
        // If the file gives no replica count, an existing service keeps its current count.
        _ => mode.replicated = Some(Replicated { replicas }),
    }
    mode
}

fn autoscale(node: &Node) -> Result<Autoscale> {
    match node.as_text() {
        Some("off") => Ok(Autoscale::default()),
        _ => volume_policy::settings(node, "replicas"),
    }
}

fn evaluate(node: &Node) -> Result<Judge> {
    match node.text()? {
        "on" | "true" => Ok(Judge::On),
        "off" | "false" => Ok(Judge::Off),
        _ => Err(node.expected("on or off")),
    }
}

fn promote_after(node: &Node) -> Result<u64> {
    (MILLISECONDS.parse)(node.text()?).ok_or_else(|| node.expected(MILLISECONDS.expected))
}

fn follow_image(node: &Node) -> Result<u32> {
    (SECONDS.parse)(node.text()?).ok_or_else(|| node.expected(SECONDS.expected))
}

fn drain_timeout(node: &Node) -> Result<u64> {
    let form = MILLISECONDS_OR_ZERO;
    (form.parse)(node.text()?).ok_or_else(|| node.expected(form.expected))
}

fn update_config(fields: &mut Fields<'_>) -> UpdateConfig {
    let actions = [FailureAction::Pause, FailureAction::Continue, FailureAction::Rollback];
    let orders = [UpdateOrder::StopFirst, UpdateOrder::StartFirst];
    UpdateConfig {
        parallelism: fields.with("parallelism", read::count).unwrap_or(1),
        delay: fields.read("delay", read::duration),
        monitor: fields.read("monitor", read::duration),
        max_failure_ratio: fields.read("max_failure_ratio", read::ratio),
        failure_action: fields.word("failure_action", &actions),
        order: fields.word("order", &orders),
    }
}

fn rollback_config(node: &Node) -> Result<UpdateConfig> {
    let mut config = Fields::whole(node, update_config)?;
    if config.failure_action == Some(FailureAction::Rollback) {
        node.warn("a rollback can't be rolled back: it pauses if it fails");
        config.failure_action = Some(FailureAction::Pause);
    }
    Ok(config)
}

fn restart(node: &Node) -> Result<Option<RestartPolicy>> {
    let (condition, max_attempts) = match node.text()?.split_once(':').unwrap_or((node.text()?, ""))
    {
        ("no" | "false" | "none" | "never", "") => (RestartCondition::None, None),
        ("always" | "unless-stopped", "") => (RestartCondition::Any, None),
        ("on-failure", "" | "0") => (RestartCondition::OnFailure, None),
        ("on-failure", most) => {
            (RestartCondition::OnFailure, Some(read::count(&node.with_text(most))?))
        }
        ("", "") => return Ok(None),
        // An unknown value is only a warning, because Swarm ignores `restart` altogether.
        (other, _) => {
            let words = ["no", "always", "unless-stopped", "on-failure"];
            let hint = suggestion(other, words);
            node.disregard(&format!("expected {}{hint}", words.join(" or ")));
            return Ok(None);
        }
    };
    Ok(Some(RestartPolicy { condition, max_attempts, ..RestartPolicy::default() }))
}

fn restart_policy(node: &Node) -> Result<RestartPolicy> {
    /// Reads a restart condition. Compose also accepts the values of the `restart` key here.
    fn condition(node: &Node) -> Result<RestartCondition> {
        let words = [RestartCondition::None, RestartCondition::OnFailure, RestartCondition::Any];
        match node.text()? {
            "always" | "unless-stopped" => Ok(RestartCondition::Any),
            "no" => Ok(RestartCondition::None),
            _ => word(node, &words).map(Option::unwrap_or_default),
        }
    }
    let policy = Fields::whole(node, |fields| RestartPolicy {
        condition: fields.read("condition", condition),
        delay: fields.with("delay", read::duration),
        max_attempts: fields.with("max_attempts", read::count),
        window: fields.with("window", read::duration),
    })?;
    let RestartPolicy { delay: delay_ns, max_attempts, window: window_ns, .. } = policy;
    let stored = shoal_model::spec::RestartPolicy {
        delay_ns,
        max_attempts,
        window_ns,
        ..Default::default()
    };
    stored.unreachable_limit().inspect(|text| node.warn(text));
    Ok(policy)
}

fn placement(fields: &mut Fields<'_>) -> Placement {
    let preference =
        |it: &mut Fields<'_>| PlacementPreference::spread(it.text("spread").unwrap_or_default());
    Placement {
        constraints: fields.read("constraints", read::texts),
        preferences: each(fields.items("preferences"), |node| Fields::whole(node, preference)),
        max_replicas: fields.read("max_replicas_per_node", read::count),
        platforms: Vec::new(),
    }
}

/// Reads a platform such as `linux/arm/v7`. The variant is dropped, because nodes don't report
/// theirs.
fn platform(node: &Node) -> Result<Platform> {
    let (os, architecture) = match node.text()?.split('/').collect::<Vec<_>>()[..] {
        [os] => (os, ""),
        [os, architecture] | [os, architecture, _] => (os, architecture),
        _ => return Err(node.expected("a platform such as linux/amd64")),
    };
    Ok(Platform { os: os.to_owned(), architecture: architecture.to_owned() })
}

fn logging(fields: &mut Fields<'_>) -> LogDriver {
    LogDriver {
        name: fields.read("driver", read::text),
        options: fields.read("options", read::pairs),
    }
}

/// The resources that a service requests other than CPU and memory.
#[derive(Default)]
struct Hardware {
    /// Values of `--device`.
    devices: Vec<String>,
    generic: Vec<GenericResource>,
}

fn resources(
    fields: &mut Fields<'_>,
    service: &mut Fields<'_>,
    hardware: &mut Hardware,
) -> ResourceRequirements {
    let mut limits = fields.part("limits");
    let mut reserved = fields.part("reservations");
    let cpus = either(limits.take("cpus"), service.take("cpus"), read::cpus);
    let memory = either(limits.take("memory"), service.take("mem_limit"), read::bytes);
    let pids = either(limits.take("pids"), service.take("pids_limit"), |node| {
        read::integer(node).map(|most| if most == -1 { 0 } else { most })
    });
    let reserved_memory =
        either(reserved.take("memory"), service.take("mem_reservation"), read::bytes);
    hardware.generic =
        each(reserved.items("generic_resources"), |node| Fields::whole(node, generic));
    each(reserved.items("devices"), |node| hardware.request(node, false));
    service.with("gpus", |node| {
        match node.as_text() {
            Some("all") => hardware.devices.push(format!("{GPU_DEVICES}=all")),
            _ => drop(each(node.items()?, |node| hardware.request(node, true))),
        }
        Ok(())
    });
    let spec = ResourceRequirements {
        limits: Limits {
            nano_cpus: cpus.into_iter().chain(cpu_quota(service)).min().unwrap_or_default(),
            memory_bytes: memory.unwrap_or_default(),
            pids: pids.unwrap_or_default(),
        },
        reservations: Reservations {
            nano_cpus: reserved.read("cpus", read::cpus),
            memory_bytes: reserved_memory.unwrap_or_default(),
            generic_resources: std::mem::take(&mut hardware.generic),
        },
        memory_swappiness: service.with("mem_swappiness", read::integer),
        swap_bytes: service.read("memswap_limit", |node| swap(node, memory)),
    };
    service.disregard(
        "cpu_count cpu_percent cpu_rt_period cpu_rt_runtime cpuset blkio_config \
         oom_kill_disable storage_opt cgroup_parent",
        "services support only the limits in `deploy.resources`",
    );
    limits.done();
    reserved.done();
    spec
}

fn generic(fields: &mut Fields<'_>) -> GenericResource {
    let discrete = fields.inner("discrete_resource_spec", |it| DiscreteResource {
        kind: it.read("kind", read::text),
        value: it.read("value", read::count),
    });
    GenericResource { discrete_resource_spec: Some(discrete), named_resource_spec: None }
}

/// Reads `cpu_shares`. Swarm ignores this key, so a weight that is too large is clamped instead of
/// rejected.
fn cpu_shares(node: &Node) -> Result<u16> {
    Ok(read::count(node)?.try_into().unwrap_or_else(|_| {
        node.warn(format!("the weight is lowered to {}, the maximum for a service", u16::MAX));
        u16::MAX
    }))
}

/// The limit that `cpu_quota` and `cpu_period` set, in billionths of a CPU.
fn cpu_quota(service: &mut Fields<'_>) -> Option<i64> {
    let [quota, period] = ["cpu_quota", "cpu_period"]
        .map(|key| service.with(key, read::integer).filter(|us| *us > 0));
    Some(quota?.saturating_mul(1_000_000_000) / period.unwrap_or(CPU_PERIOD_DEFAULT_US))
}

/// Returns the swap limit. The Compose file gives the total of memory and swap, but the API expects
/// the swap alone.
fn swap(node: &Node, memory: Option<i64>) -> Result<Option<i64>> {
    match (node.text()?, memory) {
        ("0", _) | ("-1", None) => return Ok(None),
        ("-1", Some(_)) => return Ok(Some(-1)),
        _ => {}
    }
    let both = read::bytes(node)?;
    let swap = memory.map(|memory| both - memory).filter(|swap| *swap >= 0);
    swap.map(Some)
        .ok_or_else(|| node.error("needs a memory limit, and must be at least that limit"))
}

impl Hardware {
    /// Adds the device request in one item of `reservations.devices` or of `gpus`.
    fn request(&mut self, node: &Node, is_gpu: bool) -> Result<()> {
        let mut fields = Fields::of(node)?;
        let driver = fields.text("driver").unwrap_or_default();
        let capabilities = fields.read("capabilities", read::texts);
        let ids = fields.with("device_ids", read::texts);
        let count = fields.take("count");
        fields.disregard("options", "devices have no options");
        fields.done();
        let is_gpu = is_gpu
            || driver == "nvidia"
            || capabilities.iter().any(|capability| capability == "gpu");
        match (count, ids) {
            (Some(count), Some(_)) => {
                return Err(count.error("it can't be combined with `device_ids`"));
            }
            (None, Some(names)) if driver == "cdi" => self.devices.extend(names),
            _ if !matches!(driver, "" | "nvidia") || !is_gpu => {
                node.disregard("expected NVIDIA GPUs, or `driver: cdi` with `device_ids`");
            }
            (Some(count), None) if !matches!(count.text()?, "all" | "-1") => {
                self.generic.push(GenericResource::discrete(GPU_RESOURCE, read::count(count)?));
            }
            (_, None) => self.devices.push(format!("{GPU_DEVICES}=all")),
            (None, Some(ids)) => {
                self.devices.extend(ids.iter().map(|id| format!("{GPU_DEVICES}={id}")));
            }
        }
        Ok(())
    }
}
