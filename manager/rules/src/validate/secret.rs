//! Secrets and configs, and the references of services to them. No refusal quotes data.

use super::{Invalid, ensure, labels, list_bound, no_nul};
use crate::task::expansion::{FileValues, TEMPLATED_FILES_BYTES_MAX, task_count};
use shoal_model::ingress::certificate::{CertificateSource, SECRET_LABEL};
use shoal_model::secret::{
    OnChange, SecretKind, SecretRef, SecretSpec, TASK_FILES_BYTES_MAX, TASK_VARIABLES_BYTES_MAX,
    variable_value,
};
use shoal_model::service::template;
use shoal_model::spec::container::Signal;
use shoal_model::{ContainerSpec, Secret, ServiceSpec};
use shoal_store::State;
use shoal_transport::ca::site::Site;
use std::borrow::Cow;
use std::collections::BTreeSet;

const FIELD: &str = "TaskTemplate.ContainerSpec";
const VARIABLES_FIELD: &str = "Shoal.SecretEnv";
const NAME_CHARS_MAX: usize = 64;
const VARIABLE_CHARS_MAX: usize = 255;

pub(crate) fn secret(spec: &SecretSpec, data: &[u8]) -> Result<(), Invalid> {
    let SecretSpec { kind, name, .. } = spec;
    let is_edge = |letter: char| letter.is_ascii_alphanumeric();
    let well_formed = name.chars().all(|letter| is_edge(letter) || "-_.".contains(letter))
        && name.starts_with(is_edge)
        && name.ends_with(is_edge);
    ensure(well_formed && name.len() <= NAME_CHARS_MAX, "Name", || {
        format!(
            "`{}` is an invalid name for a {kind}: use at most {NAME_CHARS_MAX} letters, digits, `-`, `_` and `.`, \
             beginning and ending with a letter or digit",
            name.escape_debug()
        )
    })?;
    labels("Labels", &spec.labels)?;
    if let OnChange::Signal(name) = &spec.on_change {
        name.parse::<Signal>().map_err(|err| Invalid::new(OnChange::LABEL, err.to_string()))?;
    }
    ensure((1..kind.bytes_max()).contains(&data.len()), "Data", || {
        format!("{kind} data must be larger than 0 and less than {} bytes", kind.bytes_max())
    })?;
    if spec.labels.contains_key(SECRET_LABEL) {
        ensure(*kind == SecretKind::Secret, SECRET_LABEL, || {
            "the data of a config is visible to users with read access: put the certificate and \
             its key in a secret"
                .to_owned()
        })?;
        Site::from_bundle(data, CertificateSource::Secret(name.clone())).map_err(|why| {
            Invalid::new(
                "Data",
                format!("secret `{name}` has the label `{SECRET_LABEL}`, but {why}"),
            )
        })?;
    }
    if spec.templated {
        template::check_file(data).map_err(|why| Invalid::new("Data", why))?;
    }
    Ok(())
}

/// Checks that each file has a target path of its own, and each variable a name of its own.
pub(super) fn targets(spec: &ContainerSpec) -> Result<(), Invalid> {
    list_bound(&format!("{FIELD}.Secrets"), &spec.secrets)?;
    let mut taken: BTreeSet<_> = spec
        .mounts
        .iter()
        .map(|mount| &mount.target)
        .chain(spec.image_mounts.iter().map(|mount| &mount.target))
        .map(|target| SecretKind::Config.path_of(target))
        .collect();
    variables(spec)?;
    for used in spec.secrets.iter().filter(|used| !used.is_variable) {
        let field = format!("{FIELD}.{}s.File", used.kind.field());
        let target = &used.target;
        no_nul(&field, target)?;
        let is_file = !matches!(target.rsplit('/').next(), Some("" | "."));
        ensure(is_file && target.split('/').all(|part| part != ".."), &field, || {
            format!("`{}`: use the name or path of a file, without `..`", target.escape_debug())
        })?;
        ensure(used.mode <= 0o777, &field, || {
            format!("mode {:#o}: use permission bits only, such as 0440", used.mode)
        })?;
        ensure(taken.insert(used.path()), &field, || {
            format!("`{}` has a conflicting target: `{}` is used twice", used.name, used.path())
        })?;
    }
    Ok(())
}

fn variables(spec: &ContainerSpec) -> Result<(), Invalid> {
    let plain: BTreeSet<_> = spec.env.iter().filter_map(|entry| entry.split('=').next()).collect();
    for used in spec.secrets.iter().filter(|used| used.is_variable) {
        let variable = used.target.as_str();
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "_.-".contains(letter);
        let is_name = (1..=VARIABLE_CHARS_MAX).contains(&variable.len());
        ensure(is_name && variable.chars().all(is_allowed), VARIABLES_FIELD, || {
            format!(
                "`{}` is an invalid name for a variable: use 1 to {VARIABLE_CHARS_MAX} letters, digits, `_`, `.` and `-`",
                variable.escape_debug()
            )
        })?;
        ensure(!plain.contains(variable), VARIABLES_FIELD, || {
            format!(
                "`{variable}` is also set as a plain variable: remove the plain variable with \
                 `--env-rm {variable}`, or from `environment` and `env_file` in a stack"
            )
        })?;
    }
    Ok(())
}

/// Checks that the variable can hold `data`, beside the `earlier_bytes` of the service's other
/// variables.
fn variable_data(
    service: &str,
    used: &SecretRef,
    data: &[u8],
    earlier_bytes: usize,
) -> Result<(), Invalid> {
    let place = format!("secret `{}` as `{}` in service `{service}`", used.name, used.target);
    let value = variable_value(data)
        .map_err(|why| Invalid::new(VARIABLES_FIELD, format!("{place}: {why}")))?;
    ensure(earlier_bytes + value.len() <= TASK_VARIABLES_BYTES_MAX, VARIABLES_FIELD, || {
        format!(
            "{place}: the variables from secrets exceed {TASK_VARIABLES_BYTES_MAX} bytes in \
             total: mount some as files"
        )
    })
}

/// Checks that the service's tasks could get their files with the newest revision of `changed`.
pub(crate) fn task_files(
    state: &State,
    spec: &ServiceSpec,
    changed: Option<&Secret>,
) -> Result<(), Invalid> {
    if let Some(used) = state.missing_secret(spec) {
        if used.is_variable {
            let problem = format!("secret not found: {} (for `{}`)", used.name, used.target);
            return Err(Invalid::new(VARIABLES_FIELD, problem));
        }
        let problem = format!("{} not found: {} (id {})", used.kind, used.name, used.id);
        return Err(Invalid::new(format!("{FIELD}.{}s", used.kind.field()), problem));
    }
    let container = &spec.task.container;
    let name = &spec.name;
    let data_of = |used: &SecretRef| {
        let newer = changed.filter(|secret| secret.id == used.id).map(|secret| &secret.newest);
        Some(newer.unwrap_or(state.secret(used.id)?.revision(used.revision)).data.0.as_slice())
    };
    let values = FileValues::new(container, data_of);
    let longest = |it: template::Placeholder<'_>| Some(it.longest(spec));
    let count = task_count(state, spec);
    let mut bytes = 0;
    let mut templated_bytes = 0;
    let mut variable_bytes = 0;
    for used in &container.secrets {
        let Some((secret, data)) = state.secret(used.id).zip(data_of(used)) else { continue };
        let mut content = Cow::Borrowed(data);
        if secret.spec.templated {
            let filled =
                values.fill((used.kind, data), &spec.labels, longest, &mut templated_bytes);
            let filled = filled.map_err(|why| {
                let place = format!("{} `{}` in service `{name}`", used.kind, used.name);
                Invalid::new(FIELD, format!("{place}: {why}"))
            })?;
            content = Cow::Owned(filled);
        }
        if used.is_variable {
            variable_data(name, used, &content, variable_bytes)?;
            variable_bytes += content.len();
        }
        bytes += data.len().max(content.len());
        ensure(bytes <= TASK_FILES_BYTES_MAX, FIELD, || {
            format!(
                "the secrets and configs of `{name}` exceed {TASK_FILES_BYTES_MAX} bytes: use a \
                 volume"
            )
        })?;
        // A service without tasks is counted as having one task, because this check also evaluates
        // its templates.
        ensure(
            templated_bytes.saturating_mul(count.max(1)) <= TEMPLATED_FILES_BYTES_MAX,
            FIELD,
            || {
                format!(
                    "the templated secrets and configs of the {count} tasks of `{name}` exceed \
                     {TEMPLATED_FILES_BYTES_MAX} bytes: move the large parts into files that are \
                     not templates"
                )
            },
        )?;
    }
    Ok(())
}
