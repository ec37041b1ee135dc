//! Under Compose all containers run on one host. This module requests co-location where an
//! application would notice the difference, unless the file says where its tasks run. The leader
//! computes the groups.

use crate::node::Node;
use crate::stack::{Service, Stack};
use shoal_model::stack::Dialect;
use shoal_model::storage::uploaded_mount::repository_of;
use shoal_model::volume::sharing;
use shoal_wire::docker::mount::{Mount, MountType};
use shoal_wire::docker::service::ServiceSpec;
use shoal_wire::docker::settings::{Rebalance, Together};
use shoal_wire::docker::volume_policy::Protection;
use shoal_wire::v1::stack::StackBasis;
use std::collections::BTreeMap;

const WAY_OVER: &str = "`x-dialect: compose` at the top of the file";

/// Gives each service that does not set `together` the value that Compose's defaults imply.
pub(crate) fn settle(services: &mut [(&Node, Service)], basis: &StackBasis) {
    let user = host_user(services);
    // A stack that is already spread over several nodes only gets a warning, because moving its
    // running tasks to one node would lose the files that are in no named volume.
    if let Some(node) = user.filter(|_| basis.spread) {
        warn_of_host(node);
    }
    let mut users = BTreeMap::<String, usize>::new();
    for mount in services.iter().flat_map(|it| mounts(&it.1.spec)).filter(|it| is_local_volume(it))
    {
        *users.entry(mount.source.clone()).or_default() += 1;
    }
    for (_, Service { spec, .. }) in services {
        let shares_volume = mounts(spec).iter().any(|it| users.get(&it.source) > Some(&1));
        let is_spread = spreads_itself(spec) && !(shares_volume && has_idle_limit(spec));
        let has_data =
            mounts(spec).iter().any(|it| is_one_volume(it) || is_bind(it) || is_project_files(it));
        let implied = if user.is_some() && !basis.spread {
            Some(Together::Stack)
        } else {
            (has_data && !is_spread).then_some(Together::Data)
        };
        spec.shoal.together = spec.shoal.together.or(implied);
        basis.many_writers.iter().for_each(|volume| allow_writers(spec, volume));
    }
}

/// Warns where a stack with Swarm's defaults does not behave as under Compose.
pub(crate) fn warn_of_differences(services: &[(&Node, Service)]) {
    host_user(services).into_iter().for_each(warn_of_host);
    for (node, Service { spec, .. }) in services {
        let is_silent = spec.shoal.together.is_none() && !spreads_itself(spec);
        let volume = mounts(spec).iter().find(|mount| is_local_volume(mount));
        if let Some(mount) = volume.filter(|_| is_silent && has_several_tasks(spec)) {
            node.warn(format!(
                "its replicas get a separate volume `{}` on each node: to make them share one \
                 volume, add {WAY_OVER}",
                mount.source
            ));
        }
    }
}

impl Stack {
    /// Returns the volumes that several replicas would write, and that the user has not declared
    /// safe or unsafe for that. Each maps to the name of one such service. The leader rejects these
    /// volumes.
    pub fn unconfirmed_volumes(&self) -> BTreeMap<String, String> {
        let mut found = BTreeMap::new();
        for Service { name, spec, .. } in &self.services {
            let is_open = |mount: &&Mount| {
                let policy = spec.shoal.volumes.get(&mount.source);
                !mount.read_only
                    && is_local_volume(mount)
                    && policy
                        .is_none_or(|it| !it.one_writer && !it.off.contains(&Protection::OneWriter))
            };
            let is_together = spec.shoal.together.unwrap_or_default() != Together::Off;
            // Only volumes under Compose's defaults are listed, because with Swarm's defaults the
            // user's answer is not stored.
            if self.dialect == Dialect::Compose && is_together && has_several_tasks(spec) {
                let open = mounts(spec).iter().filter(is_open);
                found.extend(open.map(|mount| (mount.source.clone(), name.clone())));
            }
        }
        found
    }

    /// Allows several writers on the volume, as `x-one-writer: false` in its definition would.
    pub fn allow_writers(&mut self, volume: &str) {
        self.services.iter_mut().for_each(|service| allow_writers(&mut service.spec, volume));
    }
}

fn allow_writers(spec: &mut ServiceSpec, volume: &str) {
    if mounts(spec).iter().any(|mount| is_one_volume(mount) && mount.source == volume) {
        let policy = spec.shoal.volumes.entry(volume.to_owned()).or_default();
        if !policy.one_writer {
            policy.off.insert(Protection::OneWriter);
        }
    }
}

/// Finds a service that reaches the others through their host, using Docker's socket or the host's
/// network. Also returns `None` if the file was written for a cluster.
fn host_user<'a>(services: &[(&'a Node, Service)]) -> Option<&'a Node> {
    if services.len() < 2
        || services.iter().any(|(node, service)| names_placement(node, &service.spec))
    {
        return None;
    }
    let is_socket = |mount: &Mount| is_bind(mount) && mount.source.ends_with("/docker.sock");
    let user = services.iter().find(|(node, service)| {
        mounts(&service.spec).iter().any(is_socket) || node.text_at("network_mode") == Some("host")
    });
    user.map(|(node, _)| *node)
}

fn warn_of_host(service: &Node) {
    service.warn(
        "through the Docker socket or the host network, this service sees only the tasks of its \
         own node: to run them all on one node, set `x-together: stack` on this service and on \
         the services that it must see",
    );
}

/// Whether the file says anything about the number or the placement of the service's tasks. The
/// mode `replicated-job` does not count, because `depends_on` can imply it.
fn names_placement(service: &Node, spec: &ServiceSpec) -> bool {
    let deploy = service.get("deploy");
    let settings = &spec.shoal;
    ["placement", "replicas"].iter().any(|key| deploy.and_then(|it| it.get(key)).is_some())
        || deploy.and_then(|it| it.text_at("mode")).is_some_and(|mode| mode != "replicated-job")
        || service.get("scale").is_some()
        || settings.autoscale.replicas.is_some()
        || settings.together.is_some()
        || settings.rebalance == Rebalance::Auto
        || !settings.near.is_empty()
        || !settings.apart.is_empty()
}

/// Whether the file asks for the service's tasks to be on several nodes.
pub fn spreads_itself(spec: &ServiceSpec) -> bool {
    let placement = spec.task_template.placement.as_ref();
    spec.mode.global.is_some()
        || spec.mode.global_job.is_some()
        || placement.is_some_and(|it| it.max_replicas > 0 || !it.preferences.is_empty())
        || spec.shoal.apart.iter().any(|rule| rule.service == spec.name)
}

/// Whether the service has only one task, so that a per-node limit or a placement preference has no
/// effect.
fn has_idle_limit(spec: &ServiceSpec) -> bool {
    spec.mode.global.is_none()
        && spec.mode.global_job.is_none()
        && !has_several_tasks(spec)
        && spec.shoal.apart.is_empty()
}

fn has_several_tasks(spec: &ServiceSpec) -> bool {
    let counts = [
        spec.mode.replicated.as_ref().and_then(|mode| mode.replicas),
        spec.mode.replicated_job.as_ref().and_then(|mode| mode.max_concurrent),
        spec.shoal.autoscale.replicas.as_ref().map(|range| range.max),
    ];
    counts.into_iter().flatten().any(|count| count > 1)
}

fn mounts(spec: &ServiceSpec) -> &[Mount] {
    &spec.task_template.container_spec.mounts
}

fn is_bind(mount: &Mount) -> bool {
    mount.kind == Some(MountType::Bind)
}

/// Whether this is an uploaded bind mount. Such mounts don't co-locate services. They only make
/// tasks prefer a node on which the files were modified.
fn is_project_files(mount: &Mount) -> bool {
    mount.kind == Some(MountType::Image) && repository_of(&mount.source).is_some()
}

/// Whether the mount refers to the same named volume in every task.
fn is_one_volume(mount: &Mount) -> bool {
    mount.kind == Some(MountType::Volume)
        && !mount.source.is_empty()
        && !mount.source.contains("{{")
}

fn is_local_volume(mount: &Mount) -> bool {
    let options = &mount.volume_options;
    is_one_volume(mount)
        && sharing::is_local_driver(&options.driver_config.name)
        && !sharing::is_declared(&options.driver_config.options, &options.labels)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::standalone::standalone;

    const SOCKET: &str = "volumes: ['/var/run/docker.sock:/var/run/docker.sock:ro']";
    const REPLICAS: &str = "volumes: ['v:/v'], deploy: {replicas: 3}";
    const ONE_PER_NODE: &str =
        "volumes: ['v:/v'], deploy: {replicas: 1, placement: {max_replicas_per_node: 1}}";

    #[test]
    fn silence_means_one_node_and_what_the_file_says_wins() {
        for (a, b, expected) in [
            (REPLICAS, "", "data off"),
            ("volumes: ['each:/v']", "volumes: ['/v']", "off off"),
            ("volumes: ['v:/v'], deploy: {mode: global}", "", "off off"),
            ("volumes: ['v:/v'], deploy: {placement: {max_replicas_per_node: 1}}", "", "off off"),
            ("volumes: ['v:/v'], x-apart: [a]", "volumes: ['v:/v'], x-apart: [a]", "off data"),
            ("volumes: ['v:/v'], x-together: 'off'", "", "off off"),
            (ONE_PER_NODE, ONE_PER_NODE, "data data"),
            (SOCKET, "deploy: {restart_policy: {condition: any}}", "stack stack"),
            (SOCKET, "depends_on: {a: {condition: service_completed_successfully}}", "stack stack"),
            ("network_mode: host", "", "stack stack"),
            (SOCKET, "deploy: {replicas: 1}", "data off"),
        ] {
            assert_eq!(settings(&stack(a, b, &StackBasis::of_new_stack())), expected, "{a}; {b}");
        }
    }

    #[test]
    fn a_stack_that_runs_is_not_pulled_together_but_told_how() {
        let old = StackBasis { spread: true, ..StackBasis::default() };
        let new = StackBasis { spread: true, ..StackBasis::of_new_stack() };
        for (a, basis, expected, way) in [
            (REPLICAS, &old, "off off", "x-dialect: compose"),
            (SOCKET, &old, "off off", "x-together: stack"),
            (SOCKET, &new, "data off", "x-together: stack"),
        ] {
            let stack = stack(a, "", basis);
            assert_eq!(settings(&stack), expected);
            assert!(stack.warnings.concat().contains(way), "{:?}", stack.warnings);
        }
    }

    #[test]
    fn the_users_word_about_several_writers_is_needed_once() {
        let mut basis = StackBasis::of_new_stack();
        let mut first = stack(REPLICAS, "", &basis);
        assert_eq!(Vec::from_iter(first.unconfirmed_volumes().into_keys()), ["s_v"]);
        first.allow_writers("s_v");
        basis.many_writers.push("s_v".to_owned());
        let second = stack(REPLICAS, "", &basis);
        assert!(second.unconfirmed_volumes().is_empty());
        assert_eq!(second.services[0].spec, first.services[0].spec);
    }

    fn stack(a: &str, b: &str, basis: &StackBasis) -> Stack {
        let volumes = "volumes: {v: {}, each: {name: 'v{{.Task.Slot}}'}}";
        let text = format!("services: {{a: {{image: x, {a}}}, b: {{image: x, {b}}}}}\n{volumes}");
        let mut stack = standalone(&text, "s", basis).unwrap().0;
        stack.services.sort_by(|a, b| a.name.cmp(&b.name));
        stack
    }

    fn settings(stack: &Stack) -> String {
        let each = stack.services.iter().map(|it| it.spec.shoal.together.unwrap_or_default());
        Vec::from_iter(each.map(Together::as_str)).join(" ")
    }
}
