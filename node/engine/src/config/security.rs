//! Reads `--security-opt`. A later option overrides an earlier one.

use crate::config::HostConfig;
use crate::config::apparmor::{self, DEFAULT_PROFILE};
use crate::error::{EngineError, Result};
use oci_spec::runtime::{Capability, LinuxSeccomp};
use shoal_runtime::{seccomp, spec};

const UNCONFINED: &str = "unconfined";

/// The security options of a container.
#[derive(Debug, Default)]
pub struct Security<'a> {
    pub(crate) no_new_privileges: bool,
    pub(crate) writable_cgroups: Option<bool>,
    privileged: bool,
    open_system_paths: bool,
    /// `unconfined`, `builtin`, or a profile's JSON.
    seccomp: &'a str,
    apparmor: &'a str,
    has_labels: bool,
}

impl<'a> Security<'a> {
    /// Parses the security options of `host`.
    ///
    /// # Errors
    /// An unknown option.
    pub fn of(host: &'a HostConfig) -> Result<Self> {
        let mut security = Self { privileged: host.privileged, ..Self::default() };
        for option in &host.security_opt {
            let invalid = |form| {
                EngineError::bad_setting(format!("invalid --security-opt {form}: {option:?}"))
            };
            let (key, value) = match option.as_str() {
                key @ ("no-new-privileges" | "writable-cgroups") => (key, "true"),
                "disable" => ("label", "disable"),
                pair => pair.split_once(['=', ':']).ok_or_else(|| invalid(1))?,
            };
            let switch = || parse_bool(value).ok_or_else(|| invalid(2));
            match key {
                "no-new-privileges" => security.no_new_privileges = switch()?,
                "writable-cgroups" => security.writable_cgroups = Some(switch()?),
                "systempaths" if value == "unconfined" => security.open_system_paths = true,
                "seccomp" => security.seccomp = value,
                "apparmor" => security.apparmor = value,
                "label" => security.has_labels |= value != "disable",
                _ => return Err(invalid(2)),
            }
        }
        Ok(security)
    }

    /// Validates a user-supplied profile, and returns any warnings.
    pub(crate) fn admit(&self, capabilities: &[Capability]) -> Result<Vec<String>> {
        if !self.seccomp.is_empty() {
            self.seccomp(capabilities)?;
        }
        let is_named = !matches!(self.apparmor, "" | UNCONFINED | "default");
        let no_apparmor = is_named && self.apparmor_profile().is_none();
        let warnings = [
            self.has_labels.then_some("SELinux labels are not applied. Option `label` discarded."),
            no_apparmor.then_some("Your kernel does not support AppArmor. Profile discarded."),
        ];
        Ok(warnings.into_iter().flatten().map(str::to_owned).collect())
    }

    /// Returns the seccomp filter. A privileged container has a filter only if it specifies a
    /// profile explicitly.
    pub(crate) fn seccomp(&self, capabilities: &[Capability]) -> Result<Option<LinuxSeccomp>> {
        match self.seccomp {
            "unconfined" => Ok(None),
            "" if self.privileged => Ok(None),
            "" | "builtin" => Ok(Some(seccomp::default_profile(capabilities))),
            text => seccomp::read_profile(text, capabilities)
                .map_err(|err| EngineError::bad_setting(err.to_string())),
        }
    }

    /// The AppArmor profile in effect, which may be `unconfined`. `None` if the machine can't apply
    /// it.
    pub fn apparmor_profile(&self) -> Option<&'a str> {
        match self.apparmor {
            "" if self.privileged => apparmor::has_default().then_some(UNCONFINED),
            UNCONFINED => apparmor::has_default().then_some(UNCONFINED),
            "" | "default" | "docker-default" => apparmor::has_default().then_some(DEFAULT_PROFILE),
            name => apparmor::is_enabled().then_some(name),
        }
    }

    /// Returns the AppArmor profile that the runtime must apply, or `None` if the container is
    /// unconfined.
    pub(crate) fn apparmor_transition(&self) -> Option<String> {
        self.apparmor_profile().filter(|name| *name != UNCONFINED).map(str::to_owned)
    }

    /// The masked and the read-only paths in effect.
    pub fn system_paths(&self, host: &HostConfig) -> [Option<Vec<String>>; 2] {
        let confined = !self.privileged && !self.open_system_paths;
        let read_only = || spec::READONLY_PATHS.map(str::to_owned).to_vec();
        [
            host.masked_paths.clone().or_else(|| confined.then(|| spec::masked_paths().to_vec())),
            host.readonly_paths.clone().or_else(|| confined.then(read_only)),
        ]
    }
}

/// Parses a boolean with the same rules as Go, and therefore as Docker.
pub fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}
