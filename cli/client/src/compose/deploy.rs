//! The key `deploy` of a service, and the keys beside it that mean the same.

use super::fields::{Fields, Read, each};
use super::node::Node;
use super::report::suggestion;
use super::{container, read};
use crate::error::Result;
use crate::json::{items, text};
use crate::spec::hardware::{LABEL_DEVICES, LABEL_PRIVILEGED, LABEL_SHM_SIZE};
use serde_json::{Value, json};
use shoal_model::spec::RestartPolicy;

/// The kind of CDI devices, and the generic resource, that requests for GPUs become.
const GPU_DEVICES: &str = "nvidia.com/gpu";
const GPU_RESOURCE: &str = "gpu";

/// The kernel's period for `cpu_quota`, in microseconds.
const CPU_PERIOD_DEFAULT_US: i64 = 100_000;

/// A service's spec without its name, container, networks and ports.
pub(super) fn deployment(service: &mut Fields<'_>) -> Value {
    let mut deploy = service.part("deploy");
    let mut spec = json!({
        "Mode": mode(&mut deploy, service),
        "Labels": deploy.read("labels", read::pairs),
        "EndpointSpec": { "Mode": deploy.read("endpoint_mode", |it| read::word(it, &["vip", "dnsrr"])) },
    });
    if spec["Mode"].get("ReplicatedJob").or(spec["Mode"].get("GlobalJob")).is_some() {
        deploy.disregard("update_config rollback_config", "changing a job runs it again");
    }
    let configs: [(_, _, Read); 2] = [
        ("update_config", "UpdateConfig", update_config),
        ("rollback_config", "RollbackConfig", rollback_config),
    ];
    for (key, name, read) in configs {
        if let Some(config) = deploy.with(key, read) {
            spec[name] = config;
        }
    }
    let mut hardware = Hardware::default();
    let short = service.read("restart", restart);
    spec["TaskTemplate"] = json!({
        "Resources": resources(deploy.part("resources"), service, &mut hardware),
        "RestartPolicy": deploy.with("restart_policy", restart_policy).unwrap_or(short),
        "Placement": deploy.read("placement", placement),
        "LogDriver": service.read("logging", logging),
    });
    spec["TaskTemplate"]["Placement"]["Platforms"] = service.read("platform", platform);
    deploy.done();
    hardware
        .devices
        .extend(each(service.items("devices"), container::device).into_iter().flatten());
    let (privileged, shm) =
        (service.read("privileged", read::flag), service.read("shm_size", read::bytes));
    for (label, value, is_set) in [
        (LABEL_PRIVILEGED, privileged.to_string(), privileged == true),
        (LABEL_SHM_SIZE, shm.to_string(), !shm.is_null()),
        (LABEL_DEVICES, hardware.devices.join(","), !hardware.devices.is_empty()),
    ] {
        if is_set {
            spec["Labels"][label] = value.into();
        }
    }
    spec
}

/// A setting with two keys, which must not contradict each other.
fn either(long: Option<&Node>, short: Option<&Node>, read: Read) -> Value {
    let [long, short] =
        [long, short].map(|it| it.and_then(|it| Some((it, it.reported(read(it))?))));
    if let (Some((long, value)), Some((short, other))) = (&long, &short)
        && value != other
    {
        short.refuse(format!("it contradicts `{}` at {}", long.key, long.place()));
    }
    long.or(short).map(|(_, value)| value).unwrap_or_default()
}

fn mode(deploy: &mut Fields<'_>, service: &mut Fields<'_>) -> Value {
    const MODES: [&str; 4] = ["replicated", "global", "replicated-job", "global-job"];
    let (long, short) = (deploy.take("replicas"), service.take("scale"));
    let replicas = either(long, short, read::count).as_u64();
    let mode = deploy.read("mode", |node| read::word(node, &MODES));
    if let Some(node) = long.or(short).filter(|_| text(&mode).starts_with("global")) {
        node.disregard("a global service has one task per node");
    }
    match (text(&mode), replicas.unwrap_or(1)) {
        ("global", _) => json!({ "Global": {} }),
        ("global-job", _) => json!({ "GlobalJob": {} }),
        ("replicated-job", count) => {
            json!({ "ReplicatedJob": { "MaxConcurrent": count, "TotalCompletions": count } })
        }
        // Without a number, a service that exists keeps its own.
        _ => json!({ "Replicated": { "Replicas": replicas } }),
    }
}

fn update_config(node: &Node) -> Result<Value> {
    let mut config = Fields::of(node)?.rest(&[
        ("parallelism", "Parallelism", read::count),
        ("delay", "Delay", read::duration),
        ("monitor", "Monitor", read::duration),
        ("max_failure_ratio", "MaxFailureRatio", read::ratio),
        ("failure_action", "FailureAction", |it| {
            read::word(it, &["pause", "continue", "rollback"])
        }),
        ("order", "Order", |it| read::word(it, &["stop-first", "start-first"])),
    ]);
    // The API would read an absent one as "all at once".
    config["Parallelism"] = config["Parallelism"].as_u64().unwrap_or(1).into();
    Ok(config)
}

fn rollback_config(node: &Node) -> Result<Value> {
    let mut config = update_config(node)?;
    if let Some(action) = config.get_mut("FailureAction").filter(|it| *it == "rollback") {
        node.warn("a rollback can't be rolled back: it pauses if it fails");
        *action = "pause".into();
    }
    Ok(config)
}

fn restart(node: &Node) -> Result<Value> {
    match node.text()?.split_once(':').unwrap_or((node.text()?, "")) {
        ("no" | "false" | "none" | "never", "") => Ok(json!({ "Condition": "none" })),
        ("always" | "unless-stopped", "") => Ok(json!({ "Condition": "any" })),
        ("on-failure", "" | "0") => Ok(json!({ "Condition": "on-failure" })),
        ("on-failure", most) => Ok(
            json!({ "Condition": "on-failure", "MaxAttempts": read::count(&node.with_text(most))? }),
        ),
        ("", "") => Ok(Value::Null),
        // Swarm ignores the whole key.
        (other, _) => {
            let words = ["no", "always", "unless-stopped", "on-failure"];
            let hint = suggestion(other, words);
            node.disregard(&format!("expected {}{hint}", words.join(" or ")));
            Ok(Value::Null)
        }
    }
}

fn restart_policy(node: &Node) -> Result<Value> {
    /// Compose also takes the words of `restart`.
    fn condition(node: &Node) -> Result<Value> {
        match node.text()? {
            "always" | "unless-stopped" => Ok("any".into()),
            "no" => Ok("none".into()),
            _ => read::word(node, &["none", "on-failure", "any"]),
        }
    }
    let spec = Fields::of(node)?.rest(&[
        ("condition", "Condition", condition),
        ("delay", "Delay", read::duration),
        ("max_attempts", "MaxAttempts", read::count),
        ("window", "Window", read::duration),
    ]);
    let [delay_ns, max_attempts, window_ns] =
        ["Delay", "MaxAttempts", "Window"].map(|name| spec[name].as_u64());
    let policy = RestartPolicy { delay_ns, max_attempts, window_ns, ..RestartPolicy::default() };
    policy.unreachable_limit().inspect(|text| node.warn(text));
    Ok(spec)
}

fn placement(node: &Node) -> Result<Value> {
    fn preference(node: &Node) -> Result<Value> {
        let spread = Fields::of(node)?.rest(&[("spread", "SpreadDescriptor", read::text)]);
        Ok(json!({ "Spread": spread }))
    }
    Ok(Fields::of(node)?.rest(&[
        ("constraints", "Constraints", read::texts),
        ("preferences", "Preferences", |it| read::list(it, preference)),
        ("max_replicas_per_node", "MaxReplicas", read::count),
    ]))
}

/// Nodes don't report the variant of their architecture.
fn platform(node: &Node) -> Result<Value> {
    match node.text()?.split('/').collect::<Vec<_>>()[..] {
        [os] => Ok(json!([{ "OS": os }])),
        [os, architecture] | [os, architecture, _] => {
            Ok(json!([{ "OS": os, "Architecture": architecture }]))
        }
        _ => Err(read::expected(node, "a platform such as linux/amd64")),
    }
}

fn logging(node: &Node) -> Result<Value> {
    Ok(Fields::of(node)?
        .rest(&[("driver", "Name", read::text), ("options", "Options", read::pairs)]))
}

/// The resources that a service requests other than CPU and memory.
#[derive(Default)]
struct Hardware {
    /// Values of `--device`.
    devices: Vec<String>,
    generic: Vec<Value>,
}

fn resources(mut fields: Fields<'_>, service: &mut Fields<'_>, hardware: &mut Hardware) -> Value {
    let (mut limits, mut reserved) = (fields.part("limits"), fields.part("reservations"));
    let cpus = either(limits.take("cpus"), service.take("cpus"), read::cpus).as_i64();
    let memory = either(limits.take("memory"), service.take("mem_limit"), read::bytes);
    let discrete = |node: &Node| {
        Ok(Fields::of(node)?.rest(&[("kind", "Kind", read::text), ("value", "Value", read::count)]))
    };
    let table: [(_, _, Read); 1] = [("discrete_resource_spec", "DiscreteResourceSpec", discrete)];
    hardware.generic =
        each(reserved.items("generic_resources"), |node| Ok(Fields::of(node)?.rest(&table)));
    each(reserved.items("devices"), |node| hardware.request(node, false));
    service.with("gpus", |node| {
        match node.as_text() {
            Some("all") => hardware.devices.push(format!("{GPU_DEVICES}=all")),
            _ => drop(each(node.items()?, |node| hardware.request(node, true))),
        }
        Ok(())
    });
    let spec = json!({
        "Limits": {
            "NanoCPUs": cpus.into_iter().chain(cpu_quota(service)).min(),
            "MemoryBytes": memory,
            "Pids": either(limits.take("pids"), service.take("pids_limit"), |node| {
                read::integer(node).map(|most| if most == -1 { 0.into() } else { most })
            }),
        },
        "Reservations": {
            "NanoCPUs": reserved.read("cpus", read::cpus),
            "MemoryBytes": either(reserved.take("memory"), service.take("mem_reservation"), read::bytes),
            "GenericResources": std::mem::take(&mut hardware.generic),
        },
        "MemorySwappiness": service.read("mem_swappiness", read::integer),
        "SwapBytes": service.with("memswap_limit", |node| swap(node, memory.as_i64())),
    });
    [limits, reserved, fields].into_iter().for_each(Fields::done);
    spec
}

/// The limit that `cpu_quota` and `cpu_period` set, in billionths of a CPU.
fn cpu_quota(service: &mut Fields<'_>) -> Option<i64> {
    let [quota, period] = ["cpu_quota", "cpu_period"]
        .map(|key| service.read(key, read::integer).as_i64().filter(|us| *us > 0));
    Some(quota?.saturating_mul(1_000_000_000) / period.unwrap_or(CPU_PERIOD_DEFAULT_US))
}

/// The file counts memory and swap together, and the API only the swap.
fn swap(node: &Node, memory: Option<i64>) -> Result<Option<i64>> {
    match (node.text()?, memory) {
        ("0", _) | ("-1", None) => return Ok(None),
        ("-1", Some(_)) => return Ok(Some(-1)),
        _ => {}
    }
    let swap = read::bytes(node)?.as_i64().zip(memory).map(|(both, memory)| both - memory);
    swap.filter(|swap| *swap >= 0)
        .map(Some)
        .ok_or_else(|| node.error("needs a memory limit, and must be at least that limit"))
}

impl Hardware {
    /// An item of `reservations.devices` or of `gpus`.
    fn request(&mut self, node: &Node, is_gpu: bool) -> Result<()> {
        let mut fields = Fields::of(node)?;
        let driver = fields.read("driver", read::text);
        let capabilities = fields.read("capabilities", read::texts);
        let (ids, count) = (fields.read("device_ids", read::texts), fields.take("count"));
        fields.disregard("options", "devices have no options");
        fields.done();
        let is_gpu = is_gpu || driver == "nvidia" || items(&capabilities).contains(&json!("gpu"));
        let names = items(&ids).iter().map(text);
        match count {
            Some(count) if !ids.is_null() => {
                return Err(count.error("it can't be combined with `device_ids`"));
            }
            None if driver == "cdi" && !ids.is_null() => {
                self.devices.extend(names.map(str::to_owned))
            }
            _ if !matches!(text(&driver), "" | "nvidia") || !is_gpu => {
                node.disregard("expected GPUs of NVIDIA, or `driver: cdi` with `device_ids`");
            }
            Some(count) if !matches!(count.text()?, "all" | "-1") => {
                let discrete = json!({ "Kind": GPU_RESOURCE, "Value": read::count(count)? });
                self.generic.push(json!({ "DiscreteResourceSpec": discrete }));
            }
            _ if ids.is_null() => self.devices.push(format!("{GPU_DEVICES}=all")),
            _ => self.devices.extend(names.map(|id| format!("{GPU_DEVICES}={id}"))),
        }
        Ok(())
    }
}
