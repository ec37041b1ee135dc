//! Refuses a deployment in which an unset variable would replace a value of a running service, as
//! when a literal password becomes `${PASSWORD}`. Only the files show where a variable is used.

use crate::client::Client;
use crate::error::{CliError, Result};
use shoal_compose::{Blank, BlankPlace, Stack};
use shoal_wire::docker::service::{Service, ServiceSpec};
use shoal_wire::v1::variables::{COMPARE_SECRETS, SecretFingerprints};

/// Fails if an unset variable would erase a value of a running service. `present` lists the
/// cluster's services. The error never contains a value.
pub(super) async fn check(
    client: &Client,
    stack: &Stack,
    blanks: &[Blank],
    present: &[Service],
) -> Result<()> {
    let mut lines = Vec::new();
    for Blank { variable, place } in blanks {
        let what = match place {
            BlankPlace::Service(name, path) => {
                let old = present.iter().find(|service| service.spec.name == *name);
                let new = stack.services.iter().find(|service| service.name == *name);
                let texts = old
                    .zip(new)
                    .map(|(old, new)| [&old.spec, &new.spec].map(|it| setting(it, path)));
                let is_lost = texts.is_some_and(|[old, new]| is_erased(&old, &new));
                is_lost.then(|| format!("`{}` of service `{name}`", path.join(".")))
            }
            BlankPlace::Secret { name, fingerprint } => {
                let request =
                    SecretFingerprints { secrets: [(name.clone(), fingerprint.clone())].into() };
                let differing =
                    client.v1(&COMPARE_SECRETS, &[&stack.name]).body(&request).send().await?;
                (!differing.is_empty()).then(|| format!("secret `{name}`"))
            }
        };
        lines.extend(what.map(|what| {
            format!(
                "{what} would lose a value, because the variable {variable} is not set: set it in \
                 `.env`, or write `${{{variable}:-}}` if it may be empty"
            )
        }));
    }
    lines.dedup();
    if lines.is_empty() {
        return Ok(());
    }
    Err(CliError::Refused(format!("{}\nNothing was changed.", lines.join("\n"))))
}

/// Returns the value of an environment variable or of the command line in `spec`. `path` lists its
/// keys in a Compose file.
fn setting(spec: &ServiceSpec, path: &[String]) -> String {
    let container = &spec.task_template.container_spec;
    match path {
        [section, name] if section == "environment" => {
            let mut pairs = container.env.iter().filter_map(|line| line.split_once('='));
            pairs
                .find(|(own, _)| own == name)
                .map(|(_, value)| value.to_owned())
                .unwrap_or_default()
        }
        [key] if key == "command" || key == "entrypoint" => {
            container.command.iter().chain(&container.args).map(String::as_str).collect()
        }
        _ => String::new(),
    }
}

/// Whether `new` is `old` with some of it taken out. Any other change is an ordinary edit.
fn is_erased(old: &str, new: &str) -> bool {
    let mut rest = old.chars();
    new.len() < old.len() && new.chars().all(|letter| rest.any(|own| own == letter))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_text_that_has_lost_a_part_is_erased() {
        assert!(is_erased("hunter2", "") && is_erased("pg://u:hunter2@db", "pg://u:@db"));
        assert!(!is_erased("-a", "-a ") && !is_erased("-a -b ", "-c ") && !is_erased("", ""));
    }
}
