//! Limits and devices of a container, from the flags of `run` and `update`.

use super::parse;
use crate::args::resources::{DeviceFlags, LimitFlags};
use crate::error::Result;
use shoal_model::spec::device::Device;
use shoal_wire::docker::host::{
    DeviceMapping, DeviceRequest, HostConfig, ThrottleDevice, WeightDevice,
};
use shoal_wire::go::non_empty;

/// Parses a size. -1 means no limit.
pub(crate) fn bytes(flag: &str, text: Option<&str>) -> Result<Option<i64>> {
    text.map(|text| if text == "-1" { Ok(-1) } else { parse::bytes(flag, text) }).transpose()
}

/// The limits that can change while the container runs.
pub(crate) fn limits(flags: &LimitFlags) -> Result<HostConfig> {
    Ok(HostConfig {
        memory: bytes("--memory", flags.memory.as_deref())?.unwrap_or(0),
        memory_swap: bytes("--memory-swap", flags.memory_swap.as_deref())?.unwrap_or(0),
        memory_reservation: bytes("--memory-reservation", flags.memory_reservation.as_deref())?
            .unwrap_or(0),
        nano_cpus: flags
            .cpus
            .as_deref()
            .map(|n| parse::nano_cpus("--cpus", n))
            .transpose()?
            .unwrap_or(0),
        cpu_shares: flags.cpu_shares.unwrap_or(0),
        cpu_period: flags.cpu_period.unwrap_or(0),
        cpu_quota: flags.cpu_quota.unwrap_or(0),
        cpu_realtime_period: flags.cpu_rt_period.unwrap_or(0),
        cpu_realtime_runtime: flags.cpu_rt_runtime.unwrap_or(0),
        cpuset_cpus: flags.cpuset_cpus.clone().unwrap_or_default(),
        cpuset_mems: flags.cpuset_mems.clone().unwrap_or_default(),
        blkio_weight: flags.blkio_weight.unwrap_or(0),
        pids_limit: flags.pids_limit,
        ..HostConfig::default()
    })
}

pub(crate) fn with_devices(host: HostConfig, flags: &DeviceFlags) -> Result<HostConfig> {
    let mut cdi = Vec::new();
    let mut nodes = Vec::new();
    for text in &flags.devices {
        let expected = "expected /HOST[:/CONTAINER][:rwm], or VENDOR/CLASS=NAME";
        match Device::parse(text).ok_or_else(|| parse::invalid("--device", text, expected))? {
            Device::Cdi(name) => cdi.push(name.to_owned()),
            Device::Node { host_path, container_path, permissions } => nodes.push(DeviceMapping {
                path_on_host: host_path.to_owned(),
                path_in_container: container_path.to_owned(),
                cgroup_permissions: permissions.to_owned(),
            }),
        }
    }
    let mut requests = parse::each(&flags.gpus, gpus)?;
    if !cdi.is_empty() {
        let driver = "cdi".to_owned();
        let device_ids = Some(cdi);
        requests.push(DeviceRequest { driver, device_ids, ..DeviceRequest::default() });
    }
    let rates = |flag, texts: &[String]| parse::each(texts, |text| rate(flag, text)).map(non_empty);
    Ok(HostConfig {
        devices: nodes,
        device_requests: non_empty(requests),
        device_cgroup_rules: non_empty(flags.device_cgroup_rule.clone()),
        blkio_device_read_bps: rates("--device-read-bps", &flags.device_read_bps)?,
        blkio_device_write_bps: rates("--device-write-bps", &flags.device_write_bps)?,
        blkio_device_read_iops: rates("--device-read-iops", &flags.device_read_iops)?,
        blkio_device_write_iops: rates("--device-write-iops", &flags.device_write_iops)?,
        blkio_weight_device: non_empty(parse::each(&flags.blkio_weight_device, |text| {
            let ThrottleDevice { path, rate } = rate("--blkio-weight-device", text)?;
            Ok(WeightDevice { path, weight: rate })
        })?),
        ..host
    })
}

fn rate(flag: &str, text: &str) -> Result<ThrottleDevice> {
    let parts = text.rsplit_once(':').filter(|(path, _)| path.starts_with("/dev/"));
    let (path, rate) =
        parts.ok_or_else(|| parse::invalid(flag, text, "expected /dev/NAME:NUMBER"))?;
    Ok(ThrottleDevice { path: path.to_owned(), rate: parse::bytes(flag, rate)?.unsigned_abs() })
}

/// Parses `--gpus`: `all`, `2`, or `"device=0,1",driver=nvidia,capabilities=compute`.
fn gpus(text: &str) -> Result<DeviceRequest> {
    let mut request = DeviceRequest::default();
    let mut capabilities = Vec::new();
    let mut wanted = None;
    for field in parse::fields(text) {
        match field.split_once('=').unwrap_or(("count", &field)) {
            ("count", "all") => wanted = Some(-1),
            ("count", count) => wanted = Some(parse::value("--gpus", count, "`all` or a number")?),
            ("driver", name) => request.driver = name.to_owned(),
            ("device", ids) => request.device_ids = Some(parse::fields(ids)),
            ("capabilities", names) => capabilities = parse::fields(names),
            ("options", options) => request.options = Some(parse::pairs(&parse::fields(options))),
            (other, _) => {
                return Err(parse::invalid("--gpus", text, &format!("unknown field `{other}`")));
            }
        }
    }
    capabilities.push("gpu".to_owned());
    let count = wanted.unwrap_or(request.device_ids.is_none().into());
    Ok(DeviceRequest { count, capabilities: Some(vec![capabilities]), ..request })
}
