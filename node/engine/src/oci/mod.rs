//! Turns a merged configuration into the OCI spec that the runtime runs.

pub(crate) mod cdi;
pub(crate) mod devices;
pub(crate) mod mounts;
pub(crate) mod user;
pub(crate) mod userns;
pub(crate) mod yaml;

use crate::config::merge::Command;
use crate::config::security::Security;
use crate::config::{ContainerConfig, NamespaceMode, NetworkMode};
use crate::error::{EngineError, Result, chain};
use crate::info::MountPoint;
use crate::oci::cdi::Edits;
use crate::oci::user::Identity;
use oci_spec::runtime::{
    BoxBuilder, Capability, Hooks, LinuxNamespaceType, PosixRlimit, PosixRlimitBuilder,
    PosixRlimitType, Process, Spec, User,
};
use shoal_model::spec::container::{self, Rlimit};
use shoal_runtime::{capabilities, spec as base};
use std::collections::HashMap;
use std::path::PathBuf;

/// The `TERM` variable that `docker exec` and `docker run` set for programs that have a terminal.
const TERM: &str = "TERM=xterm";

/// Which network namespace the container is in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NetworkNamespace {
    Host,
    /// The network namespace that is pinned or exposed at this path.
    Path(PathBuf),
}

/// All inputs that the OCI spec depends on.
pub(crate) struct Inputs<'a> {
    pub(crate) config: &'a ContainerConfig,
    pub(crate) command: &'a Command,
    pub(crate) identity: &'a Identity,
    pub(crate) hostname: &'a str,
    pub(crate) mounts: &'a [MountPoint],
    /// The source and target of each file that is mounted in /etc, such as /etc/hosts.
    pub(crate) etc_files: Vec<(PathBuf, &'static str)>,
    pub(crate) rootfs: PathBuf,
    pub(crate) cgroup: PathBuf,
    /// The container's OOM score adjustment. The shim also gives it to execs and health checks.
    pub(crate) oom_score: i32,
    pub(crate) network: NetworkNamespace,
    pub(crate) joined: Joined,
    pub(crate) devices: Edits,
}

/// The resources that the container shares with others.
pub(crate) struct Joined {
    pub(crate) namespaces: Vec<(LinuxNamespaceType, PathBuf)>,
    /// The source of `/dev/shm`, unless that is a new file system.
    pub(crate) memory: Option<PathBuf>,
}

/// Builds the container's OCI spec.
pub(crate) fn build(inputs: &Inputs<'_>) -> Result<Spec> {
    let config = inputs.config;
    let mut words = vec![inputs.command.path.clone()];
    words.extend(inputs.command.args.iter().cloned());
    let mut spec = base::default_spec(&inputs.rootfs, words, &inputs.cgroup);
    let capabilities = capability_set(config)?;
    spec.set_process(Some(process(inputs, &capabilities, spec.process().clone())?));
    let host = &config.host;
    let devices = &inputs.devices;
    let security = Security::of(host)?;
    let mut mounts = crate::oci::mounts::system(host, &security, inputs.joined.memory.as_deref());
    crate::oci::mounts::add_own(
        &mut mounts,
        host,
        &inputs.etc_files,
        &devices.mounts,
        inputs.mounts,
    );
    spec.set_mounts(Some(mounts));
    spec.set_annotations(Some(host.annotations.clone().into_iter().collect()));
    if !devices.hooks.is_empty() {
        let mut hooks = Hooks::default();
        hooks.set_create_container(Some(devices.hooks.clone()));
        spec.set_hooks(Some(hooks));
    }
    if config.host.uts_mode != NamespaceMode::Host {
        spec.set_hostname(Some(inputs.hostname.to_owned()));
        if !config.domainname.is_empty() {
            spec.set_domainname(Some(config.domainname.clone()));
        }
    }
    if let Some(root) = spec.root_mut() {
        root.set_readonly(Some(config.host.read_only_rootfs));
    }
    let Some(linux) = spec.linux_mut() else {
        return Ok(spec);
    };
    linux.set_namespaces(Some(namespaces(inputs)));
    let mut resources = crate::limits::resources(host)?;
    let (nodes, rules) = crate::oci::devices::devices(host, devices.nodes.clone())?;
    resources.set_devices(Some(rules));
    linux.set_resources(Some(resources));
    linux.set_devices((!nodes.is_empty()).then_some(nodes));
    let sysctls = sysctls(config);
    linux.set_sysctl((!sysctls.is_empty()).then_some(sysctls));
    let [masked, read_only] = security.system_paths(host);
    linux.set_masked_paths(masked).set_readonly_paths(read_only);
    linux.set_seccomp(security.seccomp(&capabilities)?);
    Ok(spec)
}

/// Returns the user's sysctls, plus Docker's defaults if the container has its own network
/// namespace. Those defaults let non-root users listen on every port, and use ping.
fn sysctls(config: &ContainerConfig) -> HashMap<String, String> {
    const OF_OWN_NETWORK: [(&str, &str); 2] = [
        ("net.ipv4.ip_unprivileged_port_start", "0"),
        ("net.ipv4.ping_group_range", "0 2147483647"),
    ];
    let host = &config.host;
    let shared = matches!(host.network_mode, NetworkMode::Host | NetworkMode::Container(_));
    let defaults = OF_OWN_NETWORK.iter().filter(|_| !shared);
    let defaults = defaults.map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    let own = host.sysctls.iter().map(|(k, v)| (k.clone(), v.clone()));
    defaults.chain(own).collect()
}

/// Builds the process spec for an exec. It is based on the container's process, with a different
/// command line.
pub(crate) fn exec_process(
    config: &ContainerConfig,
    exec: &crate::requests::ExecConfig,
    identity: &Identity,
) -> Result<Process> {
    let mut process = base::process(exec.cmd.clone());
    let capabilities =
        if exec.privileged { capabilities::available() } else { capability_set(config)? };
    process.set_env(Some(environment(config, &identity.home, exec.tty, "")));
    // Secrets can be added here, because an exec's spec is sent to the shim through its socket and
    // is never written to a file.
    for variable in &config.secret_env {
        variable.give_to(&mut process).map_err(|err| EngineError::conflict(chain(&err)))?;
    }
    for entry in &exec.env {
        set_variable(process.env_mut().get_or_insert_default(), entry);
    }
    let dir = match (exec.working_dir.as_str(), config.working_dir.as_str()) {
        ("", "") => "/",
        ("", dir) | (dir, _) => dir,
    };
    process.set_cwd(dir.into()).set_terminal(Some(exec.tty)).set_user(user(identity));
    process.set_capabilities(Some(process_sets(identity, &capabilities)));
    process.set_rlimits(rlimits(config)?);
    process.set_oom_score_adj(Some(config.host.oom_score_adj));
    confine(config, &mut process)?;
    Ok(process)
}

fn process(
    inputs: &Inputs<'_>,
    capabilities: &[Capability],
    base: Option<Process>,
) -> Result<Process> {
    let config = inputs.config;
    let mut process = base.unwrap_or_default();
    let dir = if config.working_dir.is_empty() { "/" } else { &config.working_dir };
    process
        .set_terminal(Some(config.tty))
        .set_env(Some(environment(config, &inputs.identity.home, config.tty, inputs.hostname)))
        .set_cwd(dir.into())
        .set_user(user(inputs.identity))
        .set_capabilities(Some(process_sets(inputs.identity, capabilities)))
        .set_rlimits(rlimits(config)?)
        .set_oom_score_adj(Some(inputs.oom_score));
    if let Some(size) = config.host.console_size.filter(|_| config.tty) {
        let console = BoxBuilder::default().width(size.width).height(size.height).build();
        // Building the size can't fail, because both fields are set.
        process.set_console_size(console.ok());
    }
    for entry in &inputs.devices.env {
        set_variable(process.env_mut().get_or_insert_default(), entry);
    }
    process.user_mut().additional_gids_mut().get_or_insert_default().extend(&inputs.devices.groups);
    confine(config, &mut process)?;
    Ok(process)
}

/// Returns the capability sets of a process. As in Docker, a non-root process has the capabilities
/// only in its bounding set, so it can gain them only through set-user-ID programs.
fn process_sets(
    identity: &Identity,
    capabilities: &[Capability],
) -> oci_spec::runtime::LinuxCapabilities {
    let mut sets = capabilities::sets(capabilities.iter().copied());
    if identity.uid != 0 {
        sets.set_permitted(Some(Default::default()))
            .set_effective(Some(Default::default()))
            .set_inheritable(Some(Default::default()))
            .set_ambient(Some(Default::default()));
    }
    sets
}

fn user(identity: &Identity) -> User {
    // The primary group is also added to the supplementary groups. Otherwise a process could drop
    // that group, and so bypass a permission check that denies access to the group.
    let mut groups = vec![identity.gid];
    groups.extend(identity.groups.iter().filter(|gid| **gid != identity.gid));
    let mut user = User::default();
    user.set_uid(identity.uid).set_gid(identity.gid).set_additional_gids(Some(groups));
    user
}

fn environment(config: &ContainerConfig, home: &str, tty: bool, hostname: &str) -> Vec<String> {
    let mut env = vec![base::DEFAULT_PATH.to_owned()];
    let hostname = if hostname.is_empty() { &config.hostname } else { hostname };
    env.push(format!("HOSTNAME={hostname}"));
    if tty {
        env.push(TERM.to_owned());
    }
    env.push(format!("HOME={home}"));
    for entry in &config.env {
        set_variable(&mut env, entry);
    }
    env
}

fn set_variable(env: &mut Vec<String>, entry: &str) {
    let (key, value) = match entry.split_once('=') {
        Some(("HOME", "")) => return,
        Some((key, _)) => (key, true),
        // Every process gets a `HOME`. Without one, the runtime would open the container's
        // `/etc/passwd`, which may block.
        None if entry == "HOME" => return,
        None => (entry, false),
    };
    let of_key = |known: &String| known.split_once('=').is_some_and(|(name, _)| name == key);
    match (env.iter().position(of_key), value) {
        (Some(place), true) => entry.clone_into(&mut env[place]),
        (Some(place), false) => drop(env.remove(place)),
        (None, true) => env.push(entry.to_owned()),
        (None, false) => {}
    }
}

fn capability_set(config: &ContainerConfig) -> Result<Vec<Capability>> {
    if config.host.privileged {
        return Ok(capabilities::available());
    }
    let (add_all, added) = capability_list("CapAdd", &config.host.cap_add)?;
    let (drop_all, dropped) = capability_list("CapDrop", &config.host.cap_drop)?;
    let mut set = if add_all {
        capabilities::available()
    } else if drop_all {
        Vec::new()
    } else {
        capabilities::DEFAULT.to_vec()
    };
    set.retain(|known| !dropped.contains(known));
    for capability in added {
        if !set.contains(&capability) {
            set.push(capability);
        }
    }
    Ok(set)
}

/// Parses a list of capability names. Returns whether the list contains `ALL`, and the other
/// capabilities in it.
fn capability_list(field: &str, names: &[String]) -> Result<(bool, Vec<Capability>)> {
    let mut all = false;
    let mut named = Vec::new();
    for name in names {
        match name.parse() {
            Ok(container::Capability::All) => all = true,
            Ok(container::Capability::Number(number)) => named.push(capabilities::ALL[number]),
            Err(err) => return Err(EngineError::invalid(field, err.to_string())),
        }
    }
    Ok((all, named))
}

fn confine(config: &ContainerConfig, process: &mut Process) -> Result<()> {
    let security = Security::of(&config.host)?;
    process.set_no_new_privileges(security.no_new_privileges.then_some(true));
    process.set_apparmor_profile(security.apparmor_transition());
    process.user_mut().set_umask(config.host.umask);
    Ok(())
}

/// Validates the privileges and limits of the container's processes. Returns the warnings.
pub(crate) fn check(config: &ContainerConfig) -> Result<Vec<String>> {
    rlimits(config)?;
    Security::of(&config.host)?.admit(&capability_set(config)?)
}

fn rlimits(config: &ContainerConfig) -> Result<Option<Vec<PosixRlimit>>> {
    let refused = |err: &dyn std::fmt::Display| EngineError::invalid("ulimit", err.to_string());
    let limits = config.host.ulimits.iter().map(|ulimit| {
        let Rlimit { name, soft, hard } = Rlimit::try_from(ulimit).map_err(|err| refused(&err))?;
        let name = format!("RLIMIT_{}", name.to_ascii_uppercase());
        let typ = name.parse::<PosixRlimitType>().map_err(|err| refused(&err))?;
        PosixRlimitBuilder::default()
            .typ(typ)
            .soft(soft)
            .hard(hard)
            .build()
            .map_err(|err| refused(&err))
    });
    let limits = limits.collect::<Result<Vec<_>>>()?;
    Ok((!limits.is_empty()).then_some(limits))
}

fn namespaces(inputs: &Inputs<'_>) -> Vec<oci_spec::runtime::LinuxNamespace> {
    let host = &inputs.config.host;
    let shared_with_host = |typ: LinuxNamespaceType| match typ {
        LinuxNamespaceType::Network => inputs.network == NetworkNamespace::Host,
        LinuxNamespaceType::Pid => host.pid_mode == NamespaceMode::Host,
        LinuxNamespaceType::Ipc => host.ipc_mode == NamespaceMode::Host,
        LinuxNamespaceType::Uts => host.uts_mode == NamespaceMode::Host,
        LinuxNamespaceType::Cgroup => host.cgroupns_mode == Some(NamespaceMode::Host),
        LinuxNamespaceType::Mount | LinuxNamespaceType::User | LinuxNamespaceType::Time => false,
    };
    let mut namespaces = base::namespaces();
    namespaces.retain(|namespace| !shared_with_host(namespace.typ()));
    for namespace in &mut namespaces {
        let typ = namespace.typ();
        if let (LinuxNamespaceType::Network, NetworkNamespace::Path(path)) = (typ, &inputs.network)
        {
            namespace.set_path(Some(path.clone()));
        }
        if let Some((_, path)) = inputs.joined.namespaces.iter().find(|(joined, _)| *joined == typ)
        {
            namespace.set_path(Some(path.clone()));
        }
    }
    namespaces
}
