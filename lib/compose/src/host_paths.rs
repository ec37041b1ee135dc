//! Adds a rule to each bind mount of a server path, so that the mount behaves as it would on a
//! single machine.

use crate::node::Node;
use crate::read;
use crate::stack::Service;
use crate::together::spreads_itself;
use shoal_model::stack::Dialect;
use shoal_model::storage::host_path::{is_of_system, overlap};
use shoal_wire::docker::bind_rule::{BindData, BindRule};
use shoal_wire::docker::mount::{Mount, MountType};
use shoal_wire::docker::service::ServiceSpec;
use shoal_wire::docker::settings::Together;
use std::collections::BTreeSet;
use std::path::Path;

/// The mount key which declares that the source is the same on all nodes.
pub(crate) const SHARED: &str = "x-shared";

/// The mount key that lets the first deployment create the source. The short syntax implies it.
pub(crate) const CREATE: &str = "x-create";

/// The mount key whose value `false` declares that the data may have several writers.
pub(crate) const ONE_WRITER: &str = "x-one-writer";

/// Adds the rules to the services, each of which is paired with its node in the file. A rule that
/// was set by a label is kept.
pub(crate) fn with_rules(
    mut services: Vec<(&Node, Service)>,
    dialect: Dialect,
) -> Vec<(&Node, Service)> {
    let mut shared = BTreeSet::new();
    let mut written = BTreeSet::new();
    for (node, service) in &services {
        for mount in binds(&service.spec) {
            if flag(node, mount, SHARED) == Some(true) {
                shared.insert(mount.source.clone());
            } else if !mount.read_only && !is_of_system(&mount.source) && !is_spread(&service.spec)
            {
                written.insert(mount.source.clone());
            }
        }
    }
    for (node, Service { spec, .. }) in &mut services {
        let rule = |mount: &Mount| {
            let source = &mount.source;
            let data = if shared.iter().any(|above| Path::new(source).starts_with(above)) {
                BindData::Shared
            } else if dialect == Dialect::Swarm || is_for_one_task(source) {
                return None;
            } else if is_of_system(source) {
                BindData::None
            } else if is_spread(spec) || source.contains(".Task.Slot") {
                BindData::Each
            } else if written.iter().any(|other| overlap(source, other)) {
                BindData::One
            } else {
                BindData::None
            };
            let is_own = matches!(data, BindData::One | BindData::Each) && !mount.read_only;
            let create = is_own && flag(node, mount, CREATE) == Some(true);
            let many_writers = flag(node, mount, ONE_WRITER) == Some(false);
            Some((mount.target.clone(), BindRule { data, create, many_writers }))
        };
        let rules: Vec<_> = binds(spec).filter_map(rule).collect();
        for (target, rule) in rules {
            spec.shoal.binds.entry(target).or_insert(rule);
        }
    }
    services
}

fn binds(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    let mounts = spec.task_template.container_spec.mounts.iter();
    mounts.filter(|mount| mount.kind == Some(MountType::Bind))
}

/// Whether `source` has a template placeholder that differs for each task, or that names the node.
fn is_for_one_task(source: &str) -> bool {
    source.contains("{{")
        && [".Task.ID", ".Task.Name", ".Node"].iter().any(|it| source.contains(it))
}

/// Returns the boolean `key` of the item in the service's `volumes` that `mount` was built from.
fn flag(service: &Node, mount: &Mount, key: &str) -> Option<bool> {
    let items = service.get("volumes").map(Node::children).unwrap_or_default();
    let item = items.into_iter().rfind(|it| it.text_at("target") == Some(mount.target.as_str()));
    read::flag(item?.get(key)?).ok()
}

/// Whether the file itself puts the replicas on several nodes.
fn is_spread(spec: &ServiceSpec) -> bool {
    spec.shoal.together == Some(Together::Off) || spreads_itself(spec)
}

#[cfg(test)]
mod tests {
    use crate::standalone::standalone;

    const FILE: &str = "
services:
  a:
    image: x
    volumes: [/srv/a:/1, /etc/localtime:/2, '/opt/b:/3:ro', /nfs/a:/4]
  b:
    image: x
    volumes:
      - /srv/a/public:/1:ro
      - {type: bind, source: /srv/b, target: /2}
      - {type: bind, source: /nfs, target: /3, x-shared: true}
  c:
    image: x
    volumes: [/srv/c:/1]
    deploy: {replicas: 2, placement: {max_replicas_per_node: 1}}
";

    #[test]
    fn binds_get_their_rules_and_keep_them_in_the_stored_file() {
        let expected = "one+ none none shared one one shared each+";
        let (first, stored) = rules(&format!("x-dialect: compose{FILE}"));
        assert_eq!(first, expected);
        assert_eq!(rules(&stored).0, expected);
    }

    #[test]
    fn in_swarms_dialect_a_bind_has_only_the_rule_that_the_file_states() {
        assert_eq!(rules(&format!("x-dialect: swarm{FILE}")).0, "shared shared");
    }

    fn rules(text: &str) -> (String, String) {
        let (stack, stored) = standalone(text, "s", &Default::default()).unwrap();
        let rules = stack.services.iter().flat_map(|service| service.spec.shoal.binds.values());
        let words = rules.map(|it| format!("{}{}", it.data, if it.create { "+" } else { "" }));
        (Vec::from_iter(words).join(" "), stored)
    }
}
