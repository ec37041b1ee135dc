//! The daemon settings that provide defaults for containers.

use super::setting::{
    Outcome, Setting, ValueError, either, list, many, map, one, pair, parse, push, set, switch,
};
use crate::options::DaemonOptions;
use serde_json::Value;
use shoal_model::spec::Ulimit;
use shoal_model::spec::container::Rlimit;

pub(super) const TABLE: &[Setting] = &[
    one("cgroup-parent")
        .does("Parent cgroup of containers", |o, v| set(&mut o.engine.cgroup_parent, v)),
    many("default-ulimit", "default-ulimits")
        .spelled(ulimits)
        .does("Default ulimit: NAME=SOFT[:HARD]", ulimit),
    one("default-shm-size").reloads().does("Default size of /dev/shm", shm_size),
    one("default-ipc-mode").reloads().does("private or shareable", |o, v| {
        either(&mut o.engine.containers.ipc_shareable, ["private", "shareable"], v)
    }),
    one("default-cgroupns-mode").reloads().does("private or host", |o, v| {
        either(&mut o.engine.containers.cgroupns_host, ["private", "host"], v)
    }),
    switch("no-new-privileges").does("Set no-new-privileges by default", |o, v| {
        set(&mut o.engine.containers.no_new_privileges, v)
    }),
    one("seccomp-profile")
        .does("Default seccomp profile: a file, builtin or unconfined", |o, v| {
            set(&mut o.engine.containers.seccomp_profile, v)
        }),
    switch("init").does("Run an init by default", |o, v| set(&mut o.engine.containers.init, v)),
    one("userns-remap").does("Use the subordinate ids of USER[:GROUP], or `default`", |o, v| {
        set(&mut o.engine.containers.userns_remap, v)
    }),
    many("cdi-spec-dir", "cdi-spec-dirs")
        .spelled(cdi_dirs)
        .does("Directory of CDI specifications", cdi_dir),
    one("cpu-rt-period").does("Real-time period of all containers, in microseconds", |o, v| {
        set(&mut o.engine.containers.cpu_rt_period_us, v)
    }),
    one("cpu-rt-runtime").does("Real-time budget of all containers, in microseconds", |o, v| {
        set(&mut o.engine.containers.cpu_rt_runtime_us, v)
    }),
    many("storage-opt", "storage-opts").does("Storage option: overlay2.size=SIZE", |o, v| {
        push(&mut o.engine.containers.storage_opts, v)
    }),
    map("feature", "features")
        .does("cdi=false, or buildkit=false; other features have no effect", feature),
];

fn ulimits(value: &Value) -> Result<Vec<String>, ValueError> {
    let spell = |(name, limits): (&String, &Value)| {
        let limits = limits.as_object()?;
        let limit =
            |name| limits.iter().find(|(key, _)| key.eq_ignore_ascii_case(name))?.1.as_i64();
        Some(format!("{name}={}:{}", limit("Soft")?, limit("Hard")?))
    };
    let all = value.as_object().and_then(|all| all.iter().map(spell).collect());
    all.ok_or(ValueError::Expected("an object with the numbers `Soft` and `Hard` for each name"))
}

fn ulimit(options: &mut DaemonOptions, text: &str) -> Outcome {
    let (name, limits) = pair(text)?;
    let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
    let ulimit = Ulimit { name: name.into(), soft: parse(soft)?, hard: parse(hard)? };
    Rlimit::try_from(&ulimit).map_err(ValueError::invalid)?;
    options.engine.containers.ulimits.retain(|old| old.name != name);
    options.engine.containers.ulimits.push(ulimit);
    Ok(())
}

fn shm_size(options: &mut DaemonOptions, text: &str) -> Outcome {
    let bytes = shoal_units::parse_size(text).ok_or(ValueError::Expected("a size such as 64m"))?;
    options.engine.containers.shm_size_bytes = bytes.cast_signed();
    Ok(())
}

/// Parses the list of CDI directories. An empty list becomes a single empty string, so that it is
/// not mistaken for an unset option.
fn cdi_dirs(value: &Value) -> Result<Vec<String>, ValueError> {
    list(value).map(|dirs| if dirs.is_empty() { vec![String::new()] } else { dirs })
}

fn cdi_dir(options: &mut DaemonOptions, text: &str) -> Outcome {
    let dirs = options.engine.containers.cdi_spec_dirs.get_or_insert_default();
    if text.is_empty() { Ok(()) } else { push(dirs, text) }
}

fn feature(options: &mut DaemonOptions, text: &str) -> Outcome {
    let (name, on) = text.split_once('=').unwrap_or((text, "true"));
    options.features.insert(name.into(), parse(on)?);
    Ok(())
}
