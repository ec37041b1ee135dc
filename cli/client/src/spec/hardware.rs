//! The flags of a service that grant devices, generic resources and privileges.

use super::parse;
use crate::args::service::SpecFlags;
use crate::error::Result;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bollard_stubs::models::{
    GenericResourcesInner, GenericResourcesInnerDiscreteResourceSpec, ServiceSpec,
    TaskSpecContainerSpecPrivileges, TaskSpecContainerSpecPrivilegesAppArmorModeEnum as AppArmor,
    TaskSpecContainerSpecPrivilegesSeccomp,
    TaskSpecContainerSpecPrivilegesSeccompModeEnum as Seccomp,
};
use shoal_model::device::Device;

/// Labels of a service through which Docker's API carries settings that it has no field for.
pub(crate) const LABEL_PRIVILEGED: &str = "shoal.privileged";
pub(crate) const LABEL_DEVICES: &str = "shoal.devices";
pub(crate) const LABEL_SHM_SIZE: &str = "shoal.shm-size";

/// The flags that mean the same in `create` and `update`.
pub(super) fn apply_flags(spec: &mut ServiceSpec, flags: &SpecFlags) -> Result<()> {
    if flags.credential_spec.is_some() {
        return Err(crate::error::CliError::refused("--credential-spec applies only to Windows"));
    }
    let labels = spec.labels.get_or_insert_default();
    labels.extend(flags.privileged.map(|on| (LABEL_PRIVILEGED.to_owned(), on.to_string())));
    if let Some(size) = &flags.shm_size {
        labels.insert(LABEL_SHM_SIZE.to_owned(), parse::bytes("--shm-size", size)?.to_string());
    }
    let container =
        spec.task_template.get_or_insert_default().container_spec.get_or_insert_default();
    if let Some(isolation) = &flags.isolation {
        container.isolation = isolation.parse().ok();
    }
    flags.security_opt.iter().try_for_each(|text| {
        let wrong =
            || parse::invalid("--security-opt", text, "not an option of services: see --help");
        secure(container.privileges.get_or_insert_default(), &parse::security_option(text)?)
            .ok_or_else(wrong)
    })
}

/// Applies a security option, which holds the text of its profile. `None`: services have no such option.
pub(crate) fn secure(privileges: &mut TaskSpecContainerSpecPrivileges, option: &str) -> Option<()> {
    let seccomp =
        |mode, profile| Some(TaskSpecContainerSpecPrivilegesSeccomp { mode: Some(mode), profile });
    match option.split_once(['=', ':']).unwrap_or((option, "true")) {
        ("no-new-privileges", on @ ("true" | "false")) => {
            privileges.no_new_privileges = Some(on == "true")
        }
        ("seccomp", "builtin") => privileges.seccomp = None,
        ("seccomp", "unconfined") => privileges.seccomp = seccomp(Seccomp::UNCONFINED, None),
        ("seccomp", profile) => {
            privileges.seccomp = seccomp(Seccomp::CUSTOM, Some(BASE64_STANDARD.encode(profile)))
        }
        ("apparmor", "default") => privileges.app_armor = None,
        ("apparmor", "unconfined") => {
            privileges.app_armor.get_or_insert_default().mode = Some(AppArmor::DISABLED)
        }
        ("label", "disable") => {
            privileges.se_linux_context.get_or_insert_default().disable = Some(true)
        }
        _ => return None,
    }
    Some(())
}

/// Each device replaces one with the same path on the node.
pub(super) fn add_devices(spec: &mut ServiceSpec, add: &[String]) {
    fn key(text: &str) -> &str {
        match Device::parse(text) {
            Some(Device::Node { host_path, .. }) => host_path,
            Some(Device::Cdi(_)) | None => text,
        }
    }
    let labels = spec.labels.get_or_insert_default();
    let before = labels.remove(LABEL_DEVICES).unwrap_or_default();
    let stays = |text: &&str| add.iter().all(|other| key(other) != key(text));
    let after: Vec<&str> =
        before.split_terminator(',').filter(stays).chain(add.iter().map(String::as_str)).collect();
    labels.extend((!after.is_empty()).then(|| (LABEL_DEVICES.to_owned(), after.join(","))));
}

/// Adds `KIND=COUNT`.
pub(super) fn add_generic_resources(spec: &mut ServiceSpec, add: &[String]) -> Result<()> {
    if add.is_empty() {
        return Ok(());
    }
    let resources = spec.task_template.get_or_insert_default().resources.get_or_insert_default();
    let all =
        resources.reservations.get_or_insert_default().generic_resources.get_or_insert_default();
    let is_of = |entry: &GenericResourcesInner, kind: &str| {
        entry.discrete_resource_spec.as_ref().is_some_and(|it| it.kind.as_deref() == Some(kind))
    };
    for text in add {
        let read = text.split_once('=').and_then(|(kind, count)| Some((kind, count.parse().ok()?)));
        let (kind, count) =
            read.ok_or_else(|| parse::invalid("--generic-resource", text, "expected KIND=COUNT"))?;
        all.retain(|entry| !is_of(entry, kind));
        let discrete = GenericResourcesInnerDiscreteResourceSpec {
            kind: Some(kind.to_owned()),
            value: Some(count),
        };
        all.push(GenericResourcesInner {
            discrete_resource_spec: Some(discrete),
            named_resource_spec: None,
        });
    }
    Ok(())
}
