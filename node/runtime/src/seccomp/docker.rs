//! Profiles in Docker's format: OCI's, with rules that depend on capabilities, architecture and kernel.

use super::compile::compile;
use oci_spec::runtime::{Capability, LinuxSeccomp};
use serde_json::{Value, json};

/// This machine's name in `arches`, and the instruction sets that it runs.
const NATIVE: (&str, &[&str]) = if cfg!(target_arch = "x86_64") {
    ("amd64", &["SCMP_ARCH_X86_64", "SCMP_ARCH_X86", "SCMP_ARCH_X32"])
} else {
    ("arm64", &["SCMP_ARCH_AARCH64"])
};

/// Why a text is not a usable profile.
#[derive(Debug, thiserror::Error)]
#[error("Decoding seccomp profile failed: {0}")]
pub struct ProfileError(String);

fn refused(reason: impl ToString) -> ProfileError {
    ProfileError(reason.to_string())
}

/// The filter that `text` describes for a container with `caps` on this machine. An empty profile has none.
///
/// # Errors
/// When it is malformed, or needs something that the compiler lacks.
pub fn read_profile(text: &str, caps: &[Capability]) -> Result<Option<LinuxSeccomp>, ProfileError> {
    let given: Value = serde_json::from_slice(text.as_bytes()).map_err(refused)?;
    if given == json!({}) {
        return Ok(None);
    }
    let mut rules = Vec::new();
    for rule in list(&given, "syscalls")? {
        if applies(rule, caps)? {
            rules.extend(oci_rules(rule)?);
        }
    }
    let mut oci = pick(&given, &["defaultAction", "defaultErrnoRet", "flags", "listenerPath"]);
    oci["architectures"] = json!(architectures(&given)?);
    oci["syscalls"] = rules.into();
    let profile = serde_json::from_slice(oci.to_string().as_bytes()).map_err(refused)?;
    compile(&profile).map_err(refused)?;
    Ok(Some(profile))
}

/// Keys match in any case, as in Docker: a rule must not get lost over its spelling.
fn field<'a>(object: &'a Value, name: &str) -> &'a Value {
    let mut fields = object.as_object().into_iter().flatten();
    fields.find(|(key, _)| key.eq_ignore_ascii_case(name)).map_or(&Value::Null, |(_, value)| value)
}

fn list<'a>(object: &'a Value, name: &str) -> Result<&'a [Value], ProfileError> {
    match field(object, name) {
        Value::Null => Ok(&[]),
        Value::Array(items) => Ok(items),
        _ => Err(refused(format!("`{name}` must be a list"))),
    }
}

fn pick(object: &Value, names: &[&str]) -> Value {
    let fields = names.iter().map(|name| (*name, field(object, name).clone()));
    fields.filter(|(_, value)| !value.is_null() && value != "").collect()
}

fn architectures(profile: &Value) -> Result<Vec<&'static str>, ProfileError> {
    let mut named = list(profile, "architectures")?;
    let map = list(profile, "archMap")?;
    if !named.is_empty() && !map.is_empty() {
        return Err(refused("use either 'architectures' or 'archMap'"));
    }
    if let Some(entry) = map.iter().find(|entry| field(entry, "architecture") == NATIVE.1[0]) {
        named = list(entry, "subArchitectures")?;
    }
    // Calls of an unnamed architecture kill the process. Those of x32 look native, and would pass a list of denials.
    let wanted = |arch: &&str| *arch != "SCMP_ARCH_X86" || named.iter().any(|name| name == arch);
    Ok(NATIVE.1.iter().copied().filter(wanted).collect())
}

fn applies(rule: &Value, caps: &[Capability]) -> Result<bool, ProfileError> {
    let conditions = |name: &str| {
        let filter = field(rule, name);
        let has = |name: &Value| caps.iter().any(|cap| json!(cap) == *name);
        let mut met: Vec<bool> = list(filter, "caps")?.iter().map(has).collect();
        let arches = list(filter, "arches")?;
        met.extend((!arches.is_empty()).then(|| arches.iter().any(|arch| arch == NATIVE.0)));
        if let Some(least) = field(filter, "minKernel").as_str().filter(|text| !text.is_empty()) {
            let system = nix::sys::utsname::uname().map_err(refused)?;
            met.push(version(&system.release().to_string_lossy())? >= version(least)?);
        }
        Ok::<_, ProfileError>(met)
    };
    Ok(!conditions("includes")?.contains(&false) && !conditions("excludes")?.contains(&true))
}

fn version(text: &str) -> Result<(u32, u32), ProfileError> {
    let mut numbers = text.split(|c: char| !c.is_ascii_digit()).map_while(|part| part.parse().ok());
    numbers
        .next()
        .zip(numbers.next())
        .ok_or_else(|| refused(format!("invalid kernel version `{text}`")))
}

/// Comparisons must all hold. If two are about one argument, each is a rule of its own, as in runc.
fn oci_rules(rule: &Value) -> Result<Vec<Value>, ProfileError> {
    let mut names = list(rule, "names")?.to_vec();
    if let Some(name) = field(rule, "name").as_str().filter(|name| !name.is_empty()) {
        if !names.is_empty() {
            return Err(refused("use either 'name' or 'names'"));
        }
        names.push(name.into());
    }
    let mut args: Vec<Value> = Vec::new();
    let mut alternatives = false;
    for given in list(rule, "args")? {
        let mut arg = pick(given, &["index", "value", "valueTwo", "op"]);
        for name in ["index", "value"] {
            if arg[name].is_null() {
                arg[name] = 0.into();
            }
        }
        alternatives |= args.iter().any(|other| other["index"] == arg["index"]);
        args.push(arg);
    }
    let with = |args: &[Value]| {
        let mut oci = pick(rule, &["action", "errnoRet"]);
        oci["names"] = names.clone().into();
        oci["args"] = args.into();
        oci
    };
    Ok(if alternatives { args.chunks(1).map(with).collect() } else { vec![with(&args)] })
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
