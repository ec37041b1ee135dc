//! `HostConfig`: the settings of a container that depend on its machine.

use super::mount::Mount;
use super::value::{Labels, Ulimit};
use crate::define::objects;
use std::collections::BTreeMap;

objects! {
    /// The host-dependent settings of a container, as sent in a create request and returned by
    /// inspect. It is also the body of an update, which can change only the limits and the restart
    /// policy. Sizes are bytes, CPU times are microseconds, and zero means the default.
    pub struct HostConfig {
        binds: Option<Vec<String>>,
        #[serde(rename = "ContainerIDFile")]
        container_id_file: String,
        log_config: LogConfig,
        network_mode: String,
        /// The bindings by port, such as `80/tcp`.
        port_bindings: BTreeMap<String, Vec<PortBinding>>,
        restart_policy: RestartPolicy,
        auto_remove: bool,
        volume_driver: String,
        volumes_from: Option<Vec<String>>,
        /// `[height, width]`.
        console_size: Option<Vec<u16>>,
        cap_add: Option<Vec<String>>,
        cap_drop: Option<Vec<String>>,
        cgroupns_mode: String,
        dns: Vec<String>,
        dns_options: Vec<String>,
        dns_search: Vec<String>,
        extra_hosts: Option<Vec<String>>,
        group_add: Option<Vec<String>>,
        ipc_mode: String,
        cgroup: String,
        links: Option<Vec<String>>,
        oom_score_adj: i32,
        pid_mode: String,
        privileged: bool,
        publish_all_ports: bool,
        readonly_rootfs: bool,
        security_opt: Option<Vec<String>>,
        #[serde(rename = "UTSMode")]
        uts_mode: String,
        userns_mode: String,
        shm_size: i64,
        runtime: String,
        isolation: String,
        cpu_shares: i64,
        memory: i64,
        nano_cpus: i64,
        cgroup_parent: String,
        blkio_weight: u16,
        /// In an update, an empty list clears this rule and the next four (since API 1.55).
        blkio_weight_device: Option<Vec<WeightDevice>>,
        blkio_device_read_bps: Option<Vec<ThrottleDevice>>,
        blkio_device_write_bps: Option<Vec<ThrottleDevice>>,
        #[serde(rename = "BlkioDeviceReadIOps")]
        blkio_device_read_iops: Option<Vec<ThrottleDevice>>,
        #[serde(rename = "BlkioDeviceWriteIOps")]
        blkio_device_write_iops: Option<Vec<ThrottleDevice>>,
        cpu_period: i64,
        cpu_quota: i64,
        cpu_realtime_period: i64,
        cpu_realtime_runtime: i64,
        cpuset_cpus: String,
        cpuset_mems: String,
        devices: Vec<DeviceMapping>,
        device_cgroup_rules: Option<Vec<String>>,
        device_requests: Option<Vec<DeviceRequest>>,
        memory_reservation: i64,
        /// Memory and swap together; -1 is unlimited.
        memory_swap: i64,
        memory_swappiness: Option<i64>,
        oom_kill_disable: bool,
        /// Zero or less is unlimited. `None` leaves the limit as it is.
        pids_limit: Option<i64>,
        ulimits: Vec<Ulimit>,
        cpu_count: i64,
        cpu_percent: i64,
        #[serde(rename = "IOMaximumIOps")]
        io_maximum_iops: u64,
        #[serde(rename = "IOMaximumBandwidth")]
        io_maximum_bandwidth: u64,
        /// `None` is the default list, here and in `readonly_paths`.
        masked_paths: Option<Vec<String>>,
        readonly_paths: Option<Vec<String>>,
    } omitempty {
        annotations: Labels,
        /// This field exists only in API 1.40. Shoal rejects it.
        capabilities: Vec<String>,
        storage_opt: Labels,
        tmpfs: Labels,
        sysctls: Labels,
        umask: Option<u32>,
        kernel_memory: i64,
        #[serde(rename = "KernelMemoryTCP")]
        kernel_memory_tcp: i64,
        mounts: Vec<Mount>,
        init: Option<bool>,
    }

    /// A log driver and its options.
    pub struct LogConfig {
        #[serde(rename = "Type")]
        driver: String,
        config: Labels,
    }

    /// Where a port is published.
    pub struct PortBinding {
        /// Empty: all addresses.
        host_ip: String,
        /// A port, or a range to choose one from. Empty: any free port.
        host_port: String,
    }

    /// The policy that decides when the engine restarts a container.
    pub struct RestartPolicy {
        /// `no`, `always`, `unless-stopped` or `on-failure`. In an update, empty means no change.
        name: String,
        maximum_retry_count: i32,
    }

    /// A container's share of one block device.
    pub struct WeightDevice { path: String, weight: u64 }

    /// A limit on one block device, in bytes or operations per second.
    pub struct ThrottleDevice { path: String, rate: u64 }

    /// A device node of the host in a container.
    pub struct DeviceMapping {
        path_on_host: String,
        path_in_container: String,
        cgroup_permissions: String,
    }

    /// Devices that a driver provides, such as GPUs.
    pub struct DeviceRequest {
        driver: String,
        /// How many devices are requested. -1 means all of them.
        count: i64,
        #[serde(rename = "DeviceIDs")]
        device_ids: Option<Vec<String>>,
        /// A device must have all capabilities of one of the lists.
        capabilities: Option<Vec<Vec<String>>>,
        options: Option<Labels>,
    }
}
