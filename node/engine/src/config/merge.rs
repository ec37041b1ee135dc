//! Merges the user's configuration with the image's, by Docker's rules.

use crate::config::{ContainerConfig, ContainerPort};
use crate::error::{EngineError, Result};
use shoal_image::Image;
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::spec::Healthcheck;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The label prefixes that a stack's task does not inherit from its image.
const RESERVED_LABELS: [&str; 3] = ["com.docker.", "shoal.", "traefik."];

/// The program and its arguments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Command {
    pub(crate) path: String,
    pub(crate) args: Vec<String>,
}

/// Fills in the settings that the user omitted.
pub(crate) fn merge(config: &mut ContainerConfig, image: &Image) -> Result<()> {
    if let Some(from) = image.config.config() {
        fill(&mut config.user, from.user().as_deref());
        fill(&mut config.working_dir, from.working_dir().as_deref());
        fill(&mut config.stop_signal, from.stop_signal().as_deref());
        config.exposed_ports.extend(exposed_ports(image)?);
        merge_env(&mut config.env, from.env().as_deref().unwrap_or_default());
        merge_labels(config, from.labels().iter().flatten());
        if config.entrypoint.as_ref().is_none_or(Vec::is_empty) {
            if config.cmd.as_ref().is_none_or(Vec::is_empty) {
                config.cmd = from.cmd().clone();
            }
            if config.entrypoint.is_none() {
                config.entrypoint = from.entrypoint().clone();
            }
        }
        config.volumes.extend(from.volumes().iter().flatten().cloned());
    }
    if !config.host.publish_exposed_only {
        config.exposed_ports.extend(config.host.port_bindings.keys().copied());
    }
    merge_health(config, image);
    if config.entrypoint.as_ref().is_some_and(|words| words.len() == 1 && words[0].is_empty()) {
        // The entrypoint is set to an empty list. With `None`, a container created from these
        // settings would inherit the image's entrypoint again.
        config.entrypoint = Some(Vec::new());
    }
    let dir: PathBuf = Path::new(&config.working_dir).components().collect();
    config.working_dir = dir.to_string_lossy().into_owned();
    Ok(())
}

/// The ports that the image exposes.
pub(crate) fn exposed_ports(image: &Image) -> Result<BTreeSet<ContainerPort>> {
    let ports = image.config.config().iter().flat_map(|from| from.exposed_ports().iter().flatten());
    ports.map(|port| port.parse()).collect()
}

/// The command line of a merged configuration.
pub(crate) fn command(config: &ContainerConfig) -> Result<Command> {
    let entrypoint = config.entrypoint.iter().flatten();
    let mut words = entrypoint.chain(config.cmd.iter().flatten()).cloned();
    match words.next() {
        Some(path) => Ok(Command { path, args: words.collect() }),
        None => Err(EngineError::invalid("command", "no command specified")),
    }
}

/// Adds the image's labels. A stack's task inherits none of the `RESERVED_LABELS`, because the user
/// who chooses its image may not be allowed to set the labels that Shoal, Docker's tools or Traefik
/// act on.
fn merge_labels<'a>(
    config: &mut ContainerConfig,
    from: impl Iterator<Item = (&'a String, &'a String)>,
) {
    let is_of_stack = config.owner.task().is_some() && config.labels.contains_key(STACK_LABEL);
    for (key, value) in from {
        let lower = key.to_ascii_lowercase();
        if !is_of_stack || !RESERVED_LABELS.iter().any(|start| lower.starts_with(start)) {
            config.labels.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
}

fn fill(own: &mut String, from: Option<&str>) {
    if own.is_empty()
        && let Some(from) = from
    {
        from.clone_into(own);
    }
}

fn key(entry: &str) -> &str {
    entry.split_once('=').map_or(entry, |(key, _)| key)
}

fn merge_env(own: &mut Vec<String>, from: &[String]) {
    let known: std::collections::BTreeSet<_> = own.iter().map(|ours| key(ours)).collect();
    let missing: Vec<_> = from.iter().filter(|it| !known.contains(key(it))).cloned().collect();
    own.extend(missing);
}

fn merge_health(config: &mut ContainerConfig, image: &Image) {
    let Some(from) = &image.docker.healthcheck else {
        return;
    };
    let ns = |value: i64| u64::try_from(value).unwrap_or(0);
    let from = Healthcheck {
        test: from.test.clone(),
        interval_ns: ns(from.interval),
        timeout_ns: ns(from.timeout),
        retries: ns(from.retries),
        start_period_ns: ns(from.start_period),
        start_interval_ns: ns(from.start_interval),
    };
    let Some(own) = &mut config.healthcheck else {
        config.healthcheck = Some(from);
        return;
    };
    if own.test.is_empty() {
        own.test = from.test;
    }
    for (own, from) in [
        (&mut own.interval_ns, from.interval_ns),
        (&mut own.timeout_ns, from.timeout_ns),
        (&mut own.retries, from.retries),
        (&mut own.start_period_ns, from.start_period_ns),
        (&mut own.start_interval_ns, from.start_interval_ns),
    ] {
        if *own == 0 {
            *own = from;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn strings(words: &[&str]) -> Vec<String> {
        words.iter().map(|word| (*word).to_owned()).collect()
    }

    #[test]
    fn the_users_variables_win_and_bare_keys_stay() {
        let mut own = strings(&["A=1", "B"]);
        merge_env(&mut own, &strings(&["A=9", "B=2", "C=3"]));
        assert_eq!(own, ["A=1", "B", "C=3"]);
    }

    #[test]
    fn a_task_of_a_stack_takes_no_reserved_label_from_its_image() {
        let keys = strings(&["Traefik.enable", "com.docker.compose.project", "version"]);
        let merged = |owner| {
            let labels = [(STACK_LABEL.to_owned(), "shop".to_owned())].into();
            let mut config = ContainerConfig { labels, owner, ..ContainerConfig::default() };
            merge_labels(&mut config, keys.iter().zip(&keys));
            config.labels.into_keys().collect::<Vec<_>>()
        };
        let task = crate::Owner::Task(shoal_model::TaskId::from_bits(1));
        assert_eq!(merged(task), [STACK_LABEL, "version"]);
        assert_eq!(merged(crate::Owner::User).len(), 4);
    }

    #[test]
    fn command_is_entrypoint_then_arguments() {
        let mut config = ContainerConfig {
            entrypoint: Some(strings(&["/e", "x"])),
            cmd: Some(strings(&["y"])),
            ..ContainerConfig::default()
        };
        let found = command(&config).unwrap();
        assert_eq!((found.path.as_str(), found.args), ("/e", strings(&["x", "y"])));
        config.entrypoint = None;
        config.cmd = None;
        assert!(command(&config).is_err());
    }
}
