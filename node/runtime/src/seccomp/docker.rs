//! Profiles in Docker's format: OCI's, with rules that depend on capabilities, architecture and
//! kernel.

use super::compile::compile;
use oci_spec::runtime::{Capability, LinuxSeccomp};
use serde::{Deserialize, Serialize};

/// The name of this machine's architecture in a profile's `arches` list, and the instruction sets
/// that the machine can run.
const NATIVE: (&str, &[&str]) = if cfg!(target_arch = "x86_64") {
    ("amd64", &["SCMP_ARCH_X86_64", "SCMP_ARCH_X86", "SCMP_ARCH_X32"])
} else {
    ("arm64", &["SCMP_ARCH_AARCH64", "SCMP_ARCH_ARM"])
};

/// An error in parsing or evaluating a seccomp profile.
#[derive(Debug, thiserror::Error)]
#[error("Decoding seccomp profile failed: {0}")]
pub struct ProfileError(String);

fn refused(reason: impl ToString) -> ProfileError {
    ProfileError(reason.to_string())
}

/// A seccomp profile. It is deserialized from Docker's format and serialized to OCI's. Fields that
/// OCI lacks are skipped when serializing.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Profile {
    default_action: String,
    default_errno_ret: Option<u32>,
    flags: Option<Vec<String>>,
    listener_path: Option<String>,
    architectures: Vec<String>,
    #[serde(skip_serializing)]
    arch_map: Vec<ArchFamily>,
    syscalls: Vec<Rule>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ArchFamily {
    architecture: String,
    sub_architectures: Vec<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rule {
    #[serde(skip_serializing)]
    name: String,
    names: Vec<String>,
    action: String,
    errno_ret: Option<u32>,
    args: Vec<Comparison>,
    /// The rule applies only if all of these hold.
    #[serde(skip_serializing)]
    includes: Conditions,
    /// The rule does not apply if one of these holds.
    #[serde(skip_serializing)]
    excludes: Conditions,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Comparison {
    index: usize,
    value: u64,
    value_two: Option<u64>,
    op: String,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Conditions {
    caps: Vec<String>,
    arches: Vec<String>,
    min_kernel: String,
}

/// Returns the filter that the profile `text` describes for a container with `caps` on this
/// machine, or `None` for an empty profile.
///
/// # Errors
/// When it is malformed, or needs something that the compiler lacks.
pub fn read_profile(text: &str, caps: &[Capability]) -> Result<Option<LinuxSeccomp>, ProfileError> {
    // Keys are matched case-insensitively, as in Docker, so that no rule is silently lost because
    // of its capitalization.
    let document: serde_json::Value = serde_json::from_slice(text.as_bytes()).map_err(refused)?;
    // Only `{}` is empty. A document with only unknown keys must be an error, not a container
    // without a filter.
    if document.as_object().is_some_and(serde_json::Map::is_empty) {
        return Ok(None);
    }
    let mut given: Profile = shoal_wire::go::decode(document).map_err(refused)?.value;
    for rule in std::mem::take(&mut given.syscalls) {
        if !rule.includes.check(caps)?.contains(&false)
            && !rule.excludes.check(caps)?.contains(&true)
        {
            given.syscalls.extend(oci_rules(rule)?);
        }
    }
    given.architectures = architectures(&given)?;
    given.listener_path.take_if(|path| path.is_empty());
    let profile =
        serde_json::from_slice(&serde_json::to_vec(&given).map_err(refused)?).map_err(refused)?;
    compile(&profile).map_err(refused)?;
    Ok(Some(profile))
}

fn architectures(profile: &Profile) -> Result<Vec<String>, ProfileError> {
    if !profile.architectures.is_empty() && !profile.arch_map.is_empty() {
        return Err(refused("use either 'architectures' or 'archMap'"));
    }
    let native = profile.arch_map.iter().find(|family| family.architecture == NATIVE.1[0]);
    let named = native.map_or(&profile.architectures, |family| &family.sub_architectures);
    // 32-bit x86 and ARM are included only if the profile names them; otherwise their calls kill
    // the process. x32 is always included, because its calls look native and would bypass a deny
    // list.
    let wanted = |arch: &String| {
        !matches!(arch.as_str(), "SCMP_ARCH_X86" | "SCMP_ARCH_ARM") || named.contains(arch)
    };
    Ok(NATIVE.1.iter().map(ToString::to_string).filter(wanted).collect())
}

impl Conditions {
    /// Whether each of the conditions holds for a container with `caps` on this machine.
    fn check(&self, caps: &[Capability]) -> Result<Vec<bool>, ProfileError> {
        let has = |name: &String| {
            caps.iter().any(|cap| serde_json::to_value(cap).is_ok_and(|own| own == *name))
        };
        let mut met: Vec<bool> = self.caps.iter().map(has).collect();
        met.extend(
            (!self.arches.is_empty()).then(|| self.arches.iter().any(|arch| arch == NATIVE.0)),
        );
        if !self.min_kernel.is_empty() {
            let system = nix::sys::utsname::uname().map_err(refused)?;
            met.push(version(&system.release().to_string_lossy())? >= version(&self.min_kernel)?);
        }
        Ok(met)
    }
}

fn version(text: &str) -> Result<(u32, u32), ProfileError> {
    let mut numbers = text.split(|c: char| !c.is_ascii_digit()).map_while(|part| part.parse().ok());
    numbers
        .next()
        .zip(numbers.next())
        .ok_or_else(|| refused(format!("invalid kernel version `{text}`")))
}

/// Converts a Docker rule to OCI rules. All comparisons of a rule must hold, but if two are about
/// the same argument, each comparison becomes a separate rule, as in runc.
fn oci_rules(mut rule: Rule) -> Result<Vec<Rule>, ProfileError> {
    if !rule.name.is_empty() {
        if !rule.names.is_empty() {
            return Err(refused("use either 'name' or 'names'"));
        }
        rule.names.push(rule.name.clone());
    }
    let indexes: std::collections::BTreeSet<_> = rule.args.iter().map(|arg| arg.index).collect();
    if indexes.len() == rule.args.len() {
        return Ok(vec![rule]);
    }
    let args = std::mem::take(&mut rule.args);
    // `includes` and `excludes` were evaluated already, so they are cleared to save memory in each
    // clone of the rule.
    (rule.includes, rule.excludes) = Default::default();
    Ok(args.into_iter().map(|arg| Rule { args: vec![arg], ..rule.clone() }).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_depend_on_capabilities_machine_and_kernel() {
        for (more, rules) in [
            (r#""includes":{"caps":["CAP_KILL"],"minKernel":"4.8"}"#, Some(1)),
            (r#""includes":{"caps":["CAP_KILL","CAP_BPF"]}"#, Some(0)),
            (r#""Excludes":{"caps":["CAP_KILL","CAP_BPF"]}"#, Some(0)),
            (r#""includes":{"arches":["s390x"]}"#, Some(0)),
            (r#""includes":{"minKernel":"99.0"}"#, Some(0)),
            (r#""args":[{"op":"SCMP_CMP_EQ"},{"value":1,"op":"SCMP_CMP_EQ"}]"#, Some(2)),
            (r#""args":[{"op":"SCMP_CMP_EQ"},{"index":1,"op":"SCMP_CMP_EQ"}]"#, Some(1)),
            (r#""args":[{"index":6,"op":"SCMP_CMP_EQ"}]"#, None),
            (r#""names":["read"]"#, None),
        ] {
            let rule = format!(r#"{{"name":"kill","action":"SCMP_ACT_ALLOW",{more}}}"#);
            let text = format!(r#"{{"defaultAction":"SCMP_ACT_ERRNO","syscalls":[{rule}]}}"#);
            let profile = read_profile(&text, &[Capability::Kill]).ok().flatten();
            assert_eq!(profile.map(|p| p.syscalls().iter().flatten().count()), rules, "{more}");
        }
    }
}
