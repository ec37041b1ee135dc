//! Validates the daemon's container defaults and applies them to containers. Also validates a new
//! container's host settings.

use crate::config::apparmor;
use crate::config::defaults::ContainerDefaults;
use crate::config::{ContainerConfig, HostConfig, IpcSharing, NamespaceMode, NetworkMode};
use crate::error::{EngineError, Result};
use crate::host::quota;
use crate::limits::{self, Limit};
use crate::oci;
use crate::oci::cdi;
use crate::oci::devices;
use crate::oci::userns;
use crate::volume::mounts;
use shoal_model::ContainerId;
use shoal_runtime::IdMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// [`ContainerDefaults`], together with the content of the files that they refer to.
#[derive(Debug)]
pub struct Policy {
    defaults: ContainerDefaults,
    /// The default value of the security option `seccomp`. It is empty for the built-in profile.
    seccomp: String,
    pub(crate) id_map: Option<IdMap>,
    layer_size: Option<String>,
}

impl Policy {
    pub(crate) fn load(defaults: ContainerDefaults) -> Result<Self> {
        let seccomp = match defaults.seccomp_profile.as_str() {
            "" | "builtin" => String::new(),
            word @ "unconfined" => word.to_owned(),
            path => std::fs::read_to_string(path)
                .map_err(EngineError::disk("read the seccomp profile", path))?,
        };
        let mut layer_size = None;
        for option in &defaults.storage_opts {
            match option.split_once('=') {
                Some(("overlay2.size", size)) => {
                    quota::parse_size(size)?;
                    layer_size = Some(size.to_owned());
                }
                // The engine has no kernel check to override, so this option is accepted and
                // ignored.
                Some(("overlay2.override_kernel_check", _)) => {}
                _ => {
                    return Err(EngineError::invalid(
                        "storage-opt",
                        format!("unknown option `{option}`; use overlay2.size"),
                    ));
                }
            }
        }
        if (defaults.cpu_rt_period_us, defaults.cpu_rt_runtime_us) != (0, 0)
            && !Limit::RealTime.is_supported()
        {
            return Err(EngineError::unsupported(
                "cpu-rt-runtime",
                "it needs cgroup v1 with real-time groups",
            ));
        }
        let id_map = userns::id_map(&defaults.userns_remap)?;
        let policy = Self { defaults, seccomp, id_map, layer_size };
        oci::check(&policy.complete(&Arc::default()))?;
        Ok(policy)
    }

    /// Validates a new container, and fills in the defaults that stay fixed for its lifetime.
    /// Returns the warnings.
    pub(crate) fn admit(&self, config: &mut ContainerConfig) -> Result<Vec<String>> {
        let mut warnings = oci::check(config)?;
        let host = &mut config.host;
        let defaults = &self.defaults;
        host.resources.pids_limit = host.resources.pids_limit.max(0);
        warnings.extend(limits::admit(host)?);
        if host.shm_size_bytes == 0 {
            host.shm_size_bytes = defaults.shm_size_bytes;
        }
        if host.ipc_mode == NamespaceMode::Private {
            let sharing =
                if defaults.ipc_shareable { IpcSharing::Shareable } else { IpcSharing::Private };
            host.ipc_sharing.get_or_insert(sharing);
        }
        let of_host = defaults.cgroupns_host || (host.privileged && !limits::has_cgroup_v2());
        host.cgroupns_mode.get_or_insert(if of_host {
            NamespaceMode::Host
        } else {
            NamespaceMode::Private
        });
        if let Some(size) = &self.layer_size {
            host.storage_opt.entry("size".to_owned()).or_insert_with(|| size.clone());
        }
        host.id_map = self.id_map.clone().filter(|_| !host.userns_host);
        check(host)?;
        Ok(warnings)
    }

    /// Returns the configuration with the daemon's current ulimit and security defaults added.
    /// These defaults are looked up again for each new process.
    pub(crate) fn complete(&self, config: &Arc<ContainerConfig>) -> Arc<ContainerConfig> {
        let mut config = Arc::clone(config);
        let defaults = &self.defaults;
        for ulimit in &defaults.ulimits {
            if config.host.ulimits.iter().all(|own| own.name != ulimit.name) {
                Arc::make_mut(&mut config).host.ulimits.push(ulimit.clone());
            }
        }
        let has_profile = !self.seccomp.is_empty() && !config.host.privileged;
        let seccomp = has_profile.then(|| format!("seccomp={}", self.seccomp));
        let privileges = defaults.no_new_privileges.then(|| "no-new-privileges".to_owned());
        for option in seccomp.into_iter().chain(privileges) {
            Arc::make_mut(&mut config).host.security_opt.insert(0, option);
        }
        config
    }

    pub(crate) fn wants_init(&self, host: &HostConfig) -> bool {
        host.init.unwrap_or(self.defaults.init && host.pid_mode == NamespaceMode::Private)
    }

    /// Returns the path of a container's cgroups. If the container needs real-time CPU, its parent
    /// cgroups get the daemon's real-time budget.
    pub(crate) fn prepare_cgroup(
        &self,
        default_parent: &str,
        host: &HostConfig,
        id: ContainerId,
    ) -> Result<PathBuf> {
        let parent =
            if host.cgroup_parent.is_empty() { default_parent } else { &host.cgroup_parent };
        let parent = PathBuf::from(mounts::clean_path(parent));
        if host.resources.cpu_rt_runtime_us != 0 {
            limits::grant_real_time(
                &parent,
                self.defaults.cpu_rt_period_us,
                self.defaults.cpu_rt_runtime_us,
            )?;
        }
        Ok(parent.join(id.to_string()))
    }

    /// Where CDI specifications are searched.
    pub fn cdi_spec_dirs(&self) -> Vec<&Path> {
        match &self.defaults.cdi_spec_dirs {
            None => vec![Path::new("/etc/cdi"), Path::new("/var/run/cdi")],
            Some(dirs) => {
                dirs.iter().map(PathBuf::as_path).filter(|dir| *dir != Path::new("")).collect()
            }
        }
    }

    /// The names of all CDI devices. Reads the specifications.
    pub fn cdi_devices(&self) -> Vec<String> {
        cdi::Registry::read(&self.cdi_spec_dirs()).names().map(str::to_owned).collect()
    }

    /// The default security options of containers, as `docker info` lists them.
    pub fn security_options(&self) -> Vec<String> {
        let defaults = &self.defaults;
        let profile = if self.seccomp.is_empty() { "builtin" } else { &defaults.seccomp_profile };
        let seccomp = format!("seccomp,profile={profile}");
        let names = [
            apparmor::has_default().then_some("apparmor"),
            Some(seccomp.as_str()),
            self.id_map.is_some().then_some("userns"),
            (!defaults.cgroupns_host).then_some("cgroupns"),
            defaults.no_new_privileges.then_some("no-new-privileges"),
        ];
        names.into_iter().flatten().map(|name| format!("name={name}")).collect()
    }
}

fn check(host: &HostConfig) -> Result<()> {
    devices::cgroup_rules(host)?;
    quota::layer_bytes(host)?;
    let refuse = |message: &str| Err(EngineError::bad_setting(message));
    let score = host.oom_score_adj;
    if !(-1000..=1000).contains(&score) {
        return refuse(&format!("Invalid value {score}, range for oom score adj is [-1000, 1000]"));
    }
    if host.shm_size_bytes < 0 {
        return refuse("SHM size can not be less than 0");
    }
    if host.annotations.contains_key("") {
        return refuse(
            "invalid Annotations: the empty string is not permitted as an annotation key",
        );
    }
    for (kind, mode) in
        [("UTS", Some(&host.uts_mode)), ("cgroup namespace", host.cgroupns_mode.as_ref())]
    {
        if let Some(mode @ NamespaceMode::Container(_)) = mode {
            return refuse(&format!("invalid {kind} mode: {mode}"));
        }
    }
    let conflict = match host.id_map {
        Some(_) if host.privileged => "privileged mode is incompatible with user namespaces",
        Some(_) if host.network_mode == NetworkMode::Host => {
            "cannot share the host's network namespace when user namespaces are enabled"
        }
        Some(_) if host.pid_mode == NamespaceMode::Host => {
            "cannot share the host PID namespace when user namespaces are enabled"
        }
        _ => return Ok(()),
    };
    refuse(&format!("{conflict}; use `--userns host`"))
}
