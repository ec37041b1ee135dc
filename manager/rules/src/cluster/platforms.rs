//! Multi-architecture clusters: which platforms an image is built for, which nodes build it, and
//! where it can't run.

use crate::task::capacity::{self, MIB};
use shoal_model::control::{BuildPart, BuildPlan, BuildSite, ImageUser, WantedBuild};
use shoal_model::messages::images::BUILDER_LABEL;
use shoal_model::spec::Platform;
use shoal_model::{Availability, Node, NodeId, NodeState, ServiceMode, ServiceSpec};
use shoal_scheduler::{constraint, platform_matches};
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of nodes or platforms that a message names.
const NAMED_MAX: usize = 3;

/// The memory that a build is assumed to need until it has been measured.
const FIRST_BUILD_BYTES: i64 = 512 * MIB;

/// The minimum gain in free memory that justifies moving a build to another node and losing its
/// cache. A smaller gain is enough only if the build is known to fit there.
const BUILD_STEP_BYTES: i64 = 256 * MIB;

/// How necessary it is to build for a platform, in ascending order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Demand {
    /// Tasks may run on a node of this platform.
    Useful,
    /// The user specified the platform, or a node with that platform stores a service's data.
    Required,
}

/// Plans a build that the node `caller` leads. The platforms depend only on the cluster, so every
/// manager builds the same ones.
pub(crate) fn plan_build(state: &State, caller: NodeId, wanted: &WantedBuild) -> BuildPlan {
    let own = state.node(caller).and_then(|node| node.platform()).unwrap_or_default();
    let measured =
        wanted.measured_as.as_deref().and_then(|name| capacity::need_of_build(state, name));
    let mut plan = BuildPlan::default();
    let mut parts = Vec::new();
    for (platform, demand) in demands(state, wanted) {
        let site = match site(state, &platform, measured.unwrap_or(FIRST_BUILD_BYTES)) {
            site if !own.admits(&platform) => site,
            BuildSite::Node { id, name }
                if wanted.may_move && is_roomier(state, id, caller, measured) =>
            {
                plan.warnings.push(format!(
                    "the image is built on node `{name}`, because node `{}` has little free memory",
                    state.node_name(caller)
                ));
                BuildSite::Node { id, name }
            }
            _ => BuildSite::Here,
        };
        parts.push((BuildPart { platform, site }, demand));
    }
    let is_foreign = |part: &BuildPart| matches!(part.site, BuildSite::Foreign { .. });
    let has_other =
        parts.iter().any(|(part, demand)| !is_foreign(part) || *demand == Demand::Required);
    for (part, demand) in parts {
        match &part.site {
            BuildSite::Foreign { lack } if has_other && demand == Demand::Useful => {
                plan.warnings.push(format!(
                    "the image is not built for {}, so nodes of that platform get no tasks: {lack}",
                    part.platform
                ));
            }
            _ => plan.parts.push(part),
        }
    }
    if wanted.platforms.is_empty()
        && plan.parts == [BuildPart { platform: own, site: BuildSite::Here }]
    {
        plan.parts.clear();
    }
    plan
}

/// Whether the node `own` has too little free memory for a build, and the node `other` is known to
/// have clearly more.
fn is_roomier(state: &State, other: NodeId, own: NodeId, measured: Option<i64>) -> bool {
    let is_open = |node: &Node| node.takes_tasks() && node.disk_shortage().is_none();
    let spares = capacity::spare(state, other).zip(capacity::spare(state, own));
    state.node(other).is_some_and(|node| is_open(node))
        && spares.is_some_and(|(other, own)| {
            own < measured.unwrap_or(FIRST_BUILD_BYTES)
                && (other >= own + BUILD_STEP_BYTES || measured.is_some_and(|need| other >= need))
        })
}

/// Returns the platforms to build for, each with its `Demand`. They are in the order that the user
/// specified, or else sorted.
fn demands(state: &State, wanted: &WantedBuild) -> Vec<(Platform, Demand)> {
    if !wanted.platforms.is_empty() {
        return wanted.platforms.iter().map(|named| (named.clone(), Demand::Required)).collect();
    }
    let mut all = BTreeMap::<String, (Platform, Demand)>::new();
    for (platform, demand) in wanted.services.iter().flat_map(|user| demands_of(state, user)) {
        let known = all.entry(platform.to_string()).or_insert((platform, demand));
        known.1 = known.1.max(demand);
    }
    all.into_values().collect()
}

fn demands_of(state: &State, user: &ImageUser) -> Vec<(Platform, Demand)> {
    let named = user.platforms.iter().filter(|named| !named.architecture.is_empty());
    let required =
        |named: &Platform| (Platform::new("linux", &named.architecture, ""), Demand::Required);
    let named: Vec<_> = named.map(required).collect();
    if !named.is_empty() {
        return named;
    }
    let demand = |node: &Node| {
        let has_data =
            user.volumes.iter().any(|name| state.volume_by_name(node.id, name).is_some());
        let demand = if has_data { Demand::Required } else { Demand::Useful };
        // A drained node that still has data is expected to return.
        let counts = has_data || node.spec.availability != Availability::Drain;
        counts.then_some((node.platform()?, demand))
    };
    allowed_nodes(state, &user.constraints).into_iter().filter_map(demand).collect()
}

/// Chooses the node that builds for a platform. The same node is chosen as long as it has free
/// memory, because it has the build cache.
fn site(state: &State, platform: &Platform, need: i64) -> BuildSite {
    let nodes = state.nodes().map(|node| &**node);
    let is_of_kind = |node: &&Node| node.platform().is_some_and(|own| own.admits(platform));
    let nodes: Vec<&Node> = nodes.filter(is_of_kind).collect();
    let is_up = |node: &Node| node.status.state == NodeState::Ready && !node.is_shutting_down();
    let able = nodes.iter().filter(|node| node.is_builder() && is_up(node));
    let best = able.min_by_key(|node| {
        let lack =
            capacity::spare(state, node.id).map_or(0, |spare| need.saturating_sub(spare).max(0));
        let steps = lack.unsigned_abs().div_ceil(BUILD_STEP_BYTES.unsigned_abs());
        (
            node.disk_shortage().is_some(),
            steps,
            !node.spec.labels.contains_key(BUILDER_LABEL),
            node.id,
        )
    });
    if let Some(node) = best {
        return BuildSite::Node { id: node.id, name: node.display_name() };
    }
    let absent = nodes.iter().find(|node| node.is_builder());
    let worker = nodes.iter().min_by_key(|node| !is_up(node));
    let lack = match (absent, worker) {
        (Some(node), _) => {
            format!("node `{}`, which builds for {platform}, is not ready", node.display_name())
        }
        (None, Some(node)) => format!(
            "only worker nodes run {platform}; to trust a worker with your sources and build \
             secrets and let it build, run `shoal node update --label-add {BUILDER_LABEL}=true {}`",
            node.display_name()
        ),
        (None, None) => format!(
            "no node has the platform {platform}; the cluster has {}",
            platforms_of(state.nodes().map(|node| &**node))
        ),
    };
    BuildSite::Foreign { lack }
}

/// Returns any warning about the platforms of a spec whose image or placement has changed.
pub(crate) fn warning(
    state: &State,
    spec: &ServiceSpec,
    before: Option<&ServiceSpec>,
) -> Option<String> {
    let placement = &spec.task.placement;
    let is_same = |before: &ServiceSpec| {
        before.task.placement == *placement
            && before.task.container.image == spec.task.container.image
    };
    if before.is_some_and(is_same) {
        return None;
    }
    let name = &spec.name;
    let nodes = allowed_nodes(state, &placement.constraints);
    if placement.platforms.is_empty() {
        let first = nodes.first()?.platform();
        return nodes.iter().any(|node| node.platform() != first).then(|| {
            format!(
                "the platforms of the image of `{name}` are not known, and its tasks may be \
                 scheduled on {}; if the image does not support one of these platforms, use a \
                 constraint such as `node.platform.arch==amd64`",
                platforms_of(nodes.iter().copied())
            )
        });
    }
    let (fit, unfit): (Vec<&Node>, Vec<&Node>) =
        nodes.into_iter().partition(|node| platform_matches(&placement.platforms, node));
    let image = format!("the image of `{name}` is for {}", listed(&placement.platforms));
    let has_data = |node: &&Node| {
        spec.task.named_volumes().any(|volume| state.volume_by_name(node.id, volume).is_some())
    };
    let way_out = format!("use an image that is also for {}", platforms_of(unfit.iter().copied()));
    if let Some(node) = unfit.iter().copied().find(has_data) {
        Some(format!(
            "{image}, so no task can run on node `{}`, which has its data: {way_out}",
            node.display_name()
        ))
    } else if unfit.is_empty() {
        None
    } else if fit.is_empty() {
        Some(format!("{image}, so no node can run it: {way_out}"))
    } else {
        (spec.mode == ServiceMode::Global)
            .then(|| format!("{image}, so it does not run on {}: {way_out}", names(&unfit)))
    }
}

/// Returns the `svc explain` line about nodes that can't run the service only because of its
/// image's platforms.
pub fn explain(state: &State, spec: &ServiceSpec) -> Option<String> {
    let placement = &spec.task.placement;
    let mut unfit = allowed_nodes(state, &placement.constraints);
    unfit.retain(|node| !platform_matches(&placement.platforms, node));
    (!unfit.is_empty()).then(|| {
        format!(
            "Its image is for {}, so it does not run on {} ({}).",
            listed(&placement.platforms),
            names(&unfit),
            platforms_of(unfit.iter().copied())
        )
    })
}

/// Returns the nodes that have reported their description and satisfy the constraints, regardless
/// of their state.
fn allowed_nodes<'a>(state: &'a State, constraints: &[String]) -> Vec<&'a Node> {
    let Ok(constraints) = constraint::parse(constraints) else { return Vec::new() };
    let described = state.nodes().map(|node| &**node).filter(|node| node.description.is_some());
    described.filter(|node| constraints.iter().all(|constraint| constraint.matches(node))).collect()
}

fn platforms_of<'a>(nodes: impl Iterator<Item = &'a Node>) -> String {
    listed(&nodes.filter_map(Node::platform).collect::<Vec<_>>())
}

fn listed(platforms: &[Platform]) -> String {
    // An image index lists its attestations under the OS `unknown`, so those entries are left out.
    let real = platforms.iter().filter(|platform| platform.os != "unknown");
    shortened(&real.map(Platform::to_string).collect())
}

fn names(nodes: &[&Node]) -> String {
    shortened(&nodes.iter().map(|node| format!("`{}`", node.display_name())).collect())
}

fn shortened(all: &BTreeSet<String>) -> String {
    let first = all.iter().take(NAMED_MAX).cloned().collect::<Vec<_>>().join(", ");
    match all.len().saturating_sub(NAMED_MAX) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::monitoring::readings::{MemoryReading, Readings};
    use shoal_model::store::command::{Command, Object, Outcome, StoreAction};
    use shoal_model::{ClusterSpec, NodeDescription, NodeRole, Timestamp, testing};

    /// Builds a cluster from words such as `arm64:M`, an architecture and a role. `M` is a manager,
    /// `W` a worker, `B` a worker that builds, and `D` a building worker that is down. The nodes
    /// are named 1, 2 and so on.
    fn cluster(nodes: &str) -> State {
        let mut objects = vec![Object::Cluster(Box::new(testing::cluster(ClusterSpec::default())))];
        for (word, number) in nodes.split(' ').zip(1_u8..) {
            let (architecture, kind) = word.split_once(':').unwrap();
            let mut node = testing::ready_node(NodeId::from_bits(number.into()));
            node.description = Some(NodeDescription {
                hostname: number.to_string(),
                os: "linux".to_owned(),
                architecture: architecture.to_owned(),
                ..NodeDescription::default()
            });
            node.public_key_digest = [number; 32];
            node.spec.role = if kind == "M" { NodeRole::Manager } else { NodeRole::Worker };
            if ["B", "D"].contains(&kind) {
                node.spec.labels.insert(BUILDER_LABEL.to_owned(), "true".to_owned());
            }
            if kind == "D" {
                node.status.state = NodeState::Down;
            }
            objects.push(Object::Node(Box::new(node)));
        }
        let mut state = State::new();
        let actions = objects.into_iter().map(StoreAction::Create).collect();
        let (outcome, _) = state.apply(1, &Command { time: Timestamp(1), author: None, actions });
        assert!(matches!(outcome, Outcome::Applied { .. }), "{outcome:?}");
        state
    }

    fn platforms(text: &str) -> Vec<Platform> {
        text.split_whitespace()
            .map(|architecture| Platform::new("linux", architecture, ""))
            .collect()
    }

    #[test]
    fn an_image_is_built_for_the_nodes_of_its_service_each_on_one_of_its_kind() {
        for (nodes, named, constraint, expected, warning) in [
            ("amd64:M amd64:W", "", "", "", ""),
            ("amd64:M arm64:M", "", "", "amd64@here arm64@2", ""),
            ("arm64:M amd64:M amd64:B", "", "", "amd64@3 arm64@here", ""),
            ("amd64:M arm64:B", "", "node.hostname==1", "", ""),
            ("amd64:M arm64:B", "", "node.hostname==2", "arm64@2", ""),
            ("amd64:M arm64:W", "", "", "", "shoal.builder=true 2"),
            ("amd64:M arm64:D", "", "", "", "`2`, which builds for linux/arm64, is not ready"),
            ("amd64:M arm64:W", "", "node.hostname==2", "arm64@foreign", ""),
            ("amd64:M arm64:B", "amd64", "", "amd64@here", ""),
            ("amd64:M arm64:B", "s390x arm64", "", "s390x@foreign arm64@2", ""),
        ] {
            let constraints = constraint.split_whitespace().map(str::to_owned).collect();
            let services = vec![ImageUser { constraints, ..ImageUser::default() }];
            let wanted = WantedBuild {
                platforms: platforms(named),
                services,
                may_move: true,
                measured_as: None,
            };
            let plan = plan_build(&cluster(nodes), NodeId::from_bits(1), &wanted);
            let parts = plan.parts.iter().map(|BuildPart { platform, site }| {
                let place = match site {
                    BuildSite::Here => "here",
                    BuildSite::Node { name, .. } => name.as_str(),
                    BuildSite::Foreign { .. } => "foreign",
                };
                format!("{}@{place}", platform.architecture)
            });
            assert_eq!(parts.collect::<Vec<_>>().join(" "), expected, "{nodes} {constraint}");
            let warnings = plan.warnings.concat();
            assert_eq!(warnings.is_empty(), warning.is_empty(), "{nodes}: {warnings}");
            assert!(warnings.contains(warning), "{nodes}: {warnings}");
        }
    }

    #[test]
    fn a_build_leaves_a_full_node_only_for_a_trusted_one_with_clearly_more_capacity() {
        for (nodes, free_mib, need_mib, leaves) in [
            ("amd64:M amd64:M", [100, 600], None, true),
            ("amd64:M amd64:W", [100, 600], None, false),
            ("amd64:M amd64:M", [100, 300], None, false),
            ("amd64:M amd64:B", [600, 1_000], None, false),
            ("amd64:M amd64:B", [100, 600], Some(50_i64), false),
            ("amd64:M amd64:M", [100, 300], Some(200), true),
            ("amd64:M amd64:M", [600, 1_000], Some(900), true),
        ] {
            let mut readings = Readings::default();
            for (mib, number) in free_mib.into_iter().zip(1..) {
                let builds =
                    BTreeMap::from_iter(need_mib.map(|need| ("web".to_owned(), need * MIB)));
                let reading =
                    MemoryReading { available_bytes: mib * MIB, builds, ..Default::default() };
                readings.nodes.insert(NodeId::from_bits(number), reading.into());
            }
            let state = cluster(nodes).with_readings(readings.into());
            let wanted = WantedBuild {
                services: vec![ImageUser::default()],
                may_move: true,
                measured_as: Some("web".to_owned()),
                ..Default::default()
            };
            let plan = plan_build(&state, NodeId::from_bits(1), &wanted);
            assert_eq!(
                [plan.parts.len(), plan.warnings.len()],
                [usize::from(leaves); 2],
                "{plan:?}"
            );
        }
    }

    #[test]
    fn a_spec_is_warned_of_once_if_its_image_keeps_it_from_nodes_that_it_needs() {
        let replicated = ServiceMode::Replicated { replicas: 1 };
        for (nodes, image, mode, expected) in [
            ("amd64:M amd64:W", "", &replicated, None),
            ("amd64:M arm64:W", "", &replicated, Some("are not known")),
            ("amd64:M arm64:W", "amd64", &replicated, None),
            ("amd64:M arm64:W", "amd64", &ServiceMode::Global, Some("does not run on `2`")),
            ("amd64:M arm64:W", "amd64 arm64", &ServiceMode::Global, None),
            ("arm64:M", "amd64", &replicated, Some("no node can run it")),
        ] {
            let mut spec = ServiceSpec { mode: mode.to_owned(), ..ServiceSpec::default() };
            spec.task.placement.platforms = platforms(image);
            let state = cluster(nodes);
            let found = warning(&state, &spec, None);
            assert_eq!(found.is_some(), expected.is_some(), "{nodes} {image}: {found:?}");
            assert!(found.unwrap_or_default().contains(expected.unwrap_or_default()), "{nodes}");
            assert_eq!(warning(&state, &spec, Some(&spec)), None);
        }
    }
}
