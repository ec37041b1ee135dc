//! The template of a service's tasks.

use super::health::HealthConfig;
use super::mount::Mount;
use super::value::{Base64, Labels, Nanos, Ulimit, Unsupported};
use crate::define::{objects, words};
use serde::{Deserialize as _, Deserializer, Serializer};

words! {
    /// Which exits are followed by a restart.
    pub enum RestartCondition { Any = "any" | "", None = "none", OnFailure = "on-failure" }
    /// Which seccomp filter a task gets.
    pub enum SeccompMode { Default = "default" | "", Unconfined = "unconfined", Custom = "custom" }
    /// Whether a task gets the default profile of `AppArmor`.
    pub enum AppArmorMode { Default = "default" | "", Disabled = "disabled" }
}

objects! {
    /// The template of each task of a service.
    pub struct TaskSpec {
        container_spec: ContainerSpec,
        /// Changing this number forces every task to be replaced.
        force_update: u64,
    } omitempty {
        resources: Option<ResourceRequirements>,
        restart_policy: Option<RestartPolicy>,
        placement: Option<Placement>,
        /// The networks to attach to. Traffic to published ports arrives through the first network.
        networks: Vec<NetworkAttachmentConfig>,
        log_driver: Option<LogDriver>,
        /// `container`, or empty.
        runtime: String,
        plugin_spec: Unsupported,
        network_attachment_spec: Unsupported,
    }

    /// A task's container.
    pub struct ContainerSpec {
        image: String,
        #[serde(rename = "DNSConfig")]
        dns_config: DnsConfig,
    } omitempty {
        labels: Labels,
        /// Replaces the image's entrypoint.
        command: Vec<String>,
        /// Replaces the image's command.
        args: Vec<String>,
        hostname: String,
        env: Vec<String>,
        dir: String,
        user: String,
        groups: Vec<String>,
        privileges: Option<Privileges>,
        init: Option<bool>,
        #[serde(rename = "TTY")]
        tty: bool,
        open_stdin: bool,
        read_only: bool,
        mounts: Vec<Mount>,
        stop_signal: String,
        stop_grace_period: Option<Nanos>,
        healthcheck: Option<HealthConfig>,
        /// An alias of `Healthcheck`, spelled as in Docker's published schema. If both are given,
        /// `Healthcheck` takes precedence.
        #[serde(rename = "HealthCheck")]
        healthcheck_alias: Option<HealthConfig>,
        /// Lines of /etc/hosts: `IP NAME…`.
        hosts: Vec<String>,
        secrets: Vec<FileReference>,
        #[serde(serialize_with = "write_configs", deserialize_with = "read_configs")]
        configs: Vec<FileReference>,
        /// `default`, or empty.
        isolation: String,
        sysctls: Labels,
        capability_add: Vec<String>,
        capability_drop: Vec<String>,
        ulimits: Vec<Ulimit>,
        /// -1000 to 1000.
        oom_score_adj: i64,
    }

    /// The settings for a container's `resolv.conf`.
    pub struct DnsConfig {} omitempty {
        nameservers: Vec<String>,
        search: Vec<String>,
        options: Vec<String>,
    }

    /// The security settings of a task's container.
    pub struct Privileges { no_new_privileges: bool } omitempty {
        seccomp: Option<Seccomp>,
        app_armor: Option<AppArmor>,
        #[serde(rename = "SELinuxContext")]
        selinux_context: Option<SelinuxContext>,
        credential_spec: Unsupported,
    }

    /// A task's seccomp filter.
    pub struct Seccomp { mode: SeccompMode } omitempty {
        /// A profile in JSON, for the mode `custom`.
        profile: Base64,
    }

    /// A task's profile of `AppArmor`.
    pub struct AppArmor { mode: AppArmorMode }

    /// Only `Disable` is supported.
    pub struct SelinuxContext { disable: bool } omitempty {
        user: String,
        role: String,
        #[serde(rename = "Type")]
        kind: String,
        level: String,
    }

    /// A secret or a config as a file in the container.
    pub struct FileReference {
        #[serde(rename = "SecretID")]
        id: String,
        #[serde(rename = "SecretName")]
        name: String,
        file: FileTarget,
    } omitempty {
        /// Only applies to Windows.
        runtime: Option<Unsupported>,
    }

    /// A `FileReference` with the field names that are used in `Configs`.
    pub struct ConfigReference {
        #[serde(rename = "ConfigID")]
        id: String,
        #[serde(rename = "ConfigName")]
        name: String,
        file: FileTarget,
    } omitempty { runtime: Option<Unsupported> }

    /// The name, owner and mode of a secret or a config in the container.
    pub struct FileTarget {
        /// The file's path. For a secret, it may be relative to /run/secrets.
        name: String,
        /// A number; empty: 0.
        #[serde(rename = "UID")]
        uid: String,
        /// A number; empty: 0.
        #[serde(rename = "GID")]
        gid: String,
        mode: u32,
    }

    /// The resource limits and reservations of a task.
    pub struct ResourceRequirements { limits: Limits, reservations: Reservations } omitempty {
        /// Swap on top of the memory limit; -1: unlimited.
        swap_bytes: Option<i64>,
        /// From 0 to 100, or -1 to use the node's setting.
        memory_swappiness: Option<i64>,
    }

    /// The limits of a task's resources. Zero means no limit.
    pub struct Limits {} omitempty {
        #[serde(rename = "NanoCPUs")]
        nano_cpus: i64,
        memory_bytes: i64,
        pids: i64,
    }

    /// The resources that a task reserves, or that a node provides.
    pub struct Reservations {} omitempty {
        #[serde(rename = "NanoCPUs")]
        nano_cpus: i64,
        memory_bytes: i64,
        generic_resources: Vec<GenericResource>,
    }

    /// Exactly one of the two fields is set.
    pub struct GenericResource {} omitempty {
        named_resource_spec: Option<NamedResource>,
        discrete_resource_spec: Option<DiscreteResource>,
    }

    /// One resource with a name, such as one GPU.
    pub struct NamedResource { kind: String, value: String }

    /// A number of interchangeable resources of one kind.
    pub struct DiscreteResource { kind: String, value: u64 }

    /// When, and how often, an ended task is restarted.
    pub struct RestartPolicy { condition: RestartCondition } omitempty {
        delay: Option<Nanos>,
        /// The maximum number of restarts within the window. Zero means no limit.
        max_attempts: Option<u64>,
        window: Option<Nanos>,
    }

    /// Which nodes may run the tasks, and how the tasks are spread over them.
    pub struct Placement {} omitempty {
        constraints: Vec<String>,
        preferences: Vec<PlacementPreference>,
        /// The most replicas on one node. Zero means no limit.
        max_replicas: u64,
        platforms: Vec<Platform>,
    }

    /// One level of spreading tasks over nodes. Earlier preferences take precedence.
    pub struct PlacementPreference { spread: Spread }

    /// Spreads tasks evenly over the values of a label.
    pub struct Spread {
        /// `node.labels.NAME` or `engine.labels.NAME`.
        spread_descriptor: String,
    }

    /// An architecture and an operating system, by the names that images use.
    #[derive(schemars::JsonSchema)]
    pub struct Platform { architecture: String, #[serde(rename = "OS")] os: String }

    /// A network of a task, with the task's aliases in it.
    pub struct NetworkAttachmentConfig {
        /// The name or the id of a network.
        target: String,
    } omitempty { aliases: Vec<String>, driver_opts: Labels }

    /// Where a task's output goes.
    pub struct LogDriver { name: String, options: Labels }
}

impl FileTarget {
    /// Returns a target that is owned by root and readable by everybody, which is the default of
    /// Docker's client.
    pub fn named(name: &str) -> Self {
        Self { name: name.to_owned(), uid: "0".to_owned(), gid: "0".to_owned(), mode: 0o444 }
    }
}

impl GenericResource {
    /// A number of resources of the kind `kind`.
    pub fn discrete(kind: &str, value: u64) -> Self {
        let discrete = DiscreteResource { kind: kind.to_owned(), value };
        Self { discrete_resource_spec: Some(discrete), named_resource_spec: None }
    }

    /// The resource `value` of the kind `kind`.
    pub fn named(kind: &str, name: &str) -> Self {
        let named = NamedResource { kind: kind.to_owned(), value: name.to_owned() };
        Self { named_resource_spec: Some(named), discrete_resource_spec: None }
    }
}

impl PlacementPreference {
    /// Spreads by the label `descriptor`, such as `node.labels.zone`.
    pub fn spread(descriptor: &str) -> Self {
        Self { spread: Spread { spread_descriptor: descriptor.to_owned() } }
    }
}

impl Privileges {
    /// Applies one `--security-opt` value, in which a profile is given by its content. Returns
    /// `None` if services don't support the option.
    pub fn apply_option(&mut self, option: &str) -> Option<()> {
        let seccomp = |mode, profile: &str| Some(Seccomp { mode, profile: Base64(profile.into()) });
        match option.split_once(['=', ':']).unwrap_or((option, "true")) {
            ("no-new-privileges", on @ ("true" | "false")) => self.no_new_privileges = on == "true",
            ("seccomp", "builtin") => self.seccomp = None,
            ("seccomp", "unconfined") => self.seccomp = seccomp(SeccompMode::Unconfined, ""),
            ("seccomp", profile) => self.seccomp = seccomp(SeccompMode::Custom, profile),
            ("apparmor", "default") => self.app_armor = None,
            ("apparmor", "unconfined") => {
                self.app_armor = Some(AppArmor { mode: AppArmorMode::Disabled });
            }
            ("label", "disable") => self.selinux_context.get_or_insert_default().disable = true,
            _ => return None,
        }
        Some(())
    }
}

fn write_configs<S: Serializer>(all: &[FileReference], serializer: S) -> Result<S::Ok, S::Error> {
    let renamed =
        |FileReference { id, name, file, runtime }| ConfigReference { id, name, file, runtime };
    serializer.collect_seq(all.iter().cloned().map(renamed))
}

fn read_configs<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<FileReference>, D::Error> {
    let renamed =
        |ConfigReference { id, name, file, runtime }| FileReference { id, name, file, runtime };
    Ok(Vec::deserialize(from)?.into_iter().map(renamed).collect())
}
