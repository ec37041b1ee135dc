//! The files of a project: their upload, and what tasks have written to them. Only the nodes know
//! the latter, so the manager that takes a deployment asks them.

use crate::caller::Permission::Write;
use crate::cluster::ask;
use crate::convert::image_in::body_reader;
use crate::edge::table::Route;
use crate::edge::v1::{query, v1_raw};
use crate::error::{ApiError, ApiResult};
use crate::json::Json;
use crate::routes::image_rights::build_stack;
use crate::state::Api;
use axum::extract::{Path, Request, State};
use axum::response::IntoResponse;
use futures_util::future;
use shoal_engine::EngineError;
use shoal_model::control::ServiceView;
use shoal_model::control::request::GetStackVersion;
use shoal_model::error::escaped;
use shoal_model::project_files::{WrittenCopy, copy_name, repository, repository_of, volume_key};
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::stack::Item;
use shoal_model::{Node, ServiceSpec};
use shoal_queries::questions::FindWrittenCopies;
use shoal_wire::v1::stack::{FilesQuery, UPLOAD_FILES, UploadedFiles};
use std::collections::BTreeMap;

/// A copy of project files to which tasks have written.
pub(super) struct Finding {
    node: String,
    /// Where a service mounts it.
    target: String,
    copy: WrittenCopy,
}

pub(super) fn routes() -> Vec<Route> {
    vec![v1_raw(&UPLOAD_FILES, Write.deployer(), upload)]
}

async fn upload(State(api): State<Api>, Path(stack): Path<String>, request: Request) -> ApiResult {
    build_stack(&api, Some(&stack), &[]).await?;
    let FilesQuery { path, tag } = query(request.uri())?;
    let name = shoal_engine::new_tag(&format!("{}:{tag}", repository(&stack, &path)))?;
    shoal_build::check_name(&stack, &name)?;
    let engine = api.engine_unchecked();
    let made = engine.image_store().import_project_files(body_reader(request), name.clone()).await;
    let image = made.map_err(EngineError::from)?;
    let pinned = format!("{}@{}", name.familiar(), image.manifest);
    engine.emit_new_image_events(&image, &[name]).await;
    Ok(Json(UploadedFiles { image: pinned }).into_response())
}

/// What tasks have written to the files that the services of `stack` mount now. A node that does
/// not answer is left out: it keeps its copies all the same.
pub(super) async fn written(api: &Api, stack: &str, services: &[ServiceView]) -> Vec<Finding> {
    let mut targets = BTreeMap::new();
    for view in services.iter().filter(|view| view.service.stack() == Some(stack)) {
        for mount in &view.service.spec.task.container.image_mounts {
            if !mount.read_only && repository_of(&mount.image).is_some() {
                targets.insert(mount.image.clone(), mount.target.clone());
            }
        }
    }
    if targets.is_empty() {
        return Vec::new();
    }
    let mut questions = Vec::new();
    for node in api.control.known_nodes() {
        questions.push(written_on(api, node, &targets));
    }
    future::join_all(questions).await.into_iter().flatten().collect()
}

async fn written_on(api: &Api, node: Node, targets: &BTreeMap<String, String>) -> Vec<Finding> {
    let question = FindWrittenCopies(targets.keys().cloned().collect());
    let copies = api.control.nodes().ask(Some(node.id), &question).await.unwrap_or_default();
    let finding = |copy: WrittenCopy| {
        let target = targets.get(&copy.image)?.clone();
        Some(Finding { node: node.display_name(), target, copy })
    };
    copies.into_iter().filter_map(finding).collect()
}

/// The warnings for a rollback to the version `restored`, which is never refused for these files.
pub(super) async fn review_rollback(
    api: &Api,
    stack: String,
    findings: &[Finding],
    restored: Option<u64>,
) -> Vec<String> {
    let Some(number) = restored.filter(|_| !findings.is_empty()) else { return Vec::new() };
    // Without the version's items, every finding gets its warning.
    let items = ask(api, GetStackVersion { name: stack.clone(), number }).await.unwrap_or_default();
    review(&stack, findings, &items, &[]).unwrap_or_default()
}

/// The warnings for the version with `items`. A folder among the `guessed` paths may be one for
/// data after all, so its files are not replaced once tasks have written to it.
pub(super) fn review(
    stack: &str,
    findings: &[Finding],
    items: &[Item],
    guessed: &[String],
) -> ApiResult<Vec<String>> {
    let mut warnings = Vec::new();
    for Finding { node, target, copy } in findings {
        let mounts = |spec: &ServiceSpec| spec.task.container.images().any(|it| *it == copy.image);
        let stays = items.iter().filter_map(Item::service).any(|service| mounts(&service.spec));
        let is_it = |path: &&String| repository_of(&copy.image) == Some(&*repository(stack, path));
        let volume = copy_name(&copy.image);
        let file = copy.example.as_ref().map_or(target.clone(), |it| format!("{target}/{it}"));
        let fact = format!("a task on node `{node}` has written `{file}`");
        let choice = |path: &str| {
            format!(
                "If that is data, scale its services to 0, run `shoal volume adopt --node {node} \
                 --from {volume} {stack}_{}`, and write `x-paths: {{{path}: data}}`. If it can be \
                 left behind, write `x-paths: {{{path}: files}}`",
                volume_key(path)
            )
        };
        let text = match (guessed.iter().find(is_it), copy.example.is_some(), stays) {
            (Some(path), true, false) => {
                let text =
                    format!("{fact}, which the new files of `{path}` lack. {}", choice(path));
                let refusal = RpcError::new(ErrorCode::FailedPrecondition, escaped(&text));
                return Err(ApiError::from(refusal));
            }
            (Some(path), true, true) => {
                format!("{fact}, which no backup and no other node has. {}", choice(path))
            }
            (Some(path), false, true) => format!(
                "{fact}, and no backup and no other node has that change. If it is data, keep it \
                 in a folder for data. If it can be left behind, write `x-paths: {{{path}: files}}`"
            ),
            (_, _, false) => format!(
                "{fact}. New tasks start without that; it is set aside in the local volume \
                 `{volume}` of that node"
            ),
            (None, _, true) => continue,
        };
        warnings.push(escaped(&text));
    }
    Ok(warnings)
}
