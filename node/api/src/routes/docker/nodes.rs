//! Routes for the cluster's nodes.

use crate::body::Typed;
use crate::caller::Permission::{Read, Write};
use crate::cluster::{self, ask};
use crate::convert::node as convert;
use crate::edge::table::{Route, delete, get, post};
use crate::error::ApiResult;
use crate::json::{Json, done};
use crate::request::{Filters, Params, labels_match, passes};
use crate::state::Api;
use axum::extract::{Path, State};
use axum::response::IntoResponse;
use http::{HeaderMap, header};
use shoal_model::control::request::{RemoveNode, UpdateNode};
use shoal_model::control::{NodeView, PlannedChange};
use shoal_model::{Availability, Labels};
use shoal_wire::docker::node::{NodeSpec, NodeState};

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/nodes", Read.viewer(), list),
        get("/nodes/{id}", Read.viewer(), inspect),
        delete("/nodes/{id}", Write.admin(), remove),
        post("/nodes/{id}/update", Write.admin(), update),
    ]
}

async fn list(State(api): State<Api>, params: Params, headers: HeaderMap) -> ApiResult {
    let filters = params.filters(&["id", "label", "membership", "name", "node.label", "role"])?;
    let nodes = cluster::nodes(&api).await?;
    // Docker's `node ls` prints the state string verbatim, and has no column for a message. Any
    // other client gets only the states that the API defines, because libraries parse them and
    // tools act on them.
    let agent = headers.get(header::USER_AGENT);
    let is_docker_cli = agent.is_some_and(|agent| agent.as_bytes().starts_with(b"Docker-Client/"));
    let shown = |view: &NodeView| {
        let mut out = convert::write(view);
        if is_docker_cli && out.status.state == NodeState::Ready && out.disk_shortage.is_some() {
            out.status.state = NodeState::ReadyLowDisk;
        }
        out
    };
    let nodes: Vec<_> = nodes.iter().filter(|view| matches(view, &filters)).map(shown).collect();
    Ok(Json(nodes).into_response())
}

fn matches(view: &NodeView, filters: &Filters) -> bool {
    let node = &view.node;
    let id = node.id.to_string();
    let name = node.display_name();
    let none = Labels::new();
    let engine_labels =
        node.description.as_ref().map_or(&none, |description| &description.engine_labels);
    passes(filters, "id", |value| id.starts_with(value))
        && passes(filters, "name", |value| name.starts_with(value))
        && passes(filters, "role", |value| value.eq_ignore_ascii_case(node.spec.role.as_str()))
        && passes(filters, "membership", |value| value.eq_ignore_ascii_case("accepted"))
        && labels_match(engine_labels, filters.get("label"))
        && labels_match(&node.spec.labels, filters.get("node.label"))
}

async fn inspect(State(api): State<Api>, Path(id): Path<String>) -> ApiResult {
    let view = cluster::node(&api, &id).await?;
    Ok(Json(convert::write(&view)).into_response())
}

async fn update(
    State(api): State<Api>,
    Path(id): Path<String>,
    params: Params,
    Typed(body, at): Typed<NodeSpec>,
) -> ApiResult {
    let version = super::swarm::version(&params)?;
    let spec = convert::read_spec(body, &at)?;
    let node = cluster::node(&api, &id).await?.node;
    let mut warnings = Vec::new();
    if spec.availability == Availability::Drain && node.spec.availability != Availability::Drain {
        // Docker never refuses a drain, so the review is forced and yields only warnings.
        warnings = cluster::review(&api, PlannedChange::Drain(node.id), true).await?;
    }
    ask(&api, UpdateNode { id: node.id, version, spec: Box::new(spec) }).await?;
    Ok(done(warnings))
}

async fn remove(State(api): State<Api>, Path(id): Path<String>, params: Params) -> ApiResult {
    let id = cluster::node(&api, &id).await?.node.id;
    let force = params.flag("force");
    let warnings = cluster::review(&api, PlannedChange::RemoveNode(id), force).await?;
    ask(&api, RemoveNode { id, force }).await?;
    Ok(done(warnings))
}
