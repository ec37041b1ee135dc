//! Checks the container settings of a service, which decide what its containers may do on their
//! nodes.

use super::check::Check;
use crate::access::images;
use shoal_model::ContainerSpec;
use shoal_model::spec::container::{CAPABILITIES, Capability, sysctl_path};
use shoal_model::spec::mount::ImageMount;
use shoal_model::spec::{DnsConfig, Healthcheck, LogDriver, Ulimit};
use shoal_model::task::one_off::{OneOffSpec, VolumeAccess};

/// The capabilities that every container has by default. A file may drop all capabilities, and add
/// some of these again.
const DEFAULT_CAPABILITIES: [&str; 14] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "NET_RAW",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// The sysctls that a deployer may set. They only tune the container's own sockets. Other sysctls
/// can enable packet forwarding, or use memory that no limit accounts for.
const SYSCTLS: [&str; 13] = [
    "kernel/shm_rmid_forced",
    "net/core/somaxconn",
    "net/ipv4/ip_local_port_range",
    "net/ipv4/ip_local_reserved_ports",
    "net/ipv4/ip_unprivileged_port_start",
    "net/ipv4/ping_group_range",
    "net/ipv4/tcp_fin_timeout",
    "net/ipv4/tcp_keepalive_intvl",
    "net/ipv4/tcp_keepalive_probes",
    "net/ipv4/tcp_keepalive_time",
    "net/ipv4/tcp_syncookies",
    "net/ipv4/tcp_tw_reuse",
    "net/ipv6/conf/all/disable_ipv6",
];

/// The ulimits that a deployer may set: all but `nice` and `rtprio`, with which a program could
/// starve the daemon and Raft.
const ULIMITS: [&str; 14] = [
    "as",
    "core",
    "cpu",
    "data",
    "fsize",
    "locks",
    "memlock",
    "msgqueue",
    "nofile",
    "nproc",
    "rss",
    "rttime",
    "sigpending",
    "stack",
];

const CPU_SHARES_DEFAULT: u16 = 1_024;

/// The log drivers that a deployer may choose. Other drivers make the daemon connect to an address
/// or a socket on the node, and read the node's files. An empty name selects the node's default
/// driver, so the options are checked regardless of the name.
const LOG_DRIVERS: [&str; 4] = ["", "json-file", "local", "none"];
const LOG_OPTIONS: [&str; 10] = [
    "compress",
    "env",
    "env-regex",
    "labels",
    "labels-regex",
    "max-buffer-size",
    "max-file",
    "max-size",
    "mode",
    "tag",
];

impl Check<'_> {
    /// Checks a `svc run` command. All other settings come from its service, which satisfies the
    /// allowlist unless the stack is locked.
    pub(crate) fn one_off(&mut self, spec: &OneOffSpec) {
        // All of these settings only affect the inside of the container.
        let OneOffSpec {
            args: _,
            entrypoint: _,
            env: _,
            user: _,
            dir: _,
            open_stdin: _,
            tty: _,
            terminal_size: _,
            volumes,
        } = spec;
        // Every access mode is allowed, because none of them makes a read-only mount of the service
        // writable.
        let (VolumeAccess::Exclusive
        | VolumeAccess::Shared
        | VolumeAccess::ReadOnly
        | VolumeAccess::None) = volumes;
    }

    /// Checks the containers of `service`.
    pub(super) fn container(&mut self, spec: &ContainerSpec, service: &str) {
        let ContainerSpec {
            image,
            labels,
            mounts,
            image_mounts,
            secrets,
            healthcheck,
            dns,
            sysctls,
            cap_add,
            ulimits,
            oom_score_adj,
            cpu_shares,
            security_options,
            privileged,
            devices,
            cloud_metadata,
            // Other containers can resolve the host name, so it is checked together with the
            // networks.
            hostname: _,
            // Exposed ports open nothing, and an image can declare them too.
            exposed_ports: _,
            // These settings only affect the inside of the container, or restrict it.
            command: _,
            args: _,
            env: _,
            dir: _,
            user: _,
            groups: _,
            init: _,
            tty: _,
            open_stdin: _,
            read_only: _,
            stop_signal: _,
            stop_grace_period_ns: _,
            hosts: _,
            cap_drop: _,
            no_new_privileges: _,
            shm_size_bytes: _,
        } = spec;
        if !self.takes_any_image {
            self.image("Image", image);
        }
        for ImageMount { image, target: _, read_only: _, subpath: _ } in image_mounts {
            self.image("Mounts", image);
        }
        if !self.is_stored() {
            let has = self.own_service(service).map(|own| &own.spec.task.container.labels);
            self.labels("ContainerSpec.Labels", labels, has, &[]);
        }
        mounts.iter().for_each(|mount| self.mount(mount, service));
        secrets.iter().for_each(|used| self.secret_ref(used));
        inside_only(healthcheck.as_ref(), dns);
        sysctls.keys().for_each(|key| self.sysctl(key));
        cap_add.iter().for_each(|name| self.capability(name));
        ulimits.iter().for_each(|limit| self.ulimit(limit));
        let what = "set a negative OOM score adjustment, which makes the kernel kill other \
             processes first: use 0 or more";
        self.admins_only(*oom_score_adj < 0, "OomScoreAdj", what);
        let what = "give a container more than the default of 1024 CPU shares";
        self.admins_only(*cpu_shares > CPU_SHARES_DEFAULT, "Shoal.CpuShares", what);
        let what = "change the profiles of seccomp and AppArmor, or other security options";
        self.admins_only(!security_options.is_empty(), "Privileges", what);
        self.admins_only(*privileged, "Shoal.Privileged", "run a privileged container");
        self.admins_only(!devices.is_empty(), "Shoal.Devices", "give a container a device");
        let what =
            "allow access to the cloud's metadata service, which exposes the node's credentials";
        self.admins_only(*cloud_metadata, "Shoal.CloudMetadata", what);
    }

    pub(super) fn log_driver(&mut self, driver: &LogDriver) {
        let LogDriver { name, options } = driver;
        if !LOG_DRIVERS.contains(&name.as_str()) {
            let what = format!("use the log driver `{name}`: use `json-file`, `local` or `none`");
            return self.admins_only(true, "LogDriver", what);
        }
        for key in options.keys().filter(|key| !LOG_OPTIONS.contains(&key.as_str())) {
            self.admins_only(true, "LogDriver", format_args!("set the log option `{key}`"));
        }
    }

    fn image(&mut self, field: &str, image: &str) {
        if !self.is_stored()
            && let Err(why) = images::check(self.state, self.stack, image)
        {
            if why.has_remedy() {
                self.refuse_with_remedy(field, why);
            } else {
                self.refuse(field, why);
            }
        }
    }

    fn sysctl(&mut self, key: &str) {
        let is_listed = sysctl_path(key).is_ok_and(|path| SYSCTLS.contains(&path.as_str()));
        self.admins_only(!is_listed, "Sysctls", format_args!("set `{key}`"));
    }

    fn capability(&mut self, name: &str) {
        let is_default = match name.parse::<Capability>() {
            Ok(Capability::Number(number)) => {
                CAPABILITIES.get(number).is_some_and(|known| DEFAULT_CAPABILITIES.contains(known))
            }
            Ok(Capability::All) | Err(_) => false,
        };
        self.admins_only(!is_default, "CapabilityAdd", format_args!("add `{name}`"));
    }

    fn ulimit(&mut self, limit: &Ulimit) {
        let Ulimit { name, soft: _, hard } = limit;
        let is_listed = ULIMITS.iter().any(|known| known.eq_ignore_ascii_case(name));
        self.admins_only(!is_listed && *hard != 0, "Ulimits", format_args!("raise `{name}`"));
    }
}

/// Allows any health check and DNS settings, because health checks run inside the container and DNS
/// queries are sent from inside it.
const fn inside_only(healthcheck: Option<&Healthcheck>, dns: &DnsConfig) {
    let DnsConfig { nameservers: _, search: _, options: _ } = dns;
    let (None
    | Some(Healthcheck {
        test: _,
        interval_ns: _,
        timeout_ns: _,
        retries: _,
        start_period_ns: _,
        start_interval_ns: _,
    })) = healthcheck;
}
