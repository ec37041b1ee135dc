//! The key `deploy` of a service, and the keys beside it that mean the same.

use super::fields::{Fields, Read};
use super::node::Node;
use super::{container, read};
use crate::error::Result;
use crate::json::{items, text};
use crate::spec::hardware::{LABEL_DEVICES, LABEL_PRIVILEGED, LABEL_SHM_SIZE};
use serde_json::{Value, json};

/// The kind of CDI devices, and the generic resource, that requests for GPUs become.
const GPU_DEVICES: &str = "nvidia.com/gpu";
const GPU_RESOURCE: &str = "gpu";

/// A service's spec without its name, container, networks and ports.
pub(super) fn deployment(service: &mut Fields<'_>) -> Result<Value> {
    let mut deploy = service.part("deploy")?;
    let mut spec = json!({
        "Mode": mode(&mut deploy, service)?,
        "Labels": deploy.read("labels", read::pairs)?,
        "EndpointSpec": { "Mode": deploy.read("endpoint_mode", |it| read::word(it, &["vip", "dnsrr"]))? },
    });
    let is_job = spec["Mode"].get("ReplicatedJob").or(spec["Mode"].get("GlobalJob")).is_some();
    for (key, name) in [("update_config", "UpdateConfig"), ("rollback_config", "RollbackConfig")] {
        spec[name] = match deploy.take(key) {
            Some(node) if is_job => {
                return Err(node.error("not supported for jobs: changing a job runs it again"));
            }
            Some(node) => update_config(node)?,
            None => continue,
        };
    }
    let mut hardware = Hardware::default();
    let short = service.read("restart", restart)?;
    spec["TaskTemplate"] = json!({
        "Resources": resources(deploy.part("resources")?, service, &mut hardware)?,
        "RestartPolicy": deploy.take("restart_policy").map_or(Ok(short), restart_policy)?,
        "Placement": deploy.read("placement", placement)?,
        "LogDriver": service.read("logging", logging)?,
    });
    spec["TaskTemplate"]["Placement"]["Platforms"] = service.read("platform", platform)?;
    deploy.done()?;
    for node in service.items("devices")? {
        hardware.devices.push(container::device(node)?);
    }
    let (privileged, shm) =
        (service.read("privileged", read::flag)?, service.read("shm_size", read::bytes)?);
    for (label, value, is_set) in [
        (LABEL_PRIVILEGED, privileged.to_string(), privileged == true),
        (LABEL_SHM_SIZE, shm.to_string(), !shm.is_null()),
        (LABEL_DEVICES, hardware.devices.join(","), !hardware.devices.is_empty()),
    ] {
        if is_set {
            spec["Labels"][label] = value.into();
        }
    }
    Ok(spec)
}

/// A setting with two keys, which must not contradict each other.
fn either(long: Option<&Node>, short: Option<&Node>, read: Read) -> Result<Value> {
    let (Some(long), Some(short)) = (long, short) else {
        return long.or(short).map_or(Ok(Value::Null), read);
    };
    let value = read(long)?;
    if value != read(short)? {
        return Err(short.error(format!("it contradicts `{}` at {}", long.key, long.place())));
    }
    Ok(value)
}

fn mode(deploy: &mut Fields<'_>, service: &mut Fields<'_>) -> Result<Value> {
    const MODES: [&str; 4] = ["replicated", "global", "replicated-job", "global-job"];
    let (long, short) = (deploy.take("replicas"), service.take("scale"));
    let replicas = either(long, short, read::count)?.as_u64().unwrap_or(1);
    match (text(&deploy.read("mode", |node| read::word(node, &MODES))?), long.or(short)) {
        ("global" | "global-job", Some(node)) => {
            Err(node.error("a global service has one task per node"))
        }
        ("global", None) => Ok(json!({ "Global": {} })),
        ("global-job", None) => Ok(json!({ "GlobalJob": {} })),
        ("replicated-job", _) => Ok(
            json!({ "ReplicatedJob": { "MaxConcurrent": replicas, "TotalCompletions": replicas } }),
        ),
        _ => Ok(json!({ "Replicated": { "Replicas": replicas } })),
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
    ])?;
    // The API would read an absent one as "all at once".
    config["Parallelism"] = config["Parallelism"].as_u64().unwrap_or(1).into();
    Ok(config)
}

fn restart(node: &Node) -> Result<Value> {
    match node.text()?.split_once(':').unwrap_or((node.text()?, "")) {
        ("no" | "false", "") => Ok(json!({ "Condition": "none" })),
        ("always" | "unless-stopped", "") => Ok(json!({ "Condition": "any" })),
        ("on-failure", "" | "0") => Ok(json!({ "Condition": "on-failure" })),
        ("on-failure", most) => Ok(
            json!({ "Condition": "on-failure", "MaxAttempts": read::count(&node.with_text(most))? }),
        ),
        _ => Err(read::expected(node, "no, always, unless-stopped or on-failure[:COUNT]")),
    }
}

fn restart_policy(node: &Node) -> Result<Value> {
    Fields::of(node)?.rest(&[
        ("condition", "Condition", |it| read::word(it, &["none", "on-failure", "any"])),
        ("delay", "Delay", read::duration),
        ("max_attempts", "MaxAttempts", read::count),
        ("window", "Window", read::duration),
    ])
}

fn placement(node: &Node) -> Result<Value> {
    fn preference(node: &Node) -> Result<Value> {
        let spread = Fields::of(node)?.rest(&[("spread", "SpreadDescriptor", read::text)])?;
        Ok(json!({ "Spread": spread }))
    }
    Fields::of(node)?.rest(&[
        ("constraints", "Constraints", read::texts),
        ("preferences", "Preferences", |it| it.items()?.iter().map(preference).collect()),
        ("max_replicas_per_node", "MaxReplicas", read::count),
    ])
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
    Fields::of(node)?.rest(&[("driver", "Name", read::text), ("options", "Options", read::pairs)])
}

/// The resources that a service requests other than CPU and memory.
#[derive(Default)]
struct Hardware {
    /// Values of `--device`.
    devices: Vec<String>,
    generic: Vec<Value>,
}

fn resources(
    mut fields: Fields<'_>,
    service: &mut Fields<'_>,
    hardware: &mut Hardware,
) -> Result<Value> {
    let (mut limits, mut reserved) = (fields.part("limits")?, fields.part("reservations")?);
    let mut spec = json!({
        "Limits": {
            "NanoCPUs": either(limits.take("cpus"), service.take("cpus"), read::cpus)?,
            "MemoryBytes": either(limits.take("memory"), service.take("mem_limit"), read::bytes)?,
            "Pids": either(limits.take("pids"), service.take("pids_limit"), |node| {
                read::integer(node).map(|most| if most == -1 { 0.into() } else { most })
            })?,
        },
        "Reservations": {
            "NanoCPUs": reserved.read("cpus", read::cpus)?,
            "MemoryBytes": either(reserved.take("memory"), service.take("mem_reservation"), read::bytes)?,
        },
        "MemorySwappiness": service.read("mem_swappiness", read::count)?,
    });
    if let Some(node) = service.take("memswap_limit") {
        spec["SwapBytes"] = swap(node, spec["Limits"]["MemoryBytes"].as_i64())?.into();
    }
    for node in reserved.items("generic_resources")? {
        let discrete = |node: &Node| {
            Fields::of(node)?.rest(&[("kind", "Kind", read::text), ("value", "Value", read::count)])
        };
        let table: [(_, _, Read); 1] =
            [("discrete_resource_spec", "DiscreteResourceSpec", discrete)];
        hardware.generic.push(Fields::of(node)?.rest(&table)?);
    }
    reserved.items("devices")?.iter().try_for_each(|node| hardware.request(node, false))?;
    match service.take("gpus") {
        Some(node) if node.as_text() == Some("all") => {
            hardware.devices.push(format!("{GPU_DEVICES}=all"))
        }
        Some(node) => node.items()?.iter().try_for_each(|node| hardware.request(node, true))?,
        None => {}
    }
    spec["Reservations"]["GenericResources"] = std::mem::take(&mut hardware.generic).into();
    [limits, reserved, fields].into_iter().try_for_each(Fields::done).map(|()| spec)
}

/// The file counts memory and swap together, and the API only the swap.
fn swap(node: &Node, memory: Option<i64>) -> Result<i64> {
    if node.text()? == "-1" {
        return Ok(-1);
    }
    let swap = read::bytes(node)?.as_i64().zip(memory).map(|(both, memory)| both - memory);
    swap.filter(|swap| *swap >= 0)
        .ok_or_else(|| node.error("needs a memory limit, and must be at least that limit"))
}

impl Hardware {
    /// An item of `reservations.devices` or of `gpus`.
    fn request(&mut self, node: &Node, is_gpu: bool) -> Result<()> {
        let mut fields = Fields::of(node)?;
        let driver = fields.read("driver", |node| read::word(node, &["nvidia", "cdi"]))?;
        let capabilities = fields.read("capabilities", read::texts)?;
        let (ids, count) = (fields.read("device_ids", read::texts)?, fields.take("count"));
        fields.done()?;
        let is_gpu = is_gpu || driver == "nvidia" || items(&capabilities).contains(&json!("gpu"));
        let names = items(&ids).iter().map(text);
        match count {
            Some(count) if !ids.is_null() => {
                return Err(count.error("it can't be combined with `device_ids`"));
            }
            None if driver == "cdi" && !ids.is_null() => {
                self.devices.extend(names.map(str::to_owned))
            }
            _ if driver == "cdi" || !is_gpu => {
                return Err(node.error("expected GPUs, or `driver: cdi` with `device_ids`"));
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
