//! Service settings that Swarm accepts, but that are odd or have no effect in Shoal. They produce a
//! warning.

use super::service_networks::NamedNetwork;
use shoal_model::network::{ENDPOINT_INTERFACE_NAME, is_alias};
use shoal_model::spec::{FailureAction, NodeNetwork};
use shoal_model::{ContainerSpec, ServiceMode, ServiceSpec, TaskSpec};

/// The log drivers that Docker has without a plugin, and Shoal lacks.
const CLOUD_LOG_DRIVERS: [&str; 3] = ["awslogs", "gcplogs", "splunk"];
/// A ratio of 1, in thousandths.
const ALL_TASKS: u32 = 1_000;
const PERMISSION_BITS: u32 = 0o777;

/// Replaces values that the managers and nodes would reject with the values that Swarm would
/// effectively use. Returns the warnings.
pub(super) fn settle(spec: &mut ServiceSpec, networks: &mut [NamedNetwork]) -> Vec<String> {
    let mut warnings = Vec::from_iter(spec.task.restart.unreachable_limit());
    let mut warn = |text: &str| warnings.push(text.to_owned());
    if spec.mode == ServiceMode::Global && spec.task.placement.max_replicas_per_node > 1 {
        warn(
            "the limit of replicas per node has no effect: a global service has one task per node",
        );
    }
    let update = &spec.update;
    if update.failure_action == FailureAction::Rollback && update.max_failure_permille == ALL_TASKS
    {
        warn("an update is never rolled back: a failure ratio of 1 tolerates every failure");
    }
    if spec.rollback.failure_action == FailureAction::Rollback {
        warn("a rollback can't be rolled back: it pauses if it fails");
        spec.rollback.failure_action = FailureAction::Pause;
    }
    if spec.labels.remove("").or(spec.task.container.labels.remove("")).is_some() {
        warn("a label without a name was ignored");
    }
    task(&mut spec.task, &mut warn);
    networks.iter_mut().for_each(|other| network(other, &mut warn));
    warnings
}

fn task(spec: &mut TaskSpec, warn: &mut dyn FnMut(&str)) {
    spec.resources.pids_limit = spec.resources.pids_limit.max(0);
    if let Some(log) =
        spec.log_driver.take_if(|driver| CLOUD_LOG_DRIVERS.contains(&driver.name.as_str()))
    {
        warn(&format!("there is no log driver `{}`: the default of each node is used", log.name));
    }
    // An unset variable in a stack file leaves incomplete entries in the hosts and DNS settings.
    // Those entries are dropped with a warning.
    let ContainerSpec { hosts, dns, .. } = &mut spec.container;
    let lists =
        [(hosts, 2), (&mut dns.nameservers, 1), (&mut dns.search, 1), (&mut dns.options, 1)];
    for (list, words_min) in lists {
        if list.extract_if(.., |it| it.split_whitespace().count() < words_min).count() > 0 {
            warn("an incomplete entry in the hosts or DNS settings was ignored");
        }
    }
    for used in spec.container.secrets.iter_mut().filter(|secret| secret.mode > PERMISSION_BITS) {
        let kind = used.kind;
        let name = used.name.escape_debug();
        let given = used.mode;
        used.mode &= PERMISSION_BITS;
        warn(&format!(
            "{kind} `{name}` gets the mode 0{:o}, because {given} was read as a decimal number: \
             write an octal mode with a leading zero",
            used.mode
        ));
    }
}

fn network(network: &mut NamedNetwork, warn: &mut dyn FnMut(&str)) {
    let NamedNetwork { target, aliases, options } = network;
    if NodeNetwork::named(target).is_some() && !(aliases.is_empty() && options.is_empty()) {
        warn(&format!("aliases and options have no effect in the network `{target}`"));
        (*aliases, *options) = Default::default();
    }
    for alias in aliases.extract_if(.., |alias| !is_alias(alias)) {
        warn(&format!(
            "the alias `{:.80}` has no effect: it is not a DNS name",
            alias.escape_debug().to_string()
        ));
    }
    if options.remove(ENDPOINT_INTERFACE_NAME).is_some() {
        warn(&format!(
            "`{ENDPOINT_INTERFACE_NAME}` has no effect: the node names the interfaces of a task"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::spec::LogDriver;

    #[test]
    fn what_swarm_runs_is_kept_or_replaced_with_a_warning() {
        let mut spec = ServiceSpec::default();
        let mut networks = Vec::new();
        assert_eq!(settle(&mut spec, &mut networks), [""; 0]);
        spec.mode = ServiceMode::Global;
        spec.task.placement.max_replicas_per_node = 2;
        spec.task.restart.max_attempts = Some(1_001);
        spec.task.log_driver = Some(LogDriver { name: "awslogs".into(), options: [].into() });
        spec.update.failure_action = FailureAction::Rollback;
        spec.update.max_failure_permille = ALL_TASKS;
        spec.rollback.failure_action = FailureAction::Rollback;
        for target in ["host", "own"] {
            let aliases = vec!["a".to_owned(), "*.b".to_owned()];
            networks.push(NamedNetwork { target: target.into(), aliases, options: [].into() });
        }
        assert_eq!(settle(&mut spec, &mut networks).len(), 7);
        assert_eq!(
            (spec.rollback.failure_action, spec.task.log_driver),
            (FailureAction::Pause, None)
        );
        assert!(networks[0].aliases.is_empty() && networks[1].aliases == ["a"]);
    }
}
