//! Asks nodes whether they have the host paths that a stack bind-mounts. The leader has determined
//! which nodes need which paths.

use crate::state::Api;
use futures_util::future;
use shoal_model::NodeId;
use shoal_model::control::NeededBind;
use shoal_model::primitives::error::escaped;
use shoal_queries::questions::FindMissingPaths;
use std::collections::BTreeMap;

/// The most nodes that one warning names.
const NAMES_MAX: usize = 4;

const WAY_OUT: &str = "The source of a bind mount is a path on the server, not on the machine that \
     you deploy from. In the compatibility mode `swarm`, this applies even to `./data`. Use a \
     named volume for data, a config for a file, and COPY in the Dockerfile for code. Or keep the \
     service on the node that has the path, with a constraint or with `x-dialect: compose`";

/// Returns one warning for each bind mount whose source is missing on a node. A node that does not
/// respond causes no warning.
pub(super) async fn warnings(api: &Api, binds: &[NeededBind]) -> Vec<String> {
    let mut wanted = BTreeMap::<NodeId, Vec<String>>::new();
    for bind in binds {
        for (id, _) in &bind.nodes {
            wanted.entry(*id).or_default().push(bind.source.clone());
        }
    }
    let mut questions = Vec::new();
    for (id, paths) in wanted {
        questions.push(missing_on(api, id, paths));
    }
    let missing: BTreeMap<_, _> = future::join_all(questions).await.into_iter().collect();
    let mut warnings: Vec<_> = binds.iter().filter_map(|bind| warning(bind, &missing)).collect();
    if let Some(last) = warnings.last_mut() {
        *last = format!("{last}. {WAY_OUT}");
    }
    warnings
}

async fn missing_on(api: &Api, id: NodeId, paths: Vec<String>) -> (NodeId, Vec<String>) {
    let answer = api.nodes().ask(Some(id), &FindMissingPaths(paths)).await;
    (id, answer.unwrap_or_default())
}

fn warning(bind: &NeededBind, missing: &BTreeMap<NodeId, Vec<String>>) -> Option<String> {
    let NeededBind { place, service, source, nodes } = bind;
    let lacks = |id: &NodeId| missing.get(id).is_some_and(|paths| paths.contains(source));
    let names: Vec<_> =
        nodes.iter().filter(|(id, _)| lacks(id)).map(|(_, name)| name.as_str()).collect();
    if names.is_empty() {
        return None;
    }
    let more = if names.len() > NAMES_MAX { " and more" } else { "" };
    let names = names[..names.len().min(NAMES_MAX)].join(", ");
    let colon = if place.is_empty() { "" } else { ": " };
    Some(escaped(&format!(
        "{place}{colon}service `{service}` binds `{source}`, which does not exist on {names}{more}, so no task can start there"
    )))
}
